use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

use cairn_proto::wire::DiskRoom;
use nix::fcntl::{FallocateFlags, fallocate};

use crate::store::disk::durable_files::remove_if_present;

const FILE: &str = "reserve";
/// Temporary space needed at startup: log and state each flush a 16 MiB memtable, and the journal starts a new segment.
const START_BYTES: u64 = 48 << 20;

/// A placeholder file that reserves space on a nearly full disk, so that a killed master can restart. It need not be
/// durable, because losing the file frees its space.
#[derive(Debug)]
pub(super) struct StartReserve {
    path: PathBuf,
    held: bool,
}

#[derive(Debug, PartialEq, Eq)]
enum ReserveChange {
    Allocate(u64),
    Release,
}

/// Deletes the reserve file, so that startup can use its space.
pub(crate) fn release_start_reserve(dir: &Path) -> io::Result<()> {
    remove_if_present(&dir.join(FILE))
}

impl StartReserve {
    /// Creates a reserve that holds no space yet.
    pub(super) fn new(dir: &Path) -> Self {
        Self { path: dir.join(FILE), held: false }
    }

    /// Allocates or releases the reserve according to the free space. Returns true if it did either.
    pub(super) fn update(&mut self, room: &DiskRoom) -> io::Result<bool> {
        match reserve_change(self.held, room) {
            None => return Ok(false),
            Some(ReserveChange::Allocate(bytes)) => allocate(&self.path, bytes)?,
            Some(ReserveChange::Release) => remove_if_present(&self.path)?,
        }
        self.held = !self.held;
        Ok(true)
    }
}

/// Decides whether to allocate or release the reserve. It is allocated just before the warning threshold, while space
/// is still available, and only if half of the floor stays free.
fn reserve_change(held: bool, room: &DiskRoom) -> Option<ReserveChange> {
    let bytes = START_BYTES.min(room.floor_bytes);
    let comes_near = room.free_bytes < room.warning_bytes.saturating_add(bytes);
    let fits = room.free_bytes >= bytes.saturating_add(room.floor_bytes / 2);
    if held {
        (room.free_bytes >= room.warning_bytes).then_some(ReserveChange::Release)
    } else {
        (comes_near && fits).then_some(ReserveChange::Allocate(bytes))
    }
}

fn allocate(path: &Path, bytes: u64) -> io::Result<()> {
    let length = i64::try_from(bytes).map_err(io::Error::other)?;
    let taken = fallocate(File::create(path)?, FallocateFlags::empty(), 0, length);
    taken.map_err(|error| remove_if_present(path).err().unwrap_or_else(|| error.into()))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use cairn_proto::wire::DiskRoom;

    use super::{ReserveChange, START_BYTES, StartReserve, release_start_reserve, reserve_change};

    fn room(free_mib: u64) -> DiskRoom {
        DiskRoom { free_bytes: free_mib << 20, floor_bytes: 64 << 20, warning_bytes: 128 << 20, ..DiskRoom::default() }
    }

    #[test]
    fn reserve_is_held_only_while_disk_is_nearly_full() {
        assert_eq!(reserve_change(false, &room(128 + 48)), None);
        assert_eq!(reserve_change(false, &room(127 + 48)), Some(ReserveChange::Allocate(START_BYTES)));
        assert_eq!(reserve_change(false, &room(80)), Some(ReserveChange::Allocate(START_BYTES)));
        assert_eq!(reserve_change(false, &room(79)), None);
        assert_eq!(reserve_change(true, &room(127)), None);
        assert_eq!(reserve_change(true, &room(128)), Some(ReserveChange::Release));
    }

    #[test]
    fn reserve_allocates_blocks_until_released() {
        use std::os::unix::fs::MetadataExt;

        let dir = tempfile::tempdir().unwrap();
        let mut reserve = StartReserve::new(dir.path());
        assert!(reserve.update(&room(100)).unwrap());
        assert!(!reserve.update(&room(100)).unwrap());
        let file = fs::metadata(dir.path().join("reserve")).unwrap();
        assert!(file.blocks() * 512 >= START_BYTES);
        release_start_reserve(dir.path()).unwrap();
        release_start_reserve(dir.path()).unwrap();
        assert!(!dir.path().join("reserve").exists());
    }
}
