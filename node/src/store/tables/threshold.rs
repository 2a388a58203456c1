//! The sizes that decide between the log, a pack and a chunk's own tables. None depends on the size of the disk.

use crate::store::space::reserve::LOGGED_TABLE_BYTES;

/// The *table threshold*: a smaller chunk is logged, because the syncs of a table cost more than a second write.
const THRESHOLD_BYTES: u64 = 256 << 10;
/// The table threshold of a seal that no other seal can share those syncs with.
const LONE_THRESHOLD_BYTES: u64 = 512 << 10;
/// That threshold ends when logged tables number `1 / LONE_SHARE` of the budget, because they are never merged.
const LONE_SHARE: u64 = 8;
/// The table threshold while twice as many small tables await a merge as the store has memory for.
pub(crate) const CROWDED_THRESHOLD_BYTES: u64 = 8 << 20;
/// A smaller chunk is held until its seal, and then shares a pack with concurrent seals.
pub(crate) const OWN_TABLE_BYTES: u64 = 1 << 20;
/// The least size of a deferred pack. Its cells then usually leave the write buffer before a flush writes them too.
const DEFERRED_PACK_BYTES: u64 = LOGGED_TABLE_BYTES / 4 * 3;
/// Lone seals write their own packs while this many deferred packs are due.
const MAX_DEFERRED_PACKS: u64 = 4;
/// Tables grow with the stored data, which `1 / GROWTH` of the store's share of tables could hold.
const GROWTH: u64 = 8;
/// The size at which tables stop growing. The free space reserve of a large disk must hold a copy of one.
const MAX_TABLE_BYTES: u64 = 512 << 20;

/// The table sizes of one store.
pub(crate) struct TableSizes {
    fixed_threshold: Option<u64>,
    /// The number of bulk tables that fit in their share of the memory.
    pub(crate) budget: u64,
}

impl TableSizes {
    pub(crate) fn new(fixed_threshold: Option<u64>, budget: u64) -> Self {
        Self { fixed_threshold, budget }
    }

    /// Returns the table threshold in payload bytes while `small_tables` await a merge.
    pub(crate) fn threshold(&self, small_tables: u64) -> u64 {
        let is_crowded = small_tables / 2 >= self.budget;
        self.fixed_threshold.unwrap_or(if is_crowded { CROWDED_THRESHOLD_BYTES } else { THRESHOLD_BYTES })
    }

    /// Returns the payload that a lone seal needs for a pack, in a store with `logged_bytes` of logged cells.
    pub(crate) fn lone_threshold(&self, logged_bytes: u64) -> u64 {
        let has_memory = logged_bytes / LOGGED_TABLE_BYTES < self.budget / LONE_SHARE;
        self.fixed_threshold.unwrap_or(if has_memory { LONE_THRESHOLD_BYTES } else { THRESHOLD_BYTES })
    }

    /// Returns the size of a deferred pack, in a store with `bulk_bytes` in bulk tables.
    pub(crate) fn deferred_pack_bytes(&self, bulk_bytes: u64) -> u64 {
        self.table_bytes(bulk_bytes).max(DEFERRED_PACK_BYTES)
    }

    /// Returns the payload that may await deferred packs. Its logged tables must fit in the share of lone seals.
    pub(crate) fn deferred_limit(&self, bulk_bytes: u64) -> u64 {
        let share = (self.budget / LONE_SHARE).saturating_mul(LOGGED_TABLE_BYTES);
        share.min(MAX_DEFERRED_PACKS * self.deferred_pack_bytes(bulk_bytes))
    }

    /// Returns the payload that a chunk needs for each table after its first, in a store with `tables` bulk tables.
    /// Large chunks are not merged, so reads and pauses of their writers must not create many small tables.
    pub(crate) fn further_table_bytes(&self, tables: u64) -> u64 {
        self.fixed_threshold.unwrap_or(if tables >= self.budget { CROWDED_THRESHOLD_BYTES } else { THRESHOLD_BYTES })
    }

    /// Returns the size from which a table of several stripes ends, in a store with `bulk_bytes` in bulk tables.
    pub(crate) fn table_bytes(&self, bulk_bytes: u64) -> u64 {
        (bulk_bytes / self.budget.max(1) * GROWTH).min(MAX_TABLE_BYTES)
    }

    /// Returns the size of a merged pack. It holds at least two tables that are below any threshold.
    pub(crate) fn pack_bytes(&self, bulk_bytes: u64) -> u64 {
        self.table_bytes(bulk_bytes).max(2 * CROWDED_THRESHOLD_BYTES)
    }
}

#[cfg(test)]
mod tests {
    use super::TableSizes;
    use crate::store::MemoryShares;

    #[test]
    fn lone_seals_stop_adding_to_many_logged_tables() {
        let sizes = TableSizes::new(None, MemoryShares::of(256 << 20).tables);
        assert_eq!([31, 32].map(|gib| sizes.lone_threshold(gib << 30)), [512 << 10, 256 << 10]);
    }
}
