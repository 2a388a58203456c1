//! The *table threshold*: a chunk may have one table for each threshold's worth of its payload. Smaller chunks are
//! logged, so the threshold bounds the number of tables on a full device.

use std::sync::atomic::{AtomicBool, Ordering};

/// Maximum number of bulk tables on a full device.
const MAX_TABLES: u64 = 1_000_000;
/// The lowest threshold. For a smaller chunk, the syncs of an ingestion cost more than a second write.
const MIN_THRESHOLD_BYTES: u64 = 256 << 10;
/// The lowest threshold of a store whose tables exceed their share of the memory.
const CROWDED_THRESHOLD_BYTES: u64 = 8 << 20;

/// The table threshold of one store.
pub(crate) struct TableThreshold {
    bytes: u64,
    /// The number of tables from which the threshold is at least `CROWDED_THRESHOLD_BYTES`.
    crowded_from: u64,
    has_warned: AtomicBool,
}

impl TableThreshold {
    /// Returns the threshold for a device of `capacity_bytes`, on a node that has memory for `tables` of its tables.
    pub(crate) fn for_device(capacity_bytes: u64, tables: u64) -> Self {
        let bytes = capacity_bytes.div_ceil(MAX_TABLES).max(MIN_THRESHOLD_BYTES);
        Self { bytes, crowded_from: tables, has_warned: AtomicBool::new(false) }
    }

    /// Returns a threshold that does not depend on the device or the number of tables.
    pub(crate) fn fixed(bytes: u64) -> Self {
        Self { bytes, crowded_from: u64::MAX, has_warned: AtomicBool::new(false) }
    }

    /// Returns the threshold in payload bytes while the store has `tables` bulk tables.
    pub(crate) fn bytes(&self, tables: u64) -> u64 {
        if tables < self.crowded_from {
            return self.bytes;
        }
        if !self.has_warned.swap(true, Ordering::Relaxed) {
            tracing::warn!(
                tables,
                "the tables of a device have used up their share of `memory`: chunks below 8 MiB are now written \
                 through the log, and each further table needs about 2 KiB beyond the setting; increase `memory`"
            );
        }
        self.bytes.max(CROWDED_THRESHOLD_BYTES)
    }
}

#[cfg(test)]
mod tests {
    use super::{CROWDED_THRESHOLD_BYTES, MAX_TABLES, MIN_THRESHOLD_BYTES, TableThreshold};

    #[test]
    fn full_device_stays_within_table_limit() {
        for capacity in [0, 1 << 30, 270_000_000_001, 16_000_000_000_000, u64::MAX] {
            let threshold = TableThreshold::for_device(capacity, 10).bytes(0);
            assert!(threshold >= MIN_THRESHOLD_BYTES && capacity / threshold <= MAX_TABLES, "{capacity}");
        }
        assert_eq!(TableThreshold::for_device(1 << 30, 10).bytes(0), MIN_THRESHOLD_BYTES);
    }

    #[test]
    fn threshold_rises_when_tables_exceed_their_memory() {
        let small = TableThreshold::for_device(1 << 30, 10);
        assert_eq!((small.bytes(9), small.bytes(10)), (MIN_THRESHOLD_BYTES, CROWDED_THRESHOLD_BYTES));
        let large = TableThreshold::for_device(1 << 50, 10);
        assert_eq!(large.bytes(9), large.bytes(10));
    }
}
