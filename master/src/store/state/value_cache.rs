use std::collections::HashMap;

use bytes::Bytes;
use parking_lot::Mutex;

use crate::store::Versioned;
use crate::store::apply::Write;

/// Maximum size of a cached value.
const VALUE_LIMIT_BYTES: usize = 4 << 10;
/// Maximum size of each of the two cache generations.
const GENERATION_LIMIT_BYTES: usize = 8 << 20;
/// Estimated memory overhead per entry.
const ENTRY_OVERHEAD_BYTES: usize = 128;

/// An in-memory cache of recently written or read values, shared by all views.
///
/// An entry holds a key's latest value and the log index that wrote it, so it is valid for every view at or after that
/// index. This requires that writes reach the cache before the database.
///
/// Eviction approximates LRU: a hit moves the entry to the young generation, and when that is full, the old generation
/// is dropped.
#[derive(Debug)]
pub(super) struct ValueCache {
    generations: Mutex<Generations>,
}

#[derive(Debug)]
struct Generations {
    young: HashMap<Bytes, CacheEntry>,
    old: HashMap<Bytes, CacheEntry>,
    young_bytes: usize,
    limit_bytes: usize,
}

/// The cached state of one key.
#[derive(Debug, Clone)]
struct CacheEntry {
    /// Log index from which the entry is valid.
    since: u64,
    /// The value, or `None` if the key was deleted.
    value: Option<Bytes>,
}

impl Default for ValueCache {
    fn default() -> Self {
        Self::with_limit(GENERATION_LIMIT_BYTES)
    }
}

impl ValueCache {
    fn with_limit(limit_bytes: usize) -> Self {
        let (young, old) = (HashMap::new(), HashMap::new());
        Self { generations: Mutex::new(Generations { young, old, young_bytes: 0, limit_bytes }) }
    }

    /// Returns a key's value as of log index `index`, calling `look_up` on a cache miss.
    pub(super) fn get_or_else<E>(
        &self,
        key: &[u8],
        index: u64,
        look_up: impl FnOnce() -> Result<Option<Versioned>, E>,
    ) -> Result<Option<Versioned>, E> {
        let recent = self.generations.lock().get_and_promote(key);
        match recent.filter(|recent| recent.since <= index) {
            Some(CacheEntry { since, value }) => Ok(value.map(|value| Versioned { version: since, value })),
            None => look_up(),
        }
    }

    /// Caches the writes that advance the state to `index`. Must be called before they are written to the database.
    pub(super) fn record_writes(&self, writes: &[Write], index: u64) {
        let mut generations = self.generations.lock();
        for (key, written) in writes {
            match written {
                Some(written) => generations.set(key, written),
                None => generations.insert(key, CacheEntry { since: index, value: None }),
            }
        }
    }

    /// Caches a value read from the database, unless the key is already cached. Only the writer may call this, because
    /// another reader's value could be stale.
    pub(super) fn cache_read(&self, key: &[u8], found: &Versioned) {
        let mut generations = self.generations.lock();
        if generations.get_and_promote(key).is_none() {
            generations.set(key, found);
        }
    }
}

impl Generations {
    /// Looks up a key and promotes its entry to the young generation.
    fn get_and_promote(&mut self, key: &[u8]) -> Option<CacheEntry> {
        if let Some(recent) = self.young.get(key) {
            return Some(recent.clone());
        }
        let recent = self.old.remove(key)?;
        self.insert(key, recent.clone());
        Some(recent)
    }

    /// Caches a copy of the value, so that it does not keep a large message buffer alive. Evicts the key if the value
    /// is too large.
    fn set(&mut self, key: &[u8], written: &Versioned) {
        if written.value.len() > VALUE_LIMIT_BYTES {
            return self.evict(key);
        }
        let value = Some(Bytes::copy_from_slice(&written.value));
        self.insert(key, CacheEntry { since: written.version, value });
    }

    /// Inserts into the young generation. A stale entry in the old generation is harmless: this entry shadows it, and
    /// it is dropped first.
    fn insert(&mut self, key: &[u8], recent: CacheEntry) {
        let size_bytes = weight_bytes(key, &recent);
        if self.young_bytes + size_bytes > self.limit_bytes {
            self.old = std::mem::take(&mut self.young);
            self.young_bytes = 0;
        }
        self.young_bytes += size_bytes;
        if let Some(known) = self.young.get_mut(key) {
            self.young_bytes -= weight_bytes(key, known);
            *known = recent;
        } else {
            self.young.insert(Bytes::copy_from_slice(key), recent);
        }
    }

    fn evict(&mut self, key: &[u8]) {
        if let Some(recent) = self.young.remove(key) {
            self.young_bytes -= weight_bytes(key, &recent);
        }
        self.old.remove(key);
    }
}

fn weight_bytes(key: &[u8], recent: &CacheEntry) -> usize {
    key.len() + recent.value.as_ref().map_or(0, Bytes::len) + ENTRY_OVERHEAD_BYTES
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use bytes::Bytes;
    use proptest::prelude::{Strategy, any, prop_assert, prop_assert_eq, proptest};

    use super::{ENTRY_OVERHEAD_BYTES, VALUE_LIMIT_BYTES, ValueCache, Versioned};

    fn versioned(version: u64, length: usize) -> Versioned {
        Versioned { version, value: Bytes::from(vec![u8::try_from(version % 251).unwrap(); length]) }
    }

    /// Marker for a cache miss.
    #[derive(Debug, PartialEq, Eq)]
    struct CacheMiss;

    fn get(recent: &ValueCache, key: &[u8], index: u64) -> Result<Option<Versioned>, CacheMiss> {
        recent.get_or_else(key, index, || Err(CacheMiss))
    }

    #[test]
    fn older_view_misses_newer_write() {
        let recent = ValueCache::default();
        let written = versioned(7, 3);
        recent.record_writes(&[(Bytes::from("a"), Some(written.clone()))], 8);
        assert_eq!(get(&recent, b"a", 6), Err(CacheMiss));
        assert_eq!(get(&recent, b"a", 8), Ok(Some(written)));
        recent.record_writes(&[(Bytes::from("a"), None)], 9);
        assert_eq!(get(&recent, b"a", 8), Err(CacheMiss));
        assert_eq!(get(&recent, b"a", 9), Ok(None));
    }

    #[test]
    fn large_value_evicts_cached_entry() {
        let recent = ValueCache::default();
        let key = Bytes::from("a");
        recent.record_writes(&[(key.clone(), Some(versioned(1, 3)))], 1);
        recent.record_writes(&[(key.clone(), Some(versioned(2, VALUE_LIMIT_BYTES + 1)))], 2);
        assert_eq!(get(&recent, b"a", 2), Err(CacheMiss));
    }

    #[test]
    fn cached_write_is_not_replaced_by_an_older_lookup_result() {
        let recent = ValueCache::default();
        recent.record_writes(&[(Bytes::from("a"), Some(versioned(5, 3)))], 5);
        recent.cache_read(b"a", &versioned(4, 3));
        recent.cache_read(b"b", &versioned(4, 3));
        assert_eq!(get(&recent, b"a", 5), Ok(Some(versioned(5, 3))));
        assert_eq!(get(&recent, b"b", 5), Ok(Some(versioned(4, 3))));
    }

    #[test]
    fn cache_stays_bounded_and_keeps_recently_used_entries() {
        let recent = ValueCache::with_limit(8 * (ENTRY_OVERHEAD_BYTES + 2));
        recent.record_writes(&[(Bytes::from("a"), Some(versioned(1, 1)))], 1);
        for index in 2..100_u64 {
            let key = Bytes::copy_from_slice(&[u8::try_from(index).unwrap()]);
            recent.record_writes(&[(key, Some(versioned(index, 1)))], index);
            assert!(get(&recent, b"a", index).is_ok(), "the key was evicted at index {index} despite constant use");
        }
        let kept = recent.generations.lock();
        assert!(kept.young.len() + kept.old.len() <= 16);
    }

    /// Generates batches of writes, each a key with a value length, or `None` for a deletion.
    fn batches() -> impl Strategy<Value = Vec<Vec<(u8, Option<usize>)>>> {
        let length = proptest::option::of(0_usize..40);
        let batch = proptest::collection::vec((0_u8..12, length), 0..4);
        proptest::collection::vec(batch, 1..60)
    }

    proptest! {
        #[test]
        fn cache_hit_matches_the_state_at_the_requested_index(
            batches in batches(),
            lookups in proptest::collection::vec((any::<u8>(), any::<u8>()), 60),
        ) {
            let recent = ValueCache::with_limit(6 * ENTRY_OVERHEAD_BYTES);
            let mut states = vec![BTreeMap::<u8, Versioned>::new()];
            for (batch, (back, key)) in batches.into_iter().zip(lookups) {
                let index = states.len() as u64;
                let mut state = states.last().unwrap().clone();
                let mut writes = BTreeMap::new();
                for (key, length) in batch {
                    let written = length.map(|length| versioned(index, length));
                    match &written {
                        Some(written) => state.insert(key, written.clone()),
                        None => state.remove(&key),
                    };
                    writes.insert(Bytes::copy_from_slice(&[key]), written);
                }
                recent.record_writes(&writes.into_iter().collect::<Vec<_>>(), index);
                states.push(state);
                let key = key % 12;
                let at = states.len() - 1 - usize::from(back) % states.len().min(4);
                let found = get(&recent, &[key], at as u64);
                prop_assert!(found.is_err() || found.ok().flatten().as_ref() == states[at].get(&key));
                if let Some(stored) = states.last().unwrap().get(&key) {
                    recent.cache_read(&[key], stored);
                    prop_assert_eq!(get(&recent, &[key], index), Ok(Some(stored.clone())));
                }
            }
        }
    }
}
