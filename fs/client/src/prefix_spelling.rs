//! The spellings of a prefix: `site/` for a directory, and `site*` for all keys that begin with `site`.

use cairn_proto::records::DELIMITER;

/// Returns the prefix that `text` spells, or `None` if `text` is a bare name, which could mean either.
#[must_use]
pub fn explicit_prefix(text: &str) -> Option<&str> {
    text.strip_suffix('*').or((!ends_inside_name(text)).then_some(text))
}

/// Returns whether `prefix` is neither a directory nor the top level.
#[must_use]
pub fn ends_inside_name(prefix: &str) -> bool {
    !prefix.is_empty() && !prefix.ends_with(DELIMITER)
}

/// Returns the advice for a bare `name`. `quote` formats a spelling for the place in which the user writes it.
pub fn both_spellings(name: &str, quote: impl Fn(&str) -> String) -> String {
    let [directory, prefix] = [DELIMITER, '*'].map(|end| quote(&format!("{name}{end}")));
    format!("write {directory} for the directory, or {prefix} for all keys that begin with that text")
}

#[test]
fn only_a_bare_name_is_ambiguous() {
    let prefixes = ["", "*", "a/", "a/*", "a*", "a"].map(explicit_prefix);
    assert_eq!(prefixes, [Some(""), Some(""), Some("a/"), Some("a/"), Some("a"), None]);
}
