use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use cairn_proto::storage::sync_dir;
use cairn_proto::wire;
use tokio_util::sync::CancellationToken;

use crate::store::ReadError;
use crate::store::state::verification::{VerifiedState, verify_checkpoint};

/// Files of one snapshot.
pub(super) const FILES_LIMIT: usize = 4096;
/// Bytes of a file in one message.
pub(super) const PIECE_BYTES: usize = 1 << 20;

/// A checkpoint of the state on disk, removed when nobody holds it any more. Its files never change.
#[derive(Debug)]
pub(crate) struct SnapshotFiles {
    dir: PathBuf,
    /// Read when it is first sent: most snapshots never are, and only let the log be purged.
    files: OnceLock<Vec<wire::SnapshotFile>>,
    /// The result of [`Self::verify`], so that a damaged snapshot is not read again for each attempt to send it.
    verdict: OnceLock<Result<VerifiedState, ReadError>>,
    /// Held by every transfer of it that moves on.
    transfers: Arc<()>,
}

/// Held while a snapshot is on its way.
pub(super) struct Transfer {
    _held: Arc<()>,
}

impl SnapshotFiles {
    /// Takes over a complete checkpoint.
    pub(crate) fn taken(dir: PathBuf) -> Self {
        Self { dir, files: OnceLock::new(), verdict: OnceLock::new(), transfers: Arc::default() }
    }

    /// Takes over files that were checked as they were received.
    pub(super) fn received(dir: PathBuf, files: Vec<wire::SnapshotFile>) -> Self {
        Self { dir, files: OnceLock::from(files), verdict: OnceLock::new(), transfers: Arc::default() }
    }

    /// Verifies the contents as [`verify_checkpoint`] does. Success and damage are cached; other failures are not.
    pub(crate) fn verify(&self, cancel: &CancellationToken) -> Result<VerifiedState, ReadError> {
        if let Some(verdict) = self.verdict.get() {
            return verdict.clone();
        }
        match verify_checkpoint(&self.dir, cancel) {
            verdict @ (Ok(_) | Err(ReadError::Damaged { .. })) => self.verdict.get_or_init(|| verdict).clone(),
            Err(error) => Err(error),
        }
    }

    /// Returns true if [`Self::verify`] has found damage.
    pub(super) fn is_known_damaged(&self) -> bool {
        matches!(self.verdict.get(), Some(Err(_)))
    }

    /// Returns the size of all files, or 0 before the first call of [`Self::files`].
    pub(super) fn measured_bytes(&self) -> u64 {
        self.files.get().into_iter().flatten().map(|file| file.size_bytes).sum()
    }

    /// What there is to send. The first call reads every file for its size and checksum: not for a thread that serves.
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
        let unfit = |name: OsString| io::Error::other(format!("file {}", name.display()));
        let names = fs::read_dir(&self.dir)?.map(|entry| entry?.file_name().into_string().map_err(unfit));
        let mut names = names.collect::<io::Result<Vec<_>>>()?;
        names.sort_unstable();
        Ok(names)
    }

    /// Has it count as being sent for as long as the answer is held.
    pub(super) fn send(&self) -> Transfer {
        Transfer { _held: Arc::clone(&self.transfers) }
    }

    /// Whether another master is getting it now.
    pub(super) fn is_being_sent(&self) -> bool {
        Arc::strong_count(&self.transfers) > 1
    }

    pub(crate) fn dir(&self) -> &Path {
        &self.dir
    }

    /// Its name in the messages of both sides.
    pub(super) fn id(&self) -> String {
        self.dir.file_name().unwrap_or_default().to_string_lossy().into_owned()
    }

    /// Makes a copy that a database may be opened on; every file is on stable storage when this returns. Tables are
    /// linked, because no database changes them; the rest is copied.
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
            tracing::warn!(%error, dir = %self.dir.display(), "a snapshot is left until the next start");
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
