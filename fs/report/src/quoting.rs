//! Quoting and escaping of user-supplied text for terminals and logs.

use std::borrow::Cow;
use std::fmt::Write;

/// Characters that a shell interprets anywhere in a word.
const SHELL_SPECIAL: &str = " !\"$&'()*;<=>?[\\^`|";
/// Punctuation that GNU `ls` allows when it double-quotes a name that contains an apostrophe.
const PLAIN_IN_DOUBLE_QUOTES: &str = " %'+,-./:@]_";

/// Quotes a name as GNU `ls` does on a terminal, so that it can be pasted into a shell: `'a b'`, `'a'$'\n''b'`.
pub fn quote(name: &str) -> Cow<'_, str> {
    let is_special = |letter: char| SHELL_SPECIAL.contains(letter) || is_unprintable(letter);
    if !name.contains(is_special) && !name.starts_with(['#', '~']) && !["", "{", "}"].contains(&name) {
        return name.into();
    }
    let is_plain = |letter: char| {
        !is_unprintable(letter) && (!letter.is_ascii_punctuation() || PLAIN_IN_DOUBLE_QUOTES.contains(letter))
    };
    if name.contains('\'') && name.strip_prefix(['#', '~']).unwrap_or(name).chars().all(is_plain) {
        return format!("\"{name}\"").into();
    }
    let (mut quoted, mut in_escapes) = ("'".to_owned(), false);
    for letter in name.chars() {
        if is_unprintable(letter) {
            quoted.push_str(if in_escapes { "" } else { "'$'" });
            push_escape(&mut quoted, letter);
        } else if letter == '\'' {
            quoted.push_str(r"'\''");
        } else {
            quoted.push_str(if in_escapes { "''" } else { "" });
            quoted.push(letter);
        }
        in_escapes = is_unprintable(letter);
    }
    quoted.push('\'');
    quoted.into()
}

/// Replaces unprintable characters with backslash escapes, except for the characters in `kept`.
pub fn escape<'a>(text: &'a str, kept: &[char]) -> Cow<'a, str> {
    let needs_escape = |letter: char| is_unprintable(letter) && !kept.contains(&letter);
    if !text.contains(needs_escape) {
        return text.into();
    }
    let mut escaped = String::new();
    for letter in text.chars() {
        if needs_escape(letter) {
            push_escape(&mut escaped, letter);
        } else {
            escaped.push(letter);
        }
    }
    escaped.into()
}

/// Returns true for control characters, Unicode line separators and bidirectional controls.
fn is_unprintable(letter: char) -> bool {
    letter.is_control() || matches!(letter, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

fn push_escape(text: &mut String, letter: char) {
    match letter {
        '\x07' => text.push_str(r"\a"),
        '\x08' => text.push_str(r"\b"),
        '\t' => text.push_str(r"\t"),
        '\n' => text.push_str(r"\n"),
        '\x0b' => text.push_str(r"\v"),
        '\x0c' => text.push_str(r"\f"),
        '\r' => text.push_str(r"\r"),
        _ => {
            for byte in letter.encode_utf8(&mut [0; 4]).bytes() {
                write!(text, "\\{byte:03o}").expect("writing to a string cannot fail");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::{escape, quote};

    /// Returns test names with each ASCII character in each position, with and without an apostrophe.
    fn names() -> Vec<String> {
        let letters = (1..128).map(char::from).chain(['é', '\u{9b}']).filter(|letter| !"/.".contains(*letter));
        let forms = |x| {
            [
                format!("{x}"),
                format!("{x}a"),
                format!("a{x}"),
                format!("a{x}{x}b"),
                format!("a'{x}b"),
                format!("{x}a'b"),
            ]
        };
        letters.flat_map(forms).collect()
    }

    #[test]
    fn names_are_quoted_as_gnu_ls_does() {
        let (dir, names) = (tempfile::tempdir().unwrap(), names());
        for name in &names {
            std::fs::write(dir.path().join(name), "").unwrap();
        }
        let mut ls = Command::new("ls");
        ls.args(["-1U", "--quoting-style=shell-escape", "--"]).args(&names).env("LC_ALL", "C.UTF-8");
        let listed = String::from_utf8(ls.current_dir(dir.path()).output().unwrap().stdout).unwrap();
        assert_eq!(listed.lines().count(), names.len());
        for (name, expected) in names.iter().zip(listed.lines()) {
            assert_eq!(quote(name), expected, "{name:?}");
        }
    }

    #[test]
    fn bidirectional_controls_are_escaped() {
        assert_eq!(quote("a\u{202e}b"), r"'a'$'\342\200\256''b'");
    }

    #[test]
    fn escape_keeps_only_listed_control_characters() {
        assert_eq!(escape("a 'b'\n\x1b[2J\r", &['\n']), "a 'b'\n\\033[2J\\r");
        assert_eq!(escape("a\nb", &[]), r"a\nb");
    }
}
