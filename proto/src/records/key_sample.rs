//! A number of files, with the keys of the first few.

use std::collections::BTreeSet;

use super::KEY_LIMIT_BYTES;
use crate::wire::KeySample;

#[doc(hidden)]
impl KeySample {
    /// Maximum number of keys in a sample.
    pub const KEYS_LIMIT: usize = 64;

    /// Counts the distinct `keys`, and keeps the first in sorted order.
    pub fn of<'a>(keys: impl IntoIterator<Item = &'a str>) -> Self {
        let keys: BTreeSet<&str> = keys.into_iter().collect();
        let cut = |key: &str| key[..key.floor_char_boundary(KEY_LIMIT_BYTES)].to_owned();
        Self { count: keys.len() as u64, keys: keys.into_iter().take(Self::KEYS_LIMIT).map(cut).collect() }
    }

    /// Returns a peer's sample, reduced to the limits.
    #[must_use]
    pub fn bounded(&self) -> Self {
        let kept = Self::of(self.keys.iter().take(Self::KEYS_LIMIT).map(String::as_str));
        Self { count: self.count.max(kept.count), ..kept }
    }
}

#[cfg(test)]
mod tests {
    use super::{KEY_LIMIT_BYTES, KeySample};

    #[test]
    fn sample_counts_all_keys_but_has_a_limited_size() {
        let keys: Vec<String> = (0..100).map(|number| format!("{number:03}{}", "ä".repeat(1000))).collect();
        let sample = KeySample::of(keys.iter().chain(&keys).map(String::as_str));
        assert_eq!((sample.count, sample.keys.len()), (100, KeySample::KEYS_LIMIT));
        assert!(sample.keys.iter().all(|key| key.len() <= KEY_LIMIT_BYTES));
        assert_eq!(KeySample { count: 100, keys }.bounded(), sample);
    }
}
