//! Patterns of keys. `globset` parses them, and `regex` matches characters in linear time.

mod find_syntax;
#[cfg(test)]
mod tests;

use std::sync::LazyLock;

use globset::GlobBuilder;
use regex::{Captures, Regex, RegexBuilder};

use super::UploadKey;

/// Maximum length of a pattern.
const PATTERN_LIMIT_BYTES: usize = 4096;
/// Maximum nesting depth of braces. A regular expression fails to compile at about 125 levels.
const NESTING_LIMIT: usize = 16;
/// Maximum size of a compiled pattern, and of the cache of its automaton.
const MATCHER_LIMIT_BYTES: usize = 10 << 20;
/// Matches all text that begins with a character outside ASCII, whether it is read as bytes or as characters.
const NOT_ASCII: &str = "[!\u{1}-\u{7f}]*";

/// An error from parsing a key pattern.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidPattern {
    /// The pattern exceeds the length limit.
    #[error("the pattern is {0} bytes long; the limit is {PATTERN_LIMIT_BYTES}")]
    TooLong(usize),
    /// Braces are nested deeper than the limit.
    #[error("the pattern nests braces {0} levels deep; the limit is {NESTING_LIMIT}")]
    TooDeep(usize),
    /// The pattern has a syntax error, or is too complex.
    #[error("{0}")]
    Malformed(String),
}

/// A glob pattern that matches whole keys, by characters. The key space is flat, so `*` and `?` also match `/`.
#[derive(Debug, Clone)]
pub struct Pattern {
    literal_prefix: String,
    matcher: Option<Regex>,
    hides_uploads: bool,
}

impl Pattern {
    /// Parses a pattern. An empty pattern matches every key.
    pub fn new(text: &str) -> Result<Self, InvalidPattern> {
        check_length(text)?;
        let (literal_prefix, rest) = split_literal_prefix(text);
        let is_prefix = text.is_empty() || rest == "*";
        let matcher = if is_prefix { None } else { Some(compile(&expression_of(text)?, false)?) };
        Ok(Self { literal_prefix, matcher, hides_uploads: true })
    }

    /// Parses a pattern as GNU `find` does: braces and an unclosed `[` are literal, and `[[:digit:]]` is a class.
    #[doc(hidden)]
    pub fn of_find(text: &str, ignores_case: bool) -> Result<Self, InvalidPattern> {
        check_length(text)?;
        let matcher = compile(&find_syntax::expression_of(text, ignores_case)?, ignores_case)?;
        Ok(Self { literal_prefix: String::new(), matcher: Some(matcher), hides_uploads: false })
    }

    /// Returns the [`Self::literal_prefix`] of a pattern without compiling it.
    #[must_use]
    #[doc(hidden)]
    pub fn literal_prefix_of(text: &str) -> String {
        split_literal_prefix(text).0
    }

    /// Returns a pattern that matches at least the keys of the valid pattern `text`, also on a master of 0.7.0, which
    /// matches bytes. Both select the same ASCII keys, unless a limit is near. Returns `None` if `text` itself does.
    #[must_use]
    #[doc(hidden)]
    pub fn superset_for_bytes(text: &str) -> Option<String> {
        let is_one_character = |token: &str| token.starts_with(['?', '[']);
        tokens(text).find(|token| is_one_character(token))?;
        let widen =
            |token: &str| if is_one_character(token) { format!("{{{token},{NOT_ASCII}}}") } else { token.into() };
        let wide: String = tokens(text).map(widen).collect();
        if wide.len() <= PATTERN_LIMIT_BYTES && nesting_depth(&wide) <= NESTING_LIMIT {
            return Some(wide);
        }
        Some(format!("{}*", &text[..text.len() - split_literal_prefix(text).1.len()]))
    }

    /// Returns a prefix that all matching keys share.
    #[must_use]
    pub fn literal_prefix(&self) -> &str {
        &self.literal_prefix
    }

    /// Returns whether `key` matches the pattern. An [`UploadKey`] matches only a pattern that begins with `.s3/`.
    #[must_use]
    pub fn matches(&self, key: &str) -> bool {
        if self.hides_uploads && UploadKey::is_hidden(key, &self.literal_prefix) {
            return false;
        }
        self.matcher.as_ref().map_or_else(|| key.starts_with(&self.literal_prefix), |matcher| matcher.is_match(key))
    }
}

fn check_length(text: &str) -> Result<(), InvalidPattern> {
    if text.len() > PATTERN_LIMIT_BYTES { Err(InvalidPattern::TooLong(text.len())) } else { Ok(()) }
}

/// Returns the regular expression of a glob. `globset` writes one for bytes, so this joins them into characters again.
fn expression_of(text: &str) -> Result<String, InvalidPattern> {
    static ESCAPES: LazyLock<Regex> = LazyLock::new(|| Regex::new(r"\\\\|(?:\\x[0-9a-f]{2})+").expect("valid"));
    let depth = nesting_depth(text);
    if depth > NESTING_LIMIT {
        return Err(InvalidPattern::TooDeep(depth));
    }
    let glob = GlobBuilder::new(text).literal_separator(false).backslash_escape(true).build();
    let glob = glob.map_err(|error| InvalidPattern::Malformed(error.to_string()))?;
    let decode = |found: &Captures<'_>| match &found[0] {
        backslash @ r"\\" => backslash.to_owned(),
        bytes => {
            let bytes = bytes.split(r"\x").skip(1).map(|byte| u8::from_str_radix(byte, 16).expect("two hex digits"));
            String::from_utf8(bytes.collect()).expect("the bytes of whole characters")
        }
    };
    Ok(ESCAPES.replace_all(glob.regex().trim_start_matches("(?-u)"), decode).into_owned())
}

fn compile(expression: &str, ignores_case: bool) -> Result<Regex, InvalidPattern> {
    let mut builder = RegexBuilder::new(expression);
    builder.dot_matches_new_line(true).case_insensitive(ignores_case);
    builder.size_limit(MATCHER_LIMIT_BYTES).dfa_size_limit(MATCHER_LIMIT_BYTES).build().map_err(|error| match error {
        regex::Error::CompiledTooBig(_) => {
            InvalidPattern::Malformed("the pattern is too complex; use fewer classes".into())
        }
        other => InvalidPattern::Malformed(other.to_string()),
    })
}

/// Splits a pattern before its first wildcard, and removes the escapes from the first part.
fn split_literal_prefix(pattern: &str) -> (String, &str) {
    let (mut prefix, mut characters) = (String::new(), pattern.char_indices());
    while let Some((position, character)) = characters.next() {
        match character {
            '*' | '?' | '[' | '{' | '}' => return (prefix, &pattern[position..]),
            '\\' => prefix.extend(characters.next().map(|(_, escaped)| escaped)),
            _ => prefix.push(character),
        }
    }
    (prefix, "")
}

/// Splits a pattern into classes, escaped characters and other characters.
fn tokens(mut pattern: &str) -> impl Iterator<Item = &str> {
    std::iter::from_fn(move || {
        let mut characters = pattern.chars();
        match characters.next()? {
            '\\' => drop(characters.next()),
            '[' => {
                // The first member of a class may be `]`.
                characters.nth(usize::from(characters.as_str().starts_with(['!', '^'])));
                characters.find(|member| *member == ']');
            }
            _ => {}
        }
        let token;
        (token, pattern) = pattern.split_at(pattern.len() - characters.as_str().len());
        Some(token)
    })
}

/// Returns the deepest nesting of the braces that are neither escaped nor in a character class.
fn nesting_depth(pattern: &str) -> usize {
    let depths = tokens(pattern).scan(0_usize, |depth, token| {
        *depth = (*depth + usize::from(token == "{")).saturating_sub(usize::from(token == "}"));
        Some(*depth)
    });
    depths.max().unwrap_or(0)
}
