//! Formatting helpers for report tables.

use std::fmt::{Display, Write};

use crate::spread::Spread;

pub(super) fn add(text: &mut String, more: &str) {
    text.write_str(more).expect("writing to a String cannot fail");
}

/// Formats a cell, with a dash for a missing value.
pub(super) fn or_dash(value: Option<impl Display>) -> String {
    value.map_or_else(|| "—".to_owned(), |value| value.to_string())
}

pub(super) fn format_spread(spread: Spread) -> String {
    let Spread { median, low, high } = spread;
    format!("{} ({}..{})", format_number(median), format_number(low), format_number(high))
}

/// Formats a number with two decimals below 10, one below 100, and none otherwise.
pub(super) fn format_number(value: f64) -> String {
    match value.abs() {
        size if size >= 100.0 => format!("{value:.0}"),
        size if size >= 10.0 => format!("{value:.1}"),
        _ => format!("{value:.2}"),
    }
}

#[cfg(test)]
mod tests {
    use super::format_number;

    #[test]
    fn numbers_have_three_digits() {
        assert_eq!([0.05, 9.876, 98.76, 987.6, 98765.0].map(format_number), ["0.05", "9.88", "98.8", "988", "98765"]);
    }
}
