//! The files of the disk cache. Every function here may block on the disk.

use std::fs::{self, DirBuilder, File, Metadata, OpenOptions, Permissions, TryLockError};
use std::io::{self, IoSliceMut};
use std::os::fd::AsRawFd;
use std::os::unix::fs::{DirBuilderExt, FileExt, MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

use bytes::Bytes;
use nix::libc::{O_DIRECTORY, O_NOATIME, O_NOFOLLOW, O_NONBLOCK};
use nix::sys::stat::futimens;
use nix::sys::statfs::{FUSE_SUPER_MAGIC, statfs};
use nix::sys::statvfs::fstatvfs;
use nix::sys::time::TimeSpec;
use nix::sys::uio::preadv;
use nix::unistd::Uid;

use super::cell_address::{CHECKSUM_BYTES, CellAddress, FileId};
use super::metrics::METRICS;

const DIRECTORY_MODE: u32 = 0o700;
const FILE_MODE: u32 = 0o600;

/// The cache's private subdirectory. Files are opened through its descriptor, so another user cannot substitute them by
/// renaming it.
#[derive(Debug)]
pub(super) struct Directory {
    handle: File,
}

impl Directory {
    /// Opens or creates this user's subdirectory of `parent`. Fails with `Unsupported` on a FUSE file system, which may
    /// be the mount that the cache serves.
    pub(super) fn open(parent: &Path) -> io::Result<Self> {
        let user = Uid::effective().as_raw();
        let path = std::path::absolute(parent)?.join(format!("cairn-cache-{user}"));
        let file_system = path.ancestors().find_map(|ancestor| statfs(ancestor).ok());
        if file_system.is_some_and(|found| found.filesystem_type() == FUSE_SUPER_MAGIC) {
            return Err(io::Error::new(io::ErrorKind::Unsupported, "it is on a FUSE mount instead of a local disk"));
        }
        DirBuilder::new().recursive(true).mode(DIRECTORY_MODE).create(&path)?;
        let handle = File::options().read(true).custom_flags(O_DIRECTORY | O_NOFOLLOW).open(&path)?;
        let is_private = |metadata: Metadata| metadata.mode() & 0o777 == DIRECTORY_MODE;
        if handle.metadata()?.uid() != user {
            return Err(io::Error::other(format!("{} belongs to another user", path.display())));
        }
        if !is_private(handle.metadata()?) {
            handle.set_permissions(Permissions::from_mode(DIRECTORY_MODE))?;
            if !is_private(handle.metadata()?) {
                return Err(io::Error::other("its file system cannot hide files from other users"));
            }
        }
        Ok(Self { handle })
    }

    /// Acquires the right to add and evict files. Reading needs no lock.
    pub(super) fn lock(&self) -> io::Result<()> {
        self.handle.try_lock().map_err(|error| match error {
            TryLockError::WouldBlock => io::Error::other("another mount or gateway writes to it"),
            TryLockError::Error(error) => error,
        })
    }

    /// Visits each cache file, and skips all other entries.
    pub(super) fn scan(&self, mut visit: impl FnMut(FileId, &Metadata)) -> io::Result<()> {
        for entry in fs::read_dir(self.root())? {
            let entry = entry?;
            let id = entry.file_name().to_str().and_then(|name| FileId::from_str_radix(name, 16).ok());
            let Some(id) = id.filter(|id| entry.path() == self.path(*id)) else { continue };
            match entry.metadata() {
                Ok(metadata) if metadata.is_file() => visit(id, &metadata),
                Ok(_) => {}
                Err(_) => METRICS.errors.inc(),
            }
        }
        Ok(())
    }

    /// Reads one or more adjacent cells. Returns `None` for each that is absent or damaged.
    pub(super) fn read(&self, cells: &[CellAddress]) -> io::Result<Vec<Option<Bytes>>> {
        let file = self.open_file(cells[0].file, File::options().read(true))?;
        let mut records: Vec<(Vec<u8>, [u8; CHECKSUM_BYTES])> =
            cells.iter().map(|cell| (vec![0; cell.length], [0; CHECKSUM_BYTES])).collect();
        let mut buffers = Vec::with_capacity(2 * cells.len());
        for (payload, checksum) in &mut records {
            buffers.extend([IoSliceMut::new(payload), IoSliceMut::new(checksum)]);
        }
        // A hole or a short read leaves a checksum of zeros.
        preadv(&file, &mut buffers, cells[0].offset.cast_signed())?;
        let payloads = cells.iter().zip(records).map(|(cell, (payload, checksum))| {
            if checksum == [0; CHECKSUM_BYTES] {
                None
            } else if checksum == cell.checksum(&payload) {
                Some(Bytes::from(payload))
            } else {
                METRICS.damaged_cells.inc();
                None
            }
        });
        Ok(payloads.collect())
    }

    /// Writes a cell without a sync, and returns the new metadata of its file.
    pub(super) fn write(&self, cell: &CellAddress, mut payload: Vec<u8>) -> io::Result<Metadata> {
        let file = self.open_file(cell.file, File::options().write(true).create(true).truncate(false))?;
        let checksum = cell.checksum(&payload);
        payload.extend_from_slice(&checksum);
        file.write_all_at(&payload, cell.offset)?;
        file.metadata()
    }

    /// Updates the modification time of a file, which orders evictions after a restart.
    pub(super) fn touch(&self, id: FileId) -> io::Result<()> {
        let file = self.open_file(id, File::options().read(true));
        ignore_missing(file.and_then(|file| Ok(futimens(&file, &TimeSpec::UTIME_NOW, &TimeSpec::UTIME_NOW)?)))
    }

    pub(super) fn remove(&self, id: FileId) -> io::Result<()> {
        ignore_missing(fs::remove_file(self.path(id)))
    }

    /// Returns the available and the total bytes of the file system.
    pub(super) fn space(&self) -> io::Result<(u64, u64)> {
        let space = fstatvfs(&self.handle)?;
        let bytes = |blocks: u64| blocks.saturating_mul(space.fragment_size());
        Ok((bytes(space.blocks_available()), bytes(space.blocks())))
    }

    fn open_file(&self, id: FileId, options: &mut OpenOptions) -> io::Result<File> {
        options.mode(FILE_MODE).custom_flags(O_NOFOLLOW | O_NONBLOCK | O_NOATIME).open(self.path(id))
    }

    fn root(&self) -> PathBuf {
        format!("/proc/self/fd/{}", self.handle.as_raw_fd()).into()
    }

    fn path(&self, id: FileId) -> PathBuf {
        self.root().join(format!("{id:032x}"))
    }
}

fn ignore_missing(result: io::Result<()>) -> io::Result<()> {
    result.or_else(|error| if error.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(error) })
}
