//! Formatting of counted nouns.

/// Formats a count and a regular noun, as in `1 chunk` or `3 chunks`.
pub(crate) fn plural(count: u64, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}
