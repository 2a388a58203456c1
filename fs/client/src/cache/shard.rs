use bytes::Bytes;
use cairn_proto::ids::SegmentId;

use super::WeightedLru;

/// Memory used by an entry in addition to its payload: map slot, list node and reference count.
pub(super) const ENTRY_OVERHEAD_BYTES: usize = 128;

/// Identifies a cell in the cache.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct CellKey {
    /// Segment that contains the cell.
    pub segment: SegmentId,
    /// Row index within the segment.
    pub row: u64,
    /// Chunk index within the layout.
    pub chunk: u8,
}

/// Insertion policy for a cell.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Admission {
    /// Insert as the most recently used entry, evicting the least recently used ones if necessary.
    Warm,
    /// Insert only if there is free space, as the first entry to evict. One long sequential read then does not evict
    /// the cells that other readers use.
    Streaming,
}

/// One independently locked part of the cache.
#[derive(Debug)]
pub(super) struct Shard {
    entries: WeightedLru<CellKey, Bytes>,
    limit_bytes: usize,
}

impl Shard {
    pub(super) fn new(limit_bytes: usize) -> Self {
        Self { entries: WeightedLru::default(), limit_bytes }
    }

    pub(super) fn remove(&mut self, key: &CellKey) {
        self.entries.pop(key);
    }

    pub(super) fn get(&mut self, key: &CellKey) -> Option<Bytes> {
        self.entries.promote(key).cloned()
    }

    /// Returns whether a payload of `length` bytes fits without an eviction.
    pub(super) fn has_space(&self, length: usize) -> bool {
        self.used_bytes() + length + ENTRY_OVERHEAD_BYTES <= self.limit_bytes
    }

    /// Inserts a payload that pins `bytes` of memory. Returns the evicted payloads for the caller to drop.
    pub(super) fn insert(&mut self, key: CellKey, payload: Bytes, bytes: usize, admission: Admission) -> Vec<Bytes> {
        let mut victims = Vec::from_iter(self.entries.put(key, payload, (bytes + ENTRY_OVERHEAD_BYTES) as u64));
        if admission == Admission::Streaming {
            self.entries.demote(&key);
        }
        self.entries.shrink_to(self.limit_bytes as u64, |victim| victims.push(victim));
        victims
    }

    pub(super) fn used_bytes(&self) -> usize {
        usize::try_from(self.entries.bytes()).unwrap_or(usize::MAX)
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use cairn_proto::ids::SegmentId;
    use proptest::prelude::{Strategy, any, prop_assert_eq, proptest};

    use super::{ENTRY_OVERHEAD_BYTES, Shard};
    use crate::cache::{Admission, CellKey};

    const LIMIT_BYTES: usize = 4000;

    fn key(row: u64) -> CellKey {
        CellKey { segment: SegmentId::from_bytes([1; 16]), row, chunk: 0 }
    }

    #[derive(Debug, Clone)]
    enum Operation {
        Get(u64),
        Insert(u64, usize, bool),
    }

    fn operation() -> impl Strategy<Value = Operation> {
        (0..12_u64, 1..600_usize, any::<bool>(), any::<bool>()).prop_map(|(row, length, streaming, get)| {
            if get { Operation::Get(row) } else { Operation::Insert(row, length, streaming) }
        })
    }

    /// Reference model of a shard: keys and lengths, from least to most recently used.
    #[derive(Default)]
    struct Model(Vec<(u64, usize)>);

    impl Model {
        fn get(&mut self, row: u64) -> Option<usize> {
            let at = self.0.iter().position(|(have, _)| *have == row)?;
            let entry = self.0.remove(at);
            self.0.push(entry);
            Some(entry.1)
        }

        fn insert(&mut self, row: u64, length: usize, streaming: bool) {
            self.0.retain(|(have, _)| *have != row);
            self.0.insert(if streaming { 0 } else { self.0.len() }, (row, length));
            while self.used() > LIMIT_BYTES {
                self.0.remove(0);
            }
        }

        fn used(&self) -> usize {
            self.0.iter().map(|(_, length)| length + ENTRY_OVERHEAD_BYTES).sum()
        }
    }

    proptest! {
        #[test]
        fn shard_evicts_the_least_recently_used(operations in proptest::collection::vec(operation(), 0..60)) {
            let (mut shard, mut model) = (Shard::new(LIMIT_BYTES), Model::default());
            for operation in operations {
                match operation {
                    Operation::Get(row) => {
                        prop_assert_eq!(shard.get(&key(row)).map(|payload| payload.len()), model.get(row));
                    }
                    Operation::Insert(row, length, streaming) => {
                        let admission = if streaming { Admission::Streaming } else { Admission::Warm };
                        shard.insert(key(row), Bytes::from(vec![0; length]), length, admission);
                        model.insert(row, length, streaming);
                    }
                }
                prop_assert_eq!(shard.used_bytes(), model.used());
            }
        }
    }
}
