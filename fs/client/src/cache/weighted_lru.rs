use std::hash::Hash;

use lru::LruCache;

/// A map in order of use that sums the sizes of its entries. Its owner decides when to evict.
#[derive(Debug)]
pub struct WeightedLru<K: Hash + Eq, V> {
    entries: LruCache<K, (V, u64)>,
    bytes: u64,
}

impl<K: Hash + Eq, V> Default for WeightedLru<K, V> {
    fn default() -> Self {
        Self { entries: LruCache::unbounded(), bytes: 0 }
    }
}

impl<K: Hash + Eq, V> WeightedLru<K, V> {
    /// Inserts the most recently used entry, with a size of `bytes`. Returns the value that it replaces.
    pub fn put(&mut self, key: K, value: V, bytes: u64) -> Option<V> {
        self.bytes += bytes;
        self.entries.put(key, (value, bytes)).map(|replaced| self.release(replaced))
    }

    /// Removes an entry and returns its value.
    pub fn pop(&mut self, key: &K) -> Option<V> {
        self.entries.pop(key).map(|removed| self.release(removed))
    }

    /// Evicts the least recently used entries until the others fit in `limit_bytes`. Passes their values to `evicted`.
    pub fn shrink_to(&mut self, limit_bytes: u64, mut evicted: impl FnMut(V)) {
        while self.bytes > limit_bytes
            && let Some((_, oldest)) = self.entries.pop_lru()
        {
            evicted(self.release(oldest));
        }
    }

    /// Returns a value, and makes it the most recently used.
    pub fn promote(&mut self, key: &K) -> Option<&mut V> {
        self.entries.get_mut(key).map(|(value, _)| value)
    }

    /// Makes an entry the next to evict.
    pub(super) fn demote(&mut self, key: &K) {
        self.entries.demote(key);
    }

    pub(super) fn peek(&self, key: &K) -> Option<&V> {
        self.entries.peek(key).map(|(value, _)| value)
    }

    pub(super) fn peek_mut(&mut self, key: &K) -> Option<&mut V> {
        self.entries.peek_mut(key).map(|(value, _)| value)
    }

    /// Returns the entries, starting with the least recently used.
    pub(super) fn iter(&self) -> impl Iterator<Item = (&K, &V)> {
        self.entries.iter().rev().map(|(key, (value, _))| (key, value))
    }

    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }

    pub(super) const fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Returns the size of an entry, or 0 if it is absent.
    pub(super) fn bytes_of(&self, key: &K) -> u64 {
        self.entries.peek(key).map_or(0, |(_, bytes)| *bytes)
    }

    fn release(&mut self, (value, bytes): (V, u64)) -> V {
        self.bytes -= bytes;
        value
    }
}
