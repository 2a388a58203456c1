//! The free space that writers may not use, and the limits of the background work that must fit in it.

use std::path::Path;

use cairn_disk::Inodes;
use nix::sys::statvfs::statvfs;

use crate::store::error::StoreError;

/// The reserve is 1/`RESERVE_DIVISOR` of the disk, capped at `MAX_RESERVE_BYTES`.
const RESERVE_DIVISOR: u64 = 20;
const MAX_RESERVE_BYTES: u64 = 1 << 30;
/// Number of inodes that new segments may not use. A master reserves fewer, so a node on its disk stops first.
pub(crate) const RESERVE_INODES: u64 = 256;
/// Size of a table of logged cells or records, if the reserve allows it.
pub(crate) const LOGGED_TABLE_BYTES: u64 = 16 << 20;
/// Number of tables that fit in the reserve. RocksDB does not limit a compaction of level 0, which has 20 tables when
/// writers are slowed down. The next level adds `BASE_LEVEL_TABLES`, and the log and its flushes need the rest.
const RESERVE_TABLES: u64 = 32;
const BASE_LEVEL_TABLES: u64 = 4;
const LOG_TABLES: u64 = 3;

/// The free space reserve of a device.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Reserve {
    pub(crate) bytes: u64,
}

impl Reserve {
    pub(crate) fn of(device_bytes: u64, headroom_bytes: u64) -> Self {
        Self { bytes: (device_bytes / RESERVE_DIVISOR).min(MAX_RESERVE_BYTES).max(headroom_bytes) }
    }

    /// Returns the size of a table that is compacted. No write buffer may be larger.
    pub(crate) fn table_bytes(self) -> u64 {
        (self.bytes / RESERVE_TABLES).min(LOGGED_TABLE_BYTES)
    }

    /// Returns the size of the level into which level 0 of the logged cells is compacted.
    pub(crate) fn base_level_bytes(self) -> u64 {
        BASE_LEVEL_TABLES * self.table_bytes()
    }

    /// Returns the size of the write-ahead log at which write buffers are flushed, so that log files can be deleted.
    pub(crate) fn log_bytes(self) -> u64 {
        LOG_TABLES * self.table_bytes()
    }

    /// Returns the input limit for compactions of the other levels. RocksDB may extend an input to twice the limit.
    pub(crate) fn compaction_bytes(self) -> u64 {
        self.bytes / 4
    }

    /// Returns the space for cells that retired generations still hold after they were moved or deleted.
    pub(crate) fn evacuation_bytes(self) -> u64 {
        self.bytes / 2
    }

    /// Returns the free space that a repair must leave for the log and its flushes.
    pub(crate) fn repair_floor_bytes(self) -> u64 {
        2 * self.log_bytes()
    }
}

/// Returns the free bytes, the total bytes and the inodes of the file system that holds `dir`.
#[allow(clippy::useless_conversion, reason = "the field widths differ between platforms")]
pub(crate) fn device_space(dir: &Path) -> Result<(u64, u64, Inodes), StoreError> {
    let stat = statvfs(dir).map_err(|error| StoreError::ReadFailed { why: format!("{}: {error}", dir.display()) })?;
    let unit = u64::from(stat.fragment_size());
    Ok((u64::from(stat.blocks_available()) * unit, u64::from(stat.blocks()) * unit, Inodes::of(&stat)))
}
