//! A cache of extended attributes. Programs send several requests per attribute, and each would reach the masters.

use std::num::NonZeroUsize;

use cairn_proto::records::{ChangeTime, StampedEntry, UserAttributes};
use lru::LruCache;
use parking_lot::Mutex;

/// Maximum number of files in the cache. Each has at most 4 KiB of names and values.
const FILES_LIMIT: NonZeroUsize = NonZeroUsize::new(256).unwrap();

/// The extended attributes of recently read files. Every change raises a file's change time, so an entry is found only
/// while it is current, and nothing is invalidated.
pub(super) struct UserAttributeCache(Mutex<LruCache<u64, (ChangeTime, UserAttributes)>>);

impl UserAttributeCache {
    pub(super) fn new() -> Self {
        Self(Mutex::new(LruCache::new(FILES_LIMIT)))
    }

    /// Returns the attributes of the file at the change time of `current`.
    pub(super) fn get(&self, current: &StampedEntry) -> Option<UserAttributes> {
        let mut files = self.0.lock();
        files.get(&current.entry.file).filter(|(changed, _)| *changed == current.changed).map(|(_, all)| all.clone())
    }

    /// Caches the `attributes` that the store returned together with `found`.
    pub(super) fn insert(&self, found: &StampedEntry, attributes: UserAttributes) {
        self.0.lock().put(found.entry.file, (found.changed, attributes));
    }
}
