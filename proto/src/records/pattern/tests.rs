use globset::GlobBuilder;
use proptest::prelude::{ProptestConfig, prop_assert, prop_assert_eq, proptest};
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

#[test]
fn wildcards_match_characters() {
    for (pattern, accepted, rejected) in [
        ("M?rz.pdf", "März.pdf", "Maerz.pdf"),
        ("M[äa]rz.pdf", "März.pdf", "Mörz.pdf"),
        ("M[!ä]rz.pdf", "Mörz.pdf", "März.pdf"),
        ("??", "日本", "é"),
        ("[α-ω]{😀,b}", "λ😀", "Λ😀"),
        ("a?b", "a\nb", "ab"),
        (r"\\xc3ä?", r"\xc3äö", "Ãäö"),
        ("a/**/ü", "a/ü", "aü"),
    ] {
        let parsed = Pattern::new(pattern).unwrap();
        assert!(parsed.matches(accepted) && !parsed.matches(rejected), "{pattern}");
    }
}

#[test]
fn patterns_of_find_match_as_in_gnu_find() {
    for (pattern, ignores_case, accepted, rejected) in [
        ("*.jpg", false, ".a.jpg.jpg", "a.jpg.png"),
        ("?", false, "é", "ab"),
        ("a*b*c", false, "abbcbc", "abcb"),
        ("[!a-c]x", false, "dx", "bx"),
        ("[]a-]", false, "-", "b"),
        (r"[\]&&^]", false, "&", r"\"),
        ("[z-a1]", false, "1", "m"),
        ("[!z-a]", false, "m", "mm"),
        ("[[:digit:]]*", false, "1a", "a1"),
        ("[![:alpha:]_]", false, "1", "ä"),
        (r"\*{a,b}[", false, "*{a,b}[", "*a["),
        ("**/a", false, ".s3/a", "a"),
        ("", false, "", "a"),
        ("*ÄR[a-h]er", true, "2025 ärGER", "ärZer"),
        ("[[:upper:]]b", true, "ÄB", "äb"),
    ] {
        let parsed = Pattern::of_find(pattern, ignores_case).unwrap();
        assert!(parsed.matches(accepted) && !parsed.matches(rejected), "{pattern}");
    }
    for class in "alnum alpha blank cntrl digit graph lower print punct space upper xdigit".split(' ') {
        let parsed = Pattern::of_find(&format!("*[[:{class}:]]*"), false).unwrap();
        assert!(parsed.matches("aB1\t."), "{class}");
    }
    assert!(Pattern::of_find(r"a\", false).is_err() && Pattern::of_find("[[:digits:]]", false).is_err());
}

#[test]
fn hostile_patterns_do_not_backtrack() {
    let (pattern, key) = ("*a".repeat(200) + "b", "a".repeat(1024));
    assert!(!Pattern::new(&pattern).unwrap().matches(&key) && !Pattern::of_find(&pattern, true).unwrap().matches(&key));
    assert!(Pattern::new(&"{a,ab}".repeat(600)).unwrap().matches(&"a".repeat(600)));
    assert!(Pattern::of_find(&"[[:alnum:]]".repeat(372), false).unwrap_err().to_string().contains("too complex"));
}

/// Matches as a master of 0.7.0 does.
fn matches_bytes(pattern: &str, key: &str) -> bool {
    GlobBuilder::new(pattern).backslash_escape(true).build().unwrap().compile_matcher().is_match(key)
}

#[test]
fn the_superset_keeps_the_prefix_and_the_limits() {
    assert_eq!(Pattern::superset_for_bytes(r"ä\?\[*.{a,b}"), None);
    assert!(matches_bytes(&Pattern::superset_for_bytes("M?rz.pdf").unwrap(), "März.pdf"));
    for rest in ["?".repeat(1000), "{".repeat(NESTING_LIMIT) + "?" + &"}".repeat(NESTING_LIMIT)] {
        assert_eq!(Pattern::superset_for_bytes(&format!(r"a\*{rest}")).unwrap(), r"a\**");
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
    fn the_superset_holds_for_bytes_and_characters(
        text in r"(a|ä|/|\*|\*\*|\?|\[!ä\]|\[a-ä\]|\[\]€\]|\{a,\?\}|\\\?){1,3}",
        keys in proptest::collection::vec("[aä€/?]{1,3}", 40),
    ) {
        let (pattern, wide) = (Pattern::new(&text).unwrap(), Pattern::superset_for_bytes(&text).unwrap_or(text));
        let superset = Pattern::new(&wide).unwrap();
        prop_assert_eq!(superset.literal_prefix(), pattern.literal_prefix());
        for key in keys.iter().filter(|key| key.is_ascii() || pattern.matches(key)) {
            prop_assert_eq!([superset.matches(key), matches_bytes(&wide, key)], [pattern.matches(key); 2], "{}", key);
        }
    }

    #[test]
    fn an_escaped_key_matches_only_itself(key in "\\PC{1,12}", other in "\\PC{1,12}") {
        let escaped: String = key.chars().flat_map(|character| ['\\', character]).collect();
        let pattern = Pattern::new(&escaped).unwrap();
        prop_assert!(pattern.matches(&key) && pattern.matches(&other) == (key == other));
    }
}
