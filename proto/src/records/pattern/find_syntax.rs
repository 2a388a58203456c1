//! Translates the patterns of GNU `find`, whose brackets no glob library reads, to regular expressions.

use regex_syntax::hir::{ClassUnicode, ClassUnicodeRange};

use super::InvalidPattern;

/// The members of the POSIX classes.
const CLASSES: [(&str, &str); 12] = [
    ("alnum", r"\p{Alphabetic}\p{N}"),
    ("alpha", r"\p{Alphabetic}"),
    ("blank", r" \t"),
    ("cntrl", r"\p{Cc}"),
    ("digit", "0-9"),
    ("graph", r"[^\p{Cc}\p{White_Space}]"),
    ("lower", r"\p{Lowercase}"),
    ("print", r"\P{Cc}"),
    ("punct", r"[^\p{Cc}\p{White_Space}\p{Alphabetic}\p{N}]"),
    ("space", r"\p{White_Space}"),
    ("upper", r"\p{Uppercase}"),
    ("xdigit", "0-9A-Fa-f"),
];
/// A class without members, which keeps a bracket of only reversed ranges valid.
const NO_MEMBER: &str = "[a&&b]";

pub(super) fn expression_of(mut text: &str, ignores_case: bool) -> Result<String, InvalidPattern> {
    let mut expression = "^".to_owned();
    while !text.is_empty() {
        let bracketed = text.strip_prefix('[').map(|rest| bracket(rest, ignores_case)).transpose()?.flatten();
        let part;
        (part, text) = match (bracketed, text.as_bytes()[0]) {
            (Some(bracketed), _) => bracketed,
            (None, b'*') => (".*".to_owned(), &text[1..]),
            (None, b'?') => (".".to_owned(), &text[1..]),
            (None, _) => {
                let dangling =
                    || InvalidPattern::Malformed(r"the pattern ends with \; write \\ for a backslash".into());
                (escaped(take(&mut text).ok_or_else(dangling)?), text)
            }
        };
        expression += &part;
    }
    Ok(expression + "$")
}

fn escaped(letter: char) -> String {
    regex::escape(letter.encode_utf8(&mut [0; 4]))
}

/// Removes the first character of `text`, which a backslash may escape.
fn take(text: &mut &str) -> Option<char> {
    let mut letters = text.strip_prefix('\\').unwrap_or(text).chars();
    let first = letters.next();
    *text = letters.as_str();
    first
}

/// Translates the text after a `[`, and returns the rest. Returns `None` if no `]` ends it.
fn bracket(text: &str, ignores_case: bool) -> Result<Option<(String, &str)>, InvalidPattern> {
    let start = text.strip_prefix(['!', '^']).unwrap_or(text);
    let (mut rest, mut members, mut ranges) = (start, NO_MEMBER.to_owned(), Vec::new());
    while !rest.starts_with(']') || rest.len() == start.len() {
        if let Some((name, after)) = rest.strip_prefix("[:").and_then(|inner| inner.split_once(":]")) {
            members += class(name)?;
            rest = after;
            continue;
        }
        let Some(first) = take(&mut rest) else { return Ok(None) };
        let mut last = first;
        if let Some(end) = rest.strip_prefix('-').filter(|end| !end.starts_with(']')) {
            rest = end;
            last = take(&mut rest).unwrap_or(first);
        }
        ranges.extend((first <= last).then(|| ClassUnicodeRange::new(first, last)));
    }
    // `-iname` ignores the case in ranges, but not in named classes.
    let mut ranges = ClassUnicode::new(ranges);
    if ignores_case {
        ranges.case_fold_simple();
    }
    members.extend(ranges.iter().map(|range| [range.start(), range.end()].map(escaped).join("-")));
    let negation = if start.len() < text.len() { "^" } else { "" };
    Ok(Some((format!("(?-i:[{negation}{members}])"), &rest[1..])))
}

fn class(name: &str) -> Result<&'static str, InvalidPattern> {
    let why = || format!("{name:?} is no class of characters; write a pattern such as 'IMG_[[:digit:]]*'");
    let found = CLASSES.into_iter().find(|(known, _)| *known == name);
    found.map(|(_, members)| members).ok_or_else(|| InvalidPattern::Malformed(why()))
}
