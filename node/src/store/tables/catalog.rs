//! The in-memory list of a store's packs and of its chunks with tables of their own. It selects those to rewrite.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use cairn_proto::ids::SegmentId;

use super::threshold::CROWDED_THRESHOLD_BYTES;

/// Maximum number of sources of one pack.
const MAX_SOURCES: usize = 2_048;
/// A pack must be unchanged for a second for each `SETTLE_BYTES` of its size before it is rewritten. Until then its
/// other members may be deleted too.
const SETTLE_BYTES: u64 = 16 << 20;
/// A rewrite may copy `COPIES_PER_FREED_BYTE` bytes for each byte that it frees, plus `SPARE_BYTES_PER_SECOND` for each
/// second since the previous rewrite. All deleted space thus returns, at a bounded cost.
const COPIES_PER_FREED_BYTE: u64 = 3;
const SPARE_BYTES_PER_SECOND: u64 = 1 << 20;
/// The copies for each freed byte on a full device. They suffice for any member of a pack of up to 16 MiB.
const URGENT_COPIES_PER_FREED_BYTE: u64 = 64;

/// A guard that keeps a pack from being dropped or rewritten.
pub(crate) type Pin = Arc<()>;

/// A pack, or all tables of one chunk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Source {
    /// The id of the pack or of the chunk's segment.
    pub(crate) id: SegmentId,
    pub(crate) family: u32,
    pub(crate) is_pack: bool,
}

struct Entry {
    source: Source,
    bytes: u64,
    /// The part of `bytes` that chunk records reference.
    live_bytes: u64,
    /// Whether a merge wrote the pack. It is then never merged again.
    is_merged: bool,
    changed_at: Instant,
    pin: Weak<()>,
}

/// The sources of one store, with an index for each kind of rewrite.
#[derive(Default)]
pub(crate) struct Catalog {
    entries: BTreeMap<SegmentId, Entry>,
    /// The sources that may be merged, by the magnitude of their size and then by age.
    unmerged: BTreeSet<(u64, SegmentId)>,
    /// The number of `unmerged` sources below `CROWDED_THRESHOLD_BYTES`.
    small: u64,
    /// The packs with deleted cells, by their live thousandths.
    sparse: BTreeSet<(u64, SegmentId)>,
    rewritten_at: Option<Instant>,
}

impl Entry {
    fn unmerged_key(&self) -> (u64, SegmentId) {
        (self.bytes.next_power_of_two(), self.source.id)
    }

    fn settles_at(&self) -> Instant {
        self.changed_at + Duration::from_secs(self.bytes.div_ceil(SETTLE_BYTES))
    }

    fn sparse_key(&self) -> (u64, SegmentId) {
        ((self.live_bytes * 1_000).div_ceil(self.bytes.max(1)), self.source.id)
    }
}

impl Catalog {
    /// Adds or replaces a sealed chunk that has tables of its own.
    pub(crate) fn add_chunk(&mut self, id: SegmentId, family: u32, bytes: u64) {
        self.add(Source { id, family, is_pack: false }, bytes, bytes, false);
    }

    /// Adds a pack that has no members yet.
    pub(crate) fn add_pack(&mut self, id: SegmentId, family: u32, bytes: u64, is_merged: bool) {
        self.add(Source { id, family, is_pack: true }, bytes, 0, is_merged);
    }

    pub(crate) fn remove(&mut self, id: SegmentId) {
        self.set_aside(id);
        self.entries.remove(&id);
    }

    /// Excludes a source from all selections until one of its records changes.
    pub(crate) fn set_aside(&mut self, id: SegmentId) {
        let Some(entry) = self.entries.get(&id) else { return };
        self.sparse.remove(&entry.sparse_key());
        self.small -= u64::from(self.unmerged.remove(&entry.unmerged_key()) && entry.bytes < CROWDED_THRESHOLD_BYTES);
    }

    /// Excludes a source from all selections while `pin` exists.
    pub(crate) fn pin(&mut self, id: SegmentId, pin: &Pin) {
        self.entries.entry(id).and_modify(|entry| entry.pin = Arc::downgrade(pin));
    }

    pub(crate) fn live_bytes(&self, id: SegmentId) -> u64 {
        self.entries.get(&id).map_or(0, |entry| entry.live_bytes)
    }

    pub(crate) fn set_live_bytes(&mut self, id: SegmentId, live_bytes: u64) {
        self.set_aside(id);
        let Some(entry) = self.entries.get_mut(&id) else { return };
        (entry.live_bytes, entry.changed_at) = (live_bytes, Instant::now());
        if live_bytes < entry.bytes {
            self.sparse.insert(entry.sparse_key());
        }
        if !entry.is_merged {
            self.unmerged.insert(entry.unmerged_key());
            self.small += u64::from(entry.bytes < CROWDED_THRESHOLD_BYTES);
        }
    }

    /// Returns the number of small sources that await a merge.
    pub(crate) fn small_sources(&self) -> u64 {
        self.small
    }

    /// Returns the packs without live cells.
    pub(crate) fn empty_packs(&self) -> Vec<Source> {
        self.unpinned(&self.sparse).take_while(|entry| entry.live_bytes == 0).map(|entry| entry.source).collect()
    }

    /// Selects the smallest sources. Returns none unless they fill a pack of `pack_bytes`, or number `enough`.
    pub(crate) fn select_merge(&self, pack_bytes: u64, enough: usize) -> Vec<Source> {
        let (mut selected, mut bytes) = (Vec::new(), 0);
        for entry in self.unpinned(&self.unmerged).take_while(|entry| entry.unmerged_key().0 <= pack_bytes / 2) {
            bytes += entry.live_bytes;
            if bytes > pack_bytes || selected.len() == enough.clamp(2, MAX_SOURCES) {
                return selected;
            }
            selected.push(entry.source);
        }
        Vec::new()
    }

    /// Selects the sparsest packs that are worth rewriting at `now`, and that fit in `free_bytes`. Several are selected
    /// only if they fit in `pack_bytes`. `is_urgent` means that the device is full.
    pub(crate) fn select_rewrite(
        &mut self,
        pack_bytes: u64,
        free_bytes: u64,
        is_urgent: bool,
        now: Instant,
    ) -> Vec<Source> {
        let waited = now.saturating_duration_since(*self.rewritten_at.get_or_insert(now));
        let (mut selected, mut bytes, mut allowed) = (Vec::new(), 0, waited.as_secs() * SPARE_BYTES_PER_SECOND);
        let copies = if is_urgent { URGENT_COPIES_PER_FREED_BYTE } else { COPIES_PER_FREED_BYTE };
        let is_ready = |entry: &&Entry| entry.live_bytes <= free_bytes && (is_urgent || entry.settles_at() <= now);
        for entry in self.unpinned(&self.sparse).filter(is_ready).take(MAX_SOURCES) {
            bytes += entry.live_bytes;
            allowed += (entry.bytes - entry.live_bytes) * copies;
            if bytes > allowed || (bytes > pack_bytes.min(free_bytes) && !selected.is_empty()) {
                break;
            }
            selected.push(entry.source);
        }
        if !selected.is_empty() {
            self.rewritten_at = Some(now);
        }
        selected
    }

    fn add(&mut self, source: Source, bytes: u64, live_bytes: u64, is_merged: bool) {
        self.remove(source.id);
        let entry = Entry { source, bytes, live_bytes, is_merged, changed_at: Instant::now(), pin: Weak::new() };
        self.entries.insert(source.id, entry);
        self.set_live_bytes(source.id, live_bytes);
    }

    fn unpinned<'a>(&'a self, index: &'a BTreeSet<(u64, SegmentId)>) -> impl Iterator<Item = &'a Entry> {
        index.iter().map(|(_, id)| &self.entries[id]).filter(|entry| entry.pin.strong_count() == 0)
    }
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, Instant};

    use cairn_proto::ids::SegmentId;

    use super::{Catalog, Pin};
    use crate::store::MemoryShares;
    use crate::store::tables::threshold::TableSizes;

    const MIB: u64 = 1 << 20;

    #[test]
    fn pinned_pack_is_not_empty_before_its_records_are_written() {
        let (mut catalog, id, pin) = (Catalog::default(), SegmentId::generate(), Pin::default());
        catalog.add_pack(id, 0, MIB, false);
        catalog.pin(id, &pin);
        assert_eq!(catalog.empty_packs(), []);
        drop(pin);
        assert_eq!(catalog.empty_packs().len(), 1);
    }

    #[test]
    fn costly_rewrite_waits_unless_space_is_needed() {
        let is_due = |live, free, is_urgent, seconds| {
            let (mut catalog, id) = (Catalog::default(), SegmentId::generate());
            catalog.add_pack(id, 0, 400 * MIB, true);
            catalog.set_live_bytes(id, live * MIB);
            let start = *catalog.rewritten_at.insert(Instant::now());
            !catalog.select_rewrite(16 * MIB, free * MIB, is_urgent, start + Duration::from_secs(seconds)).is_empty()
        };
        assert!(is_due(300, 999, false, 25) && !is_due(399, 999, false, 60) && is_due(399, 999, false, 400));
        assert!(is_due(390, 999, true, 0) && !is_due(390, 389, true, 0) && !is_due(400, 999, true, 400));
    }

    #[test]
    #[ignore = "full size"]
    fn merges_bound_the_tables_of_a_full_disk() {
        let budget = MemoryShares::of(256 * MIB).tables;
        let sizes = TableSizes::new(None, budget);
        for chunk_bytes in [16 * MIB, 100 * MIB, 257 * MIB] {
            let (mut catalog, mut stored) = (Catalog::default(), 0);
            while stored < 16_000_000_000_000 {
                catalog.add_chunk(SegmentId::generate(), 0, chunk_bytes);
                stored += chunk_bytes;
                let sources = catalog.select_merge(sizes.pack_bytes(stored), usize::MAX);
                if catalog.entries.len() as u64 > budget && !sources.is_empty() {
                    let (pack, bytes) = (SegmentId::generate(), sources.len() as u64 * chunk_bytes);
                    for source in sources {
                        assert!(!source.is_pack, "a byte must be merged only once");
                        catalog.remove(source.id);
                    }
                    catalog.add_pack(pack, 0, bytes, true);
                    catalog.set_live_bytes(pack, bytes);
                }
            }
            assert!(catalog.entries.len() <= 60_000, "{} tables for chunks of {chunk_bytes}", catalog.entries.len());
        }
    }
}
