//! Shell wildcards as GNU `find` matches them. Unlike the patterns of `cairn ls`, they match characters instead of
//! bytes, have classes and no braces, and can ignore the case of any letter.

/// Maximum length of a pattern, which bounds the time of a match.
const LIMIT_BYTES: usize = 4096;

#[derive(Debug, Clone)]
pub(super) struct Wildcard {
    parts: Vec<Part>,
    ignores_case: bool,
}

#[derive(Debug, Clone)]
enum Part {
    /// `*`
    AnyText,
    /// One character that is among the members, or that is not.
    One { members: Vec<Member>, is_negated: bool },
}

#[derive(Debug, Clone, Copy)]
enum Member {
    Range(char, char),
    Class(fn(char) -> bool),
}

fn class(name: &str) -> Result<Member, String> {
    Ok(Member::Class(match name {
        "alnum" => char::is_alphanumeric,
        "alpha" => char::is_alphabetic,
        "blank" => |letter| matches!(letter, ' ' | '\t'),
        "cntrl" => char::is_control,
        "digit" => |letter| letter.is_ascii_digit(),
        "graph" => |letter| !letter.is_control() && !letter.is_whitespace(),
        "lower" => char::is_lowercase,
        "print" => |letter| !letter.is_control(),
        "punct" => |letter| !letter.is_control() && !letter.is_whitespace() && !letter.is_alphanumeric(),
        "space" => char::is_whitespace,
        "upper" => char::is_uppercase,
        "xdigit" => |letter| letter.is_ascii_hexdigit(),
        _ => return Err(format!("{name:?} is no class of characters; write a pattern such as 'IMG_[[:digit:]]*'")),
    }))
}

/// Removes the first character of `text`, which a backslash may escape.
fn take(text: &mut &str) -> Option<char> {
    let mut letters = text.strip_prefix('\\').unwrap_or(text).chars();
    let first = letters.next();
    *text = letters.as_str();
    first
}

/// Parses the text after a `[`. Returns `None` if no `]` ends it, which makes the `[` an ordinary character.
fn bracket(text: &str) -> Result<Option<(Part, &str)>, String> {
    let (mut rest, mut members) = (text.strip_prefix(['!', '^']).unwrap_or(text), Vec::new());
    let is_negated = rest.len() < text.len();
    loop {
        if let Some(after) = rest.strip_prefix(']').filter(|_| !members.is_empty()) {
            return Ok(Some((Part::One { members, is_negated }, after)));
        }
        if let Some((name, after)) = rest.strip_prefix("[:").and_then(|inner| inner.split_once(":]")) {
            members.push(class(name)?);
            rest = after;
            continue;
        }
        let Some(first) = take(&mut rest) else { return Ok(None) };
        let mut last = first;
        if let Some(end) = rest.strip_prefix('-').filter(|end| !end.starts_with(']')) {
            rest = end;
            last = take(&mut rest).unwrap_or(first);
        }
        members.push(Member::Range(first, last));
    }
}

impl Wildcard {
    pub(super) fn new(mut text: &str, ignores_case: bool) -> Result<Self, String> {
        if text.len() > LIMIT_BYTES {
            return Err(format!("a pattern has at most {LIMIT_BYTES} bytes; write one such as '*.jpg'"));
        }
        let mut parts = Vec::new();
        while !text.is_empty() {
            let bracketed = text.strip_prefix('[').map(bracket).transpose()?.flatten();
            let part;
            (part, text) = match (bracketed, text.as_bytes()[0]) {
                (Some(bracketed), _) => bracketed,
                (None, b'*') => (Part::AnyText, &text[1..]),
                (None, b'?') => (Part::One { members: Vec::new(), is_negated: true }, &text[1..]),
                (None, _) => {
                    let letter = take(&mut text).ok_or(r"the pattern ends with \; write \\ for a backslash")?;
                    (Part::One { members: vec![Member::Range(letter, letter)], is_negated: false }, text)
                }
            };
            parts.push(part);
        }
        Ok(Self { parts, ignores_case })
    }

    fn fold(&self, letter: char) -> char {
        match (self.ignores_case, letter.is_ascii()) {
            (false, _) => letter,
            (true, true) => letter.to_ascii_lowercase(),
            (true, false) => letter.to_lowercase().next().unwrap_or(letter),
        }
    }

    fn is_member(&self, members: &[Member], letter: char) -> bool {
        let folded = self.fold(letter);
        members.iter().any(|member| match *member {
            Member::Range(first, last) => self.fold(first) <= folded && folded <= self.fold(last),
            Member::Class(has) => has(letter),
        })
    }

    pub(super) fn matches(&self, text: &str) -> bool {
        // After a mismatch, the last `*` takes one more character.
        let (mut index, mut rest, mut after_star) = (0, text.chars(), None);
        loop {
            match self.parts.get(index) {
                Some(Part::AnyText) => after_star = Some((index, rest.clone())),
                Some(Part::One { members, is_negated })
                    if rest.next().is_some_and(|letter| self.is_member(members, letter) != *is_negated) => {}
                None if rest.as_str().is_empty() => return true,
                _ => {
                    let Some((star, start)) = after_star.as_mut() else { return false };
                    if start.next().is_none() {
                        return false;
                    }
                    (index, rest) = (*star, start.clone());
                }
            }
            index += 1;
        }
    }
}

#[test]
fn wildcards_match_as_in_the_shell() {
    let matches = |pattern, text| Wildcard::new(pattern, false).unwrap().matches(text);
    for (pattern, accepted, rejected) in [
        ("*.jpg", ".a.jpg.jpg", "a.jpg.png"),
        ("?", "é", "ab"),
        ("a*b*c", "abbcbc", "abcb"),
        ("[!a-c]x", "dx", "bx"),
        ("[]a-]", "-", "b"),
        ("[[:digit:]]*", "1a", "a1"),
        (r"\*{a,b}[", "*{a,b}[", "*a["),
        ("", "", "a"),
    ] {
        assert!(matches(pattern, accepted) && !matches(pattern, rejected), "{pattern}");
    }
    assert!(Wildcard::new("*ÄR[a-h]er", true).unwrap().matches("2025 ärGER"));
    assert!(Wildcard::new(r"a\", false).is_err() && Wildcard::new("[[:digits:]]", false).is_err());
}
