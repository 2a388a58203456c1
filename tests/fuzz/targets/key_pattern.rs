//! Fuzz target for key patterns. The first input line is the pattern, and the rest is the key to match.

#![no_main]

#[path = "../memory_limit.rs"]
mod memory_limit;

use cairn_proto::records::Pattern;

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    let text = String::from_utf8_lossy(input);
    let (pattern, key) = text.split_once('\n').unwrap_or((&text, "key"));
    if let Ok(pattern) = Pattern::new(pattern) {
        assert!(!pattern.matches(key) || key.starts_with(pattern.literal_prefix()), "a match lacks the prefix");
    }
    drop(Pattern::of_find(pattern, true).map(|pattern| pattern.matches(key)));
});
