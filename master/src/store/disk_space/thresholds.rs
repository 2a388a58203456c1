use std::io;
use std::path::Path;

use cairn_proto::wire::DiskRoom;

use crate::store::disk::durable_files::disk_space;

/// Divisor of the disk size for the default free space floor. Storage nodes use the same fraction.
const FLOOR_DIVISOR: u64 = 20;
/// Lower bound of the default floor: enough for both databases to flush a memtable, each with its log.
const MIN_FLOOR_BYTES: u64 = 64 << 20;
/// Upper bound of the default floor: enough to compact the upper levels of a large state, whatever the disk size. Nodes
/// reserve twice as much, so they fill up first on a shared disk.
const MAX_FLOOR_BYTES: u64 = 512 << 20;
/// Divisor that caps the default floor at a quarter of a small disk.
const SMALL_DISK_DIVISOR: u64 = 4;
/// Divisor of the floor for the threshold below which writes may block. `EXHAUSTED_LIMIT_BYTES` caps the threshold.
const EXHAUSTED_DIVISOR: u64 = 16;
const EXHAUSTED_LIMIT_BYTES: u64 = 4 << 20;
/// The warning threshold, as a multiple of the floor.
const WARNING_FACTOR: u64 = 2;
/// Below this many free inodes, the disk counts as full. The rest are for new logs, tables and a snapshot.
const FLOOR_INODES: u64 = 64;

/// Measures the free space of the disk that contains `dir`, and computes its thresholds.
pub(super) fn measure(dir: &Path, min_free_bytes: Option<u64>) -> io::Result<DiskRoom> {
    let (free_bytes, all_bytes, inodes) = disk_space(dir)?;
    let floor_bytes = min_free_bytes.unwrap_or_else(|| default_floor(all_bytes));
    // XFS and ZFS derive their free inodes from the free bytes, so a lack of bytes is the cause if both apply.
    let lacks_inodes = free_bytes >= floor_bytes && inodes.are_below(FLOOR_INODES);
    Ok(DiskRoom {
        dir: dir.display().to_string(),
        free_bytes: if lacks_inodes { 0 } else { free_bytes },
        lacks_inodes,
        floor_bytes,
        warning_bytes: floor_bytes.saturating_mul(WARNING_FACTOR),
    })
}

/// Returns true if so little space is free that writes may block.
pub(super) fn is_exhausted(room: &DiskRoom) -> bool {
    room.free_bytes < (room.floor_bytes / EXHAUSTED_DIVISOR).min(EXHAUSTED_LIMIT_BYTES)
}

fn default_floor(disk_bytes: u64) -> u64 {
    (disk_bytes / FLOOR_DIVISOR).clamp(MIN_FLOOR_BYTES, MAX_FLOOR_BYTES).min(disk_bytes / SMALL_DISK_DIVISOR)
}

#[cfg(test)]
mod tests {
    use super::{default_floor, measure};

    #[test]
    fn default_floor_scales_with_disk_size() {
        let mib = |mib: u64| mib << 20;
        for (disk, floor) in [(0, 0), (160, 40), (1024, 64), (4000, 200), (1 << 20, 512)] {
            assert_eq!(default_floor(mib(disk)), mib(floor), "disk of {disk} MiB");
        }
    }

    #[test]
    fn configured_floor_overrides_default() {
        let dir = tempfile::tempdir().unwrap();
        let room = measure(dir.path(), Some(7)).unwrap();
        assert_eq!((room.floor_bytes, room.warning_bytes), (7, 14));
        assert!(measure(dir.path(), None).unwrap().floor_bytes > 7);
    }
}
