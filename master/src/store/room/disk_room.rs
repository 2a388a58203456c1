use std::io;
use std::path::Path;

use cairn_proto::wire::DiskRoom;

use crate::store::disk::durable_files::disk_bytes;

/// Share of the disk that stays free, one part in this many; so much do storage nodes leave, too.
const FLOOR_PART: u64 = 20;
/// What goes on below the floor takes this at once: both databases write a memtable out, each with a log behind it.
const FLOOR_LEAST_BYTES: u64 = 64 << 20;
/// And this where the state is large: its upper levels are merged. That does not grow with the disk. Nodes leave twice as
/// much of a large disk, so that on a shared one they are full first.
const FLOOR_MOST_BYTES: u64 = 512 << 20;
/// Of a small disk, one part in this many at most.
const FLOOR_LARGEST_PART: u64 = 4;
/// Of the floor, and at most so much of it: with less free, a write may have to wait for room.
const EXHAUSTED_PART: u64 = 16;
const EXHAUSTED_LIMIT_BYTES: u64 = 4 << 20;
/// People are warned from so many times the floor on.
const WARNING_FACTOR: u64 = 2;

/// Room on the disk that `dir` is on.
pub(super) fn measure(dir: &Path, min_free_bytes: Option<u64>) -> io::Result<DiskRoom> {
    let (free_bytes, all_bytes) = disk_bytes(dir)?;
    let floor_bytes = min_free_bytes.unwrap_or_else(|| default_floor(all_bytes));
    Ok(DiskRoom {
        dir: dir.display().to_string(),
        free_bytes,
        floor_bytes,
        warning_bytes: floor_bytes.saturating_mul(WARNING_FACTOR),
    })
}

/// Whether there is hardly any room.
pub(super) fn is_exhausted(room: &DiskRoom) -> bool {
    room.free_bytes < (room.floor_bytes / EXHAUSTED_PART).min(EXHAUSTED_LIMIT_BYTES)
}

fn default_floor(disk_bytes: u64) -> u64 {
    (disk_bytes / FLOOR_PART).clamp(FLOOR_LEAST_BYTES, FLOOR_MOST_BYTES).min(disk_bytes / FLOOR_LARGEST_PART)
}

#[cfg(test)]
mod tests {
    use super::{default_floor, measure};

    #[test]
    fn the_floor_fits_the_disk() {
        let mib = |mib: u64| mib << 20;
        for (disk, floor) in [(0, 0), (160, 40), (1024, 64), (4000, 200), (1 << 20, 512)] {
            assert_eq!(default_floor(mib(disk)), mib(floor), "of {disk} MiB");
        }
    }

    #[test]
    fn a_configured_floor_counts_before_the_default() {
        let dir = tempfile::tempdir().unwrap();
        let room = measure(dir.path(), Some(7)).unwrap();
        assert_eq!((room.floor_bytes, room.warning_bytes), (7, 14));
        assert!(measure(dir.path(), None).unwrap().floor_bytes > 7);
    }
}
