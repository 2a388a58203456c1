use std::hash::{BuildHasher, RandomState};

use bytes::Bytes;
use parking_lot::Mutex;

use super::shard::{Admission, CellKey, Shard};

/// Number of independently locked shards.
const SHARDS: usize = 16;
/// An entry larger than 1/`LARGEST_SHARE` of its shard is not cached, because it would evict too many others.
const LARGEST_SHARE: usize = 8;
/// A payload is copied if the buffer that it is a slice of is more than this many times its size.
const PINNING_LIMIT: usize = 2;

/// LRU cache of cell payloads with a fixed size in bytes. Only the writer of an unsealed cell can change it.
#[derive(Debug)]
pub struct CellCache {
    shards: Vec<Mutex<Shard>>,
    hasher: RandomState,
    shard_bytes: usize,
}

impl CellCache {
    /// Creates a cache of `limit_bytes`, including the overhead per entry. A limit of 0 disables caching.
    #[must_use]
    pub fn new(limit_bytes: usize) -> Self {
        let shard_bytes = limit_bytes / SHARDS;
        let shards = (0..SHARDS).map(|_| Mutex::new(Shard::new(shard_bytes))).collect();
        Self { shards, hasher: RandomState::new(), shard_bytes }
    }

    /// Returns the payload of a cell and marks the cell as recently used.
    pub fn get(&self, key: &CellKey) -> Option<Bytes> {
        self.shard(key).lock().get(key)
    }

    /// Caches the payload of a cell. `pinned_bytes` is the size of the buffer that `payload` is a slice of. The payload
    /// is copied if that buffer is much larger.
    pub fn insert(&self, key: CellKey, payload: &Bytes, pinned_bytes: usize, admission: Admission) {
        let shard = self.shard(&key);
        if payload.len() > self.shard_bytes / LARGEST_SHARE
            || (admission == Admission::Streaming && !shard.lock().has_space(payload.len()))
        {
            return;
        }
        let owned = if pinned_bytes > payload.len() * PINNING_LIMIT {
            Bytes::copy_from_slice(payload)
        } else {
            payload.clone()
        };
        let weight = owned.len().max(if pinned_bytes > payload.len() * PINNING_LIMIT { 0 } else { pinned_bytes });
        // Freeing the evicted payloads is slow, so it happens outside the lock.
        let victims = shard.lock().insert(key, owned, weight, admission);
        drop(victims);
    }

    /// Drops a cell that is being rewritten.
    pub(crate) fn remove(&self, key: &CellKey) {
        self.shard(key).lock().remove(key);
    }

    /// Returns the bytes that currently count against the limit.
    pub fn used_bytes(&self) -> usize {
        self.shards.iter().map(|shard| shard.lock().used_bytes()).sum()
    }

    fn shard(&self, key: &CellKey) -> &Mutex<Shard> {
        let hash = self.hasher.hash_one(key);
        // The low bits choose the bucket inside the shard's map.
        &self.shards[usize::try_from(hash >> 48).unwrap_or(0) % SHARDS]
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use cairn_proto::ids::SegmentId;

    use super::{Admission, CellCache, CellKey, LARGEST_SHARE, SHARDS};

    const SHARD_BYTES: usize = 1 << 20;

    fn cache() -> CellCache {
        CellCache::new(SHARD_BYTES * SHARDS)
    }

    fn key(row: u64) -> CellKey {
        CellKey { segment: SegmentId::from_bytes([1; 16]), row, chunk: 0 }
    }

    #[test]
    fn a_cell_is_found_again() {
        let cache = cache();
        let payload = Bytes::from(vec![7; 1000]);
        cache.insert(key(1), &payload, 1000, Admission::Warm);
        assert_eq!(cache.get(&key(1)), Some(payload));
        assert_eq!(cache.get(&key(2)), None);
    }

    #[test]
    fn cache_stays_within_its_limit() {
        let cache = cache();
        for row in 0..2000 {
            cache.insert(key(row), &Bytes::from(vec![0; 60_000]), 60_000, Admission::Warm);
            assert!(cache.used_bytes() <= SHARD_BYTES * SHARDS);
        }
        assert!(cache.used_bytes() > SHARD_BYTES * SHARDS / 2);
    }

    #[test]
    fn small_slice_of_a_large_message_is_copied() {
        let cache = cache();
        let message = Bytes::from(vec![7; 1 << 20]);
        let slice = message.slice(..1000);
        cache.insert(key(1), &slice, message.len(), Admission::Warm);
        assert_ne!(cache.get(&key(1)).unwrap().as_ptr(), slice.as_ptr());
        assert!(cache.used_bytes() < 2000);
    }

    #[test]
    fn an_entry_too_large_for_its_shard_is_refused() {
        let cache = cache();
        let payload = Bytes::from(vec![7; SHARD_BYTES / LARGEST_SHARE + 1]);
        cache.insert(key(1), &payload, payload.len(), Admission::Warm);
        assert_eq!(cache.get(&key(1)), None);
    }

    #[test]
    fn streaming_reads_evict_nothing() {
        let cache = cache();
        let payload = Bytes::from(vec![7; 60_000]);
        (0..2000).for_each(|row| cache.insert(key(row), &payload, payload.len(), Admission::Warm));
        let warm: Vec<u64> = (0..2000).filter(|row| cache.get(&key(*row)).is_some()).collect();
        (2000..4000).for_each(|row| cache.insert(key(row), &payload, payload.len(), Admission::Streaming));
        assert!(warm.iter().all(|row| cache.get(&key(*row)).is_some()));
    }

    #[test]
    fn zero_sized_cache_keeps_nothing() {
        let cache = CellCache::new(0);
        cache.insert(key(1), &Bytes::from_static(b"x"), 1, Admission::Warm);
        assert_eq!(cache.get(&key(1)), None);
    }
}
