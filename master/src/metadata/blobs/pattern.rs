use std::num::NonZeroUsize;
use std::sync::{Arc, LazyLock};

use cairn_proto::records::UploadKey;
use globset::{GlobBuilder, GlobMatcher};
use lru::LruCache;
use parking_lot::Mutex;

/// Maximum length of a pattern.
const PATTERN_LIMIT_BYTES: usize = 4096;
/// Maximum nesting depth of braces. `globset` panics at about 125 levels, where its regular expression fails to
/// compile.
const NESTING_LIMIT: usize = 16;

/// Maximum number of patterns that [`Pattern::cached`] keeps.
const CACHED_PATTERNS_LIMIT: NonZeroUsize = NonZeroUsize::new(256).expect("not 0");

/// An error from parsing a key pattern.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidPattern {
    /// The pattern exceeds the length limit.
    #[error("the pattern is {0} bytes long; the limit is {PATTERN_LIMIT_BYTES}")]
    TooLong(usize),
    /// Braces are nested deeper than the limit.
    #[error("the pattern nests braces {0} levels deep; the limit is {NESTING_LIMIT}")]
    TooDeep(usize),
    /// The pattern has a syntax error.
    #[error("{0}")]
    Malformed(String),
}

/// A glob pattern that matches whole keys. The key space is flat, so `*` and `?` also match `/`.
#[derive(Debug, Clone)]
pub struct Pattern {
    literal_prefix: String,
    matcher: Option<GlobMatcher>,
}

impl Pattern {
    /// Parses a pattern. An empty pattern matches every key.
    pub fn new(text: &str) -> Result<Self, InvalidPattern> {
        if text.len() > PATTERN_LIMIT_BYTES {
            return Err(InvalidPattern::TooLong(text.len()));
        }
        if text.is_empty() || text == "*" {
            return Ok(Self { literal_prefix: String::new(), matcher: None });
        }
        let (literal_prefix, rest) = split_literal_prefix(text);
        if rest == "*" {
            return Ok(Self { literal_prefix, matcher: None });
        }
        let depth = nesting_depth(text);
        if depth > NESTING_LIMIT {
            return Err(InvalidPattern::TooDeep(depth));
        }
        let glob = GlobBuilder::new(text)
            .literal_separator(false)
            .backslash_escape(true)
            .build()
            .map_err(|error| InvalidPattern::Malformed(error.to_string()))?;
        Ok(Self { literal_prefix, matcher: Some(glob.compile_matcher()) })
    }

    /// Like [`Self::new`], for the pattern of a queue. Compiling one costs more than the commit that it examines.
    pub(crate) fn cached(text: &str) -> Result<Arc<Self>, InvalidPattern> {
        static CACHE: LazyLock<Mutex<LruCache<String, Arc<Pattern>>>> =
            LazyLock::new(|| Mutex::new(LruCache::new(CACHED_PATTERNS_LIMIT)));
        CACHE.lock().try_get_or_insert_ref(text, || Self::new(text).map(Arc::new)).cloned()
    }

    /// Returns the [`Self::literal_prefix`] of a pattern without compiling it.
    pub(crate) fn literal_prefix_of(text: &str) -> String {
        split_literal_prefix(text).0
    }

    /// Returns a prefix that all matching keys share.
    pub fn literal_prefix(&self) -> &str {
        &self.literal_prefix
    }

    /// Returns whether `key` matches the pattern. An [`UploadKey`] matches only a pattern that begins with `.s3/`.
    pub fn matches(&self, key: &str) -> bool {
        if UploadKey::is_hidden(key, &self.literal_prefix) {
            return false;
        }
        self.matcher.as_ref().map_or_else(|| key.starts_with(&self.literal_prefix), |matcher| matcher.is_match(key))
    }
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

/// Returns the deepest nesting of the braces that are neither escaped nor in a character class.
fn nesting_depth(pattern: &str) -> usize {
    let (mut depth, mut deepest) = (0_usize, 0);
    let mut characters = pattern.chars().peekable();
    while let Some(character) = characters.next() {
        match character {
            '\\' => drop(characters.next()),
            '[' => {
                characters.next_if(|first| matches!(first, '!' | '^'));
                // The first member of a class may be `]`.
                characters.next();
                characters.find(|member| *member == ']');
            }
            '{' => {
                depth += 1;
                deepest = deepest.max(depth);
            }
            '}' => depth = depth.saturating_sub(1),
            _ => {}
        }
    }
    deepest
}

#[cfg(test)]
mod tests {
    use proptest::prelude::{ProptestConfig, prop_assert, proptest};
    use proptest::test_runner::RngSeed;

    use super::{InvalidPattern, NESTING_LIMIT, PATTERN_LIMIT_BYTES, Pattern};

    fn matching(pattern: &str) -> Vec<&'static str> {
        let pattern = Pattern::new(pattern).unwrap();
        ["a", "ab", "a/b.jpg", "b.jpg", "b.png", "*", "ä"]
            .into_iter()
            .filter(|key| key.starts_with(pattern.literal_prefix()) && pattern.matches(key))
            .collect()
    }

    #[test]
    fn globs_match_whole_keys() {
        assert_eq!(matching(""), matching("*"));
        assert_eq!(matching("*").len(), 7);
        assert_eq!(matching("a*"), ["a", "ab", "a/b.jpg"]);
        assert_eq!(matching("a"), ["a"]);
        assert_eq!(matching("*.{jpg,png}"), ["a/b.jpg", "b.jpg", "b.png"]);
        assert_eq!(matching("[ab]?"), ["ab"]);
        assert_eq!(matching("\\*"), ["*"]);
        assert_eq!(matching("ä"), ["ä"]);
    }

    #[test]
    fn the_literal_prefix_ends_at_the_first_wildcard() {
        assert_eq!(Pattern::new("photos/2026-*.jpg").unwrap().literal_prefix(), "photos/2026-");
        assert_eq!(Pattern::new("a\\*b?").unwrap().literal_prefix(), "a*b");
    }

    #[test]
    fn a_malformed_pattern_is_refused() {
        assert!(Pattern::new("[a").is_err());
        assert!(Pattern::new(&"a".repeat(5000)).is_err());
    }

    #[test]
    fn deeply_nested_braces_are_refused() {
        for level in ["{a,", "{[}],", "{\\},", "{[]}],", "{[!]}],"] {
            let nested = |depth: usize| Pattern::new(&(level.repeat(depth) + "z" + &"}".repeat(depth)));
            assert!(nested(NESTING_LIMIT).unwrap().matches("z"), "{level}");
            assert_eq!(nested(130).unwrap_err(), InvalidPattern::TooDeep(130), "{level}");
        }
        assert!(Pattern::new(&"\\{[{]".repeat(130)).unwrap().matches(&"{".repeat(260)));
    }

    #[test]
    fn the_longest_patterns_compile() {
        for unit in ["?", "a*", "**/", "[!a]", "{a,b}", "\u{10ffff}"] {
            assert!(Pattern::new(&unit.repeat(PATTERN_LIMIT_BYTES / unit.len())).is_ok(), "{unit}");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn a_matching_key_starts_with_the_literal_prefix(text in r"[ab/ä*?{},\[\]!\\-]{0,8}", key in "[ab/ä,]{1,4}") {
            if let Ok(pattern) = Pattern::new(&text) {
                prop_assert!(!pattern.matches(&key) || key.starts_with(pattern.literal_prefix()));
            }
        }

        #[test]
        fn an_escaped_key_matches_only_itself(key in "\\PC{1,12}", other in "\\PC{1,12}") {
            let escaped: String = key.chars().flat_map(|character| ['\\', character]).collect();
            let pattern = Pattern::new(&escaped).unwrap();
            prop_assert!(pattern.matches(&key) && pattern.matches(&other) == (key == other));
        }
    }
}
