#[cfg(test)]
mod tests;

use cairn_proto::ids::BlobId;
use cairn_proto::records::{Key, KeyChange, StampedEntry};
use lru::LruCache;
use parking_lot::Mutex;

/// Memory for what is known: some thirty thousand names.
const KNOWN_LIMIT_BYTES: usize = 8 << 20;
/// What a key takes beside its text.
const ENTRY_BYTES: usize = 256;
/// Keys of which only the last change is remembered, so that older answers are not cached.
const CHANGED_LIMIT: usize = 1024;

/// Entries of keys that this client changed or looked up. They are valid while a watch reports every change: an entry
/// is served until the watch reports another.
///
/// Answers and changes carry their log index, so their order of arrival does not matter.
#[derive(Debug)]
pub(crate) struct KeyCache {
    state: Mutex<CacheState>,
}

#[derive(Debug)]
struct CacheState {
    /// A watch of all keys is running and reports every change.
    is_told: bool,
    known: LruCache<Key, CachedKey>,
    known_bytes: usize,
    changed: LruCache<Key, LastChange>,
    /// Answers up to this index are not cached: later changes may have been evicted.
    forgotten_index: u64,
    /// The highest index of anything that was said.
    highest_index: u64,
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
    /// What it points at since, if that was told.
    blob: Option<BlobId>,
}

impl KeyCache {
    pub(crate) fn new() -> Self {
        Self {
            state: Mutex::new(CacheState {
                is_told: false,
                known: LruCache::unbounded(),
                known_bytes: 0,
                changed: LruCache::unbounded(),
                forgotten_index: 0,
                highest_index: 0,
            }),
        }
    }

    /// The cached entry of `key`, if the watch is running.
    pub(crate) fn get(&self, key: &Key) -> Option<StampedEntry> {
        let state = self.state.lock();
        if state.is_told { state.known.peek(key).map(|known| known.stamped) } else { None }
    }

    /// A master answered that `key` has the entry `stamped`, as of `index`.
    pub(crate) fn insert(&self, key: &Key, index: u64, stamped: StampedEntry) {
        let mut state = self.state.lock();
        if state.may_take(key, index, stamped.entry.blob) {
            state.keep(key, CachedKey { index, stamped });
        }
    }

    /// A listing as of `index` had these entries. They are cached while there is room: a long one would drive out what is in
    /// use.
    pub(crate) fn insert_listed(&self, index: u64, listed: &[(Key, StampedEntry)]) {
        let mut state = self.state.lock();
        for (key, stamped) in listed {
            if state.known_bytes + size(key) > KNOWN_LIMIT_BYTES {
                return;
            }
            if state.may_take(key, index, stamped.entry.blob) {
                state.keep(key, CachedKey { index, stamped: *stamped });
            }
        }
    }

    /// A command at `index` changed what `key` points at.
    pub(crate) fn mark_changed(&self, key: &Key, index: u64) {
        self.state.lock().change(key, LastChange { index, blob: None });
    }

    /// The cached entry of `key` may be wrong.
    pub(crate) fn invalidate(&self, key: &Key) {
        let mut state = self.state.lock();
        if let Some(index) = state.known.peek(key).map(|known| known.index) {
            state.change(key, LastChange { index, blob: None });
        }
    }

    /// A watch of all keys begins: every change behind `index` will be told.
    pub(crate) fn resume(&self, index: u64) {
        let mut state = self.state.lock();
        state.forget();
        state.forgotten_index = state.forgotten_index.max(index);
        state.is_told = true;
    }

    /// The watch reported these changes, and no others since its last report.
    pub(crate) fn apply(&self, changes: &[KeyChange]) {
        let mut state = self.state.lock();
        for change in changes {
            state.apply(change);
        }
        state.is_told = true;
    }

    /// The watch is cut off or closed.
    pub(crate) fn suspend(&self) {
        let mut state = self.state.lock();
        state.forget();
        state.is_told = false;
    }
}

impl CacheState {
    fn may_take(&self, key: &Key, index: u64, blob: BlobId) -> bool {
        let is_newer = self.known.peek(key).is_none_or(|known| known.index < index);
        // A change that was told before the answer to it is what the answer says.
        let fits =
            |changed: &LastChange| changed.index < index || (changed.index == index && changed.blob == Some(blob));
        self.is_told && index > self.forgotten_index && is_newer && self.changed.peek(key).is_none_or(fits)
    }

    fn keep(&mut self, key: &Key, known: CachedKey) {
        self.highest_index = self.highest_index.max(known.index);
        self.changed.pop(key);
        if self.known.put(key.clone(), known).is_none() {
            self.known_bytes += size(key);
        }
        while self.known_bytes > KNOWN_LIMIT_BYTES
            && let Some((oldest, known)) = self.known.pop_lru()
        {
            self.known_bytes -= size(&oldest);
            self.forgotten_index = self.forgotten_index.max(known.index);
        }
    }

    fn change(&mut self, key: &Key, change: LastChange) {
        self.highest_index = self.highest_index.max(change.index);
        if self.known.peek(key).is_some_and(|known| known.index > change.index) {
            return;
        }
        if self.known.pop(key).is_some() {
            self.known_bytes -= size(key);
        }
        if self.changed.peek(key).is_none_or(|last| last.index <= change.index) {
            self.changed.put(key.clone(), change);
        }
        if self.changed.len() > CHANGED_LIMIT
            && let Some((_, oldest)) = self.changed.pop_lru()
        {
            self.forgotten_index = self.forgotten_index.max(oldest.index);
        }
    }

    fn apply(&mut self, change: &KeyChange) {
        let entry = change.event.entry().copied();
        let answered = self.known.peek_mut(&change.key).filter(|known| known.index == change.index);
        match (answered, entry) {
            (Some(known), Some(entry)) if known.stamped.entry.blob == entry.blob => known.stamped.entry = entry,
            _ => self.change(&change.key, LastChange { index: change.index, blob: entry.map(|entry| entry.blob) }),
        }
    }

    /// Drops all entries: changes may have been missed.
    fn forget(&mut self) {
        self.known.clear();
        self.known_bytes = 0;
        self.changed.clear();
        self.forgotten_index = self.forgotten_index.max(self.highest_index);
    }
}

fn size(key: &Key) -> usize {
    ENTRY_BYTES + key.as_str().len()
}
