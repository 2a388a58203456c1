#[cfg(test)]
mod tests;

use cairn_proto::ids::BlobId;
use cairn_proto::records::{DELIMITER, Key, KeyChange, StampedEntry, UploadKey, parent_markers};
use lru::LruCache;
use parking_lot::Mutex;

use super::WeightedLru;
use super::absent_names::{AbsentNames, ListedBounds};
use super::listing_cache::ListingCache;
use crate::name_page::{DirectoryPage, PageDetail};

/// Memory limit of the cache, enough for about 30,000 keys.
const KNOWN_LIMIT_BYTES: u64 = 8 << 20;
/// Memory used by an entry in addition to the key's text.
const ENTRY_BYTES: u64 = 256;
/// Maximum number of uncached keys whose last change is remembered, so that older responses are not cached.
const CHANGED_LIMIT: usize = 1024;

/// Cache of the entries that this client has changed or looked up. It is valid only while a watch reports every change.
///
/// Responses and changes carry their log index, so their order of arrival does not matter.
#[derive(Debug)]
pub(crate) struct KeyCache {
    state: Mutex<CacheState>,
}

#[derive(Debug)]
struct CacheState {
    /// The prefixes of the connected watches. Only keys under them are cached.
    watched: Vec<String>,
    known: WeightedLru<Key, CachedKey>,
    changed: LruCache<Key, LastChange>,
    /// Responses up to this log index are not cached, because later changes may have been evicted.
    evicted_index: u64,
    /// The highest index of an entry that was evicted for space. A listing at this index shows the same state, so
    /// unlike other responses it is still cached.
    displaced_index: u64,
    /// Highest log index of any response or change.
    highest_index: u64,
    listings: ListingCache,
    absent: AbsentNames,
}

#[derive(Debug, Clone, Copy)]
struct CachedKey {
    index: u64,
    stamped: StampedEntry,
}

/// The last change of a key.
#[derive(Debug, Clone, Copy)]
struct LastChange {
    index: u64,
    /// The key's file number and blob after the change, if known.
    version: Option<(u64, BlobId)>,
}

impl KeyCache {
    pub(crate) fn new() -> Self {
        Self {
            state: Mutex::new(CacheState {
                watched: Vec::new(),
                known: WeightedLru::default(),
                changed: LruCache::unbounded(),
                evicted_index: 0,
                displaced_index: 0,
                highest_index: 0,
                listings: ListingCache::new(),
                absent: AbsentNames::new(),
            }),
        }
    }

    /// Returns the cached entry of `key`, if the watch is connected.
    pub(crate) fn get(&self, key: &Key) -> Option<StampedEntry> {
        self.state.lock().known.peek(key).map(|known| known.stamped)
    }

    /// Works like [`Self::get`], and returns `Some(None)` if no key has the name. A marker stands for its directory.
    #[allow(clippy::option_option, reason = "the outer one is whether the cache knows the result")]
    pub(crate) fn find(&self, key: &Key) -> Option<Option<StampedEntry>> {
        let mut state = self.state.lock();
        let known = state.known.promote(key).map(|known| Some(known.stamped));
        known.or_else(|| state.absent.contains(key.as_str()).then_some(None))
    }

    /// Records that `key` did not exist at `index` or later. That says nothing about the directory of a marker.
    pub(crate) fn mark_missing(&self, key: &Key, index: u64) {
        self.state.lock().mark_missing(key, index);
    }

    /// Records that no key began with `marker` at `index`.
    pub(crate) fn mark_directory_missing(&self, marker: &Key, index: u64) {
        self.state.lock().mark_absent(marker, index);
    }

    /// Records that the directory of a page had no other names within its bounds at `index`.
    pub(crate) fn mark_others_missing(&self, bounds: ListedBounds<'_>, page: &DirectoryPage, index: u64) {
        let mut state = self.state.lock();
        if state.is_watched(bounds.directory) {
            let names = page.keys.iter().map(|(key, _)| key).chain(page.directories.iter().map(|(marker, _)| marker));
            state.absent.insert_page(bounds, names.map(Key::as_str), index);
        }
    }

    /// Returns the file number and the blob of `key`, even if only the watch has reported them.
    pub(crate) fn seen_version(&self, key: &Key) -> Option<(u64, BlobId)> {
        let state = self.state.lock();
        let known = state.known.peek(key).map(|known| (known.stamped.entry.file, known.stamped.entry.blob));
        known.or_else(|| state.changed.peek(key)?.version)
    }

    /// Calls `access` with the prefetched listings, if a watch reports the changes in `directory`.
    pub(crate) fn with_listings<T>(&self, directory: &str, access: impl FnOnce(&mut ListingCache) -> T) -> Option<T> {
        let mut state = self.state.lock();
        state.is_watched(directory).then(|| access(&mut state.listings))
    }

    /// Caches the entry of `key` from a response at log index `index`.
    pub(crate) fn insert(&self, key: &Key, index: u64, stamped: StampedEntry) {
        let mut state = self.state.lock();
        state.listings.outdate(key);
        state.absent.note(key.as_str(), index);
        if index > state.displaced_index && state.may_cache(key, index, stamped.entry.blob) {
            state.keep(key, CachedKey { index, stamped });
        } else if state.known.peek(key).is_some_and(|known| known.index < index) {
            state.change(key, LastChange { index, version: None });
        }
    }

    /// Caches the entries of a listing at `index`. Unless they are needed, they use only free space: a long listing
    /// must not evict entries that are in use.
    pub(crate) fn insert_listed(&self, index: u64, listed: &[(Key, StampedEntry)], detail: PageDetail) {
        let mut state = self.state.lock();
        for (key, stamped) in listed {
            if detail != PageDetail::NeededEntries && state.known.bytes() + size(key) > KNOWN_LIMIT_BYTES {
                return;
            }
            if index >= state.displaced_index && state.may_cache(key, index, stamped.entry.blob) {
                state.keep(key, CachedKey { index, stamped: *stamped });
            } else if detail == PageDetail::NeededEntries {
                // The rest of the page must not evict the entries that were cached before.
                state.known.promote(key);
            }
        }
    }

    /// Records that the command at `index` changed `key`.
    pub(crate) fn mark_changed(&self, key: &Key, index: u64) {
        let mut state = self.state.lock();
        state.listings.outdate(key);
        state.absent.note(key.as_str(), index);
        state.change(key, LastChange { index, version: None });
    }

    /// Records that the command at `index` may have changed any key under `prefixes`. `None` means an unknown index.
    pub(crate) fn mark_prefixes_changed(&self, prefixes: &[&str], index: Option<u64>) {
        let mut state = self.state.lock();
        state.listings.outdate_all();
        let stale_through = index.map_or(state.highest_index, |index| index.saturating_sub(1));
        state.absent.clear(stale_through + 1);
        // Older responses may still arrive, for keys that are not cached yet.
        state.evicted_index = state.evicted_index.max(stale_through);
        let is_affected = |key: &Key| prefixes.iter().any(|prefix| key.as_str().starts_with(prefix));
        let affected = state.known.iter().filter(|(key, known)| known.index <= stale_through && is_affected(key));
        for key in affected.map(|(key, _)| key.clone()).collect::<Vec<_>>() {
            state.known.pop(&key);
        }
    }

    /// Drops the cached entry of `key`, which may be stale.
    pub(crate) fn invalidate(&self, key: &Key) {
        let mut state = self.state.lock();
        state.listings.outdate(key);
        if let Some(index) = state.known.peek(key).map(|known| known.index) {
            state.change(key, LastChange { index, version: None });
        }
    }

    /// Drops the cached marker of the directory that contains `key`.
    pub(crate) fn invalidate_parent(&self, key: &Key) {
        if let Some(Ok(parent)) = parent_markers(key.as_str()).last().map(Key::try_from) {
            self.invalidate(&parent);
        }
    }

    /// Enables the cache for a new watch that reports every change under `prefix` after `index`.
    pub(crate) fn resume(&self, prefix: &str, index: u64) {
        let mut state = self.state.lock();
        state.forget();
        state.absent.restart(prefix, index);
        state.evicted_index = state.evicted_index.max(index.saturating_sub(1));
        state.watch(prefix);
    }

    /// Applies the next changes that the watch of `prefix` has reported.
    pub(crate) fn apply(&self, prefix: &str, changes: &[KeyChange]) {
        let mut state = self.state.lock();
        for change in changes {
            state.listings.outdate(&change.key);
            state.absent.note(change.key.as_str(), change.index);
            state.apply(change);
            if change.event.entry().is_none() {
                state.mark_missing(&change.key, change.index);
            }
        }
        state.watch(prefix);
    }

    /// Clears the cache, and disables it for `prefix`, whose watch was disconnected or closed.
    pub(crate) fn suspend(&self, prefix: &str) {
        let mut state = self.state.lock();
        state.forget();
        state.watched.retain(|watched| watched != prefix);
    }
}

impl CacheState {
    fn watch(&mut self, prefix: &str) {
        if !self.watched.iter().any(|watched| watched == prefix) {
            self.watched.push(prefix.to_owned());
        }
    }

    /// Returns whether a watch reports the changes of `key`. That of a prefix above the uploads omits their keys.
    fn is_watched(&self, key: &str) -> bool {
        self.watched.iter().any(|prefix| key.starts_with(prefix.as_str()) && !UploadKey::is_hidden(key, prefix))
    }

    fn mark_missing(&mut self, key: &Key, index: u64) {
        if !key.as_str().ends_with(DELIMITER) {
            self.mark_absent(key, index);
        }
    }

    fn mark_absent(&mut self, name: &Key, index: u64) {
        if self.is_watched(name.as_str()) {
            self.absent.insert(name.as_str(), index);
        }
    }

    fn may_cache(&self, key: &Key, index: u64, blob: BlobId) -> bool {
        let is_newer = self.known.peek(key).is_none_or(|known| known.index < index);
        // If the watch reported the change before the response arrived, both must name the same blob.
        let fits = |changed: &LastChange| {
            changed.index < index
                || (changed.index == index && changed.version.is_some_and(|(_, reported)| reported == blob))
        };
        self.is_watched(key.as_str())
            && index > self.evicted_index
            && is_newer
            && self.changed.peek(key).is_none_or(fits)
    }

    fn keep(&mut self, key: &Key, known: CachedKey) {
        self.highest_index = self.highest_index.max(known.index);
        self.changed.pop(key);
        self.known.put(key.clone(), known, size(key));
        self.known.shrink_to(KNOWN_LIMIT_BYTES, |oldest| self.displaced_index = self.displaced_index.max(oldest.index));
    }

    fn change(&mut self, key: &Key, change: LastChange) {
        self.highest_index = self.highest_index.max(change.index);
        if self.known.peek(key).is_some_and(|known| known.index > change.index) {
            return;
        }
        self.known.pop(key);
        if self.changed.peek(key).is_none_or(|last| last.index <= change.index) {
            self.changed.put(key.clone(), change);
        }
        if self.changed.len() > CHANGED_LIMIT
            && let Some((_, oldest)) = self.changed.pop_lru()
        {
            self.evicted_index = self.evicted_index.max(oldest.index);
        }
    }

    fn apply(&mut self, change: &KeyChange) {
        let entry = change.event.entry().copied();
        let responded = self.known.peek_mut(&change.key).filter(|known| known.index == change.index);
        match (responded, entry) {
            (Some(known), Some(entry)) if known.stamped.entry.blob == entry.blob => known.stamped.entry = entry,
            _ => self.change(
                &change.key,
                LastChange { index: change.index, version: entry.map(|entry| (entry.file, entry.blob)) },
            ),
        }
    }

    /// Drops all entries: changes may have been missed.
    fn forget(&mut self) {
        self.listings.outdate_all();
        self.known = WeightedLru::default();
        self.changed.clear();
        self.absent.clear(self.highest_index);
        self.evicted_index = self.evicted_index.max(self.highest_index);
    }
}

fn size(key: &Key) -> u64 {
    ENTRY_BYTES + key.as_str().len() as u64
}
