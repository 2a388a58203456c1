//! The key at each position of a listing that the kernel caches.
//!
//! If the kernel drops its copy while a program reads it, the mount gets only the next position. Counting entries in a
//! directory that has changed since would skip or repeat files.

/// Maximum memory for the keys of one listing that is being read, and for those of all cached listings.
pub(super) const LISTED_KEYS_LIMIT_BYTES: usize = 64 << 20;

/// The keys of a listing's entries in order, without the path of their directory.
#[derive(Debug, Default)]
pub(crate) struct ListedKeys {
    text: String,
    /// The offset in `text` at which each key ends.
    ends: Vec<usize>,
}

impl ListedKeys {
    /// Replaces the keys from `index` on. Returns `None` if earlier ones are missing, or the limit is exceeded.
    pub(crate) fn continued<'a>(mut self, index: usize, keys: impl Iterator<Item = &'a str>) -> Option<Self> {
        self.text.truncate(self.start(index)?);
        self.ends.truncate(index);
        for key in keys {
            self.text.push_str(key);
            self.ends.push(self.text.len());
        }
        (self.used_bytes() <= LISTED_KEYS_LIMIT_BYTES).then_some(self)
    }

    pub(crate) fn get(&self, index: usize) -> Option<&str> {
        Some(&self.text[self.start(index)?..*self.ends.get(index)?])
    }

    pub(super) fn used_bytes(&self) -> usize {
        self.text.capacity() + self.ends.capacity() * size_of::<usize>()
    }

    fn start(&self, index: usize) -> Option<usize> {
        index.checked_sub(1).map_or(Some(0), |previous| self.ends.get(previous).copied())
    }
}

#[cfg(test)]
mod tests {
    use super::{LISTED_KEYS_LIMIT_BYTES, ListedKeys};

    #[test]
    fn later_page_replaces_the_keys_from_its_start() {
        let keys = ListedKeys::default().continued(0, ["a", "bb", "c"].into_iter()).unwrap();
        let keys = keys.continued(1, ["ä/", "d"].into_iter()).unwrap();
        assert_eq!([0, 1, 2, 3].map(|index| keys.get(index)), [Some("a"), Some("ä/"), Some("d"), None]);
        assert!(keys.continued(4, ["gap"].into_iter()).is_none());
        let long = "x".repeat(LISTED_KEYS_LIMIT_BYTES);
        assert!(ListedKeys::default().continued(0, [long.as_str()].into_iter()).is_none());
    }
}
