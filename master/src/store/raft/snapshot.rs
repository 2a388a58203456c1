use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use cairn_disk::sync_dir;
use cairn_proto::wire;
use tokio_util::sync::CancellationToken;

use crate::store::ReadError;
use crate::store::state::verification::{VerifiedState, verify_checkpoint};

pub(super) type RaftSnapshot = openraft::type_config::alias::SnapshotOf<super::Types, Arc<SnapshotFiles>>;

/// Maximum file data in one message.
pub(super) const PIECE_BYTES: usize = 1 << 20;

/// An immutable on-disk checkpoint of the state, deleted on drop.
#[derive(Debug)]
pub(crate) struct SnapshotFiles {
    dir: PathBuf,
    /// File sizes and checksums, computed on the first send. Most snapshots are never sent and only allow log
    /// compaction.
    files: OnceLock<Vec<wire::SnapshotFile>>,
    /// The result of [`Self::verify`], so that a damaged snapshot is not read again for each attempt to send it.
    verify_result: OnceLock<Result<VerifiedState, ReadError>>,
    /// Reference count of the active transfers.
    transfers: Arc<()>,
}

/// A guard that marks a snapshot as being sent.
pub(super) struct TransferGuard {
    _held: Arc<()>,
}

impl SnapshotFiles {
    /// Takes ownership of a complete checkpoint directory.
    pub(crate) fn from_checkpoint(dir: PathBuf) -> Self {
        Self { dir, files: OnceLock::new(), verify_result: OnceLock::new(), transfers: Arc::default() }
    }

    /// Takes ownership of received files whose checksums are already verified.
    pub(super) fn received(dir: PathBuf, files: Vec<wire::SnapshotFile>) -> Self {
        Self { dir, files: OnceLock::from(files), verify_result: OnceLock::new(), transfers: Arc::default() }
    }

    /// Verifies the contents as [`verify_checkpoint`] does. Success and damage are cached; other failures are not.
    pub(crate) fn verify(&self, cancel: &CancellationToken) -> Result<VerifiedState, ReadError> {
        if let Some(verify_result) = self.verify_result.get() {
            return verify_result.clone();
        }
        match verify_checkpoint(&self.dir, cancel) {
            verify_result @ (Ok(_) | Err(ReadError::Damaged { .. })) => {
                self.verify_result.get_or_init(|| verify_result).clone()
            }
            Err(error) => Err(error),
        }
    }

    /// Returns true if [`Self::verify`] has found damage.
    pub(super) fn is_known_damaged(&self) -> bool {
        matches!(self.verify_result.get(), Some(Err(_)))
    }

    /// Returns the size of all files, or 0 before the first call of [`Self::files`].
    pub(super) fn total_bytes(&self) -> u64 {
        self.files.get().into_iter().flatten().map(|file| file.size_bytes).sum()
    }

    /// Returns each file's name, size and checksum. The first call reads all files, so it must run on a blocking
    /// thread.
    pub(crate) fn files(&self) -> io::Result<&[wire::SnapshotFile]> {
        if let Some(files) = self.files.get() {
            return Ok(files);
        }
        let measured = self.names()?.into_iter().map(|name| {
            let (size_bytes, crc32c) = checksum(&self.dir.join(&name))?;
            Ok(wire::SnapshotFile { name, size_bytes, crc32c })
        });
        let measured = measured.collect::<io::Result<_>>()?;
        Ok(self.files.get_or_init(|| measured))
    }

    fn names(&self) -> io::Result<Vec<String>> {
        let unfit =
            |name: OsString| io::Error::other(format!("snapshot file name {} is not valid UTF-8", name.display()));
        let names = fs::read_dir(&self.dir)?.map(|entry| entry?.file_name().into_string().map_err(unfit));
        let mut names = names.collect::<io::Result<Vec<_>>>()?;
        names.sort_unstable();
        Ok(names)
    }

    /// Marks the snapshot as being sent until the returned guard is dropped.
    pub(super) fn send(&self) -> TransferGuard {
        TransferGuard { _held: Arc::clone(&self.transfers) }
    }

    /// Returns true while another master receives the snapshot, or the entries after it.
    pub(super) fn is_being_sent(&self) -> bool {
        Arc::strong_count(&self.transfers) > 1
    }

    pub(crate) fn dir(&self) -> &Path {
        &self.dir
    }

    /// Returns the snapshot's id, which sender and receiver use in log messages.
    pub(super) fn id(&self) -> String {
        self.dir.file_name().unwrap_or_default().to_string_lossy().into_owned()
    }

    /// Makes a durable copy in `target` that can be opened for writing. Table files are immutable, so they are
    /// hard-linked.
    pub(crate) fn copy_to(&self, target: &Path) -> io::Result<()> {
        for name in self.names()? {
            let (from, to) = (self.dir.join(&name), target.join(&name));
            let linked = is_table(&name) && fs::hard_link(&from, &to).is_ok();
            if !linked {
                fs::copy(&from, &to)?;
            }
            File::open(&to)?.sync_all()?;
        }
        sync_dir(target)
    }
}

impl Drop for SnapshotFiles {
    fn drop(&mut self) {
        if let Err(error) = fs::remove_dir_all(&self.dir) {
            tracing::warn!(
                %error,
                dir = %self.dir.display(),
                "cannot delete a snapshot; it will be deleted at the next start"
            );
        }
    }
}

fn is_table(name: &str) -> bool {
    Path::new(name).extension().is_some_and(|extension| extension == "sst")
}

fn checksum(path: &Path) -> io::Result<(u64, u32)> {
    let mut file = File::open(path)?;
    let mut buffer = vec![0; PIECE_BYTES];
    let (mut size_bytes, mut crc) = (0, 0);
    loop {
        let read = file.read(&mut buffer)?;
        if read == 0 {
            return Ok((size_bytes, crc));
        }
        size_bytes += read as u64;
        crc = crc32c::crc32c_append(crc, &buffer[..read]);
    }
}
