//! Unpacks and verifies a backup file. `backup`, `verify` and `restore` share this code, so all accept the same files.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::store::{BackupFileError, BackupReader};
use cairn_proto::wire::snapshot_piece::Piece;
use tokio_util::sync::CancellationToken;

use super::raft::{ReceiveError, SnapshotFiles, SnapshotReceiver, StateMachine};
use super::state::state_database::StateDatabase;
use super::state::state_store::StateStore;
use super::{ReadError, StateError, View};

/// Error unpacking or verifying a backup.
#[derive(Debug, thiserror::Error)]
pub enum UnpackError {
    /// The file cannot be read.
    #[error("cannot read the backup: {0}")]
    Read(io::Error),
    /// The file, or the state in it, is corrupt.
    #[error("the backup is damaged: {why}")]
    Damaged {
        /// Description of the damage.
        why: String,
    },
    /// The backup could not be written to the scratch directory. It may still be valid.
    #[error("cannot unpack the backup in {}: {why}", dir.display())]
    Scratch {
        /// The scratch directory.
        dir: PathBuf,
        /// The cause.
        why: String,
    },
    /// The caller cancelled the work.
    #[error("verification of the backup was cancelled")]
    Cancelled,
}

impl UnpackError {
    fn damaged(why: &impl ToString) -> Self {
        Self::Damaged { why: why.to_string() }
    }

    fn scratch(dir: &Path, why: &impl ToString) -> Self {
        Self::Scratch { dir: dir.to_owned(), why: why.to_string() }
    }

    fn from_read_error(error: ReadError, dir: &Path) -> Self {
        match error {
            ReadError::Damaged { what: why } | ReadError::Database { why } => Self::Damaged { why },
            ReadError::DiskFull { why } => Self::scratch(dir, &why),
            ReadError::Stopping => Self::Cancelled,
        }
    }

    fn from_receive_error(error: ReceiveError, dir: &Path) -> Self {
        match error {
            ReceiveError::Invalid(why) => Self::Damaged { why },
            ReceiveError::Contents(error) => Self::from_read_error(error, dir),
            ReceiveError::NoRoom { needed_bytes, free_bytes } => {
                Self::scratch(dir, &format!("it needs {needed_bytes} bytes and {free_bytes} are free; add space"))
            }
            ReceiveError::Disk(error) if error.kind() == io::ErrorKind::AlreadyExists => {
                Self::damaged(&"it lists a file twice")
            }
            ReceiveError::Disk(error) => Self::scratch(dir, &error),
        }
    }
}

impl From<BackupFileError> for UnpackError {
    fn from(error: BackupFileError) -> Self {
        match error {
            BackupFileError::File(error) => Self::Read(error),
            BackupFileError::Damaged { why } => Self::Damaged { why },
            BackupFileError::Foreign | BackupFileError::UnknownFormat(_) => Self::damaged(&error),
        }
    }
}

/// The verified state of a backup, in a directory that is removed on drop.
pub(crate) struct UnpackedBackup<T> {
    pub(super) snapshot: SnapshotFiles,
    /// Number of file keys.
    pub(crate) files: u64,
    /// The result of the caller's inspection.
    pub(crate) inspected: T,
}

/// Unpacks `backup` into a new private directory below `scratch`, reads every record, opens the state as a starting
/// master does, and passes it to `inspect`. Blocks the thread. Leaves nothing behind if it fails.
pub(crate) fn unpack_backup<T>(
    mut backup: BackupReader,
    scratch: &Path,
    cancel: &CancellationToken,
    inspect: impl FnOnce(&dyn View) -> Result<T, ReadError>,
) -> Result<UnpackedBackup<T>, UnpackError> {
    let from_receive_error = |error| UnpackError::from_receive_error(error, scratch);
    let header = match backup.next_piece()?.map(|piece| piece.piece) {
        Some(Some(Piece::Header(header))) => header,
        Some(_) => return Err(UnpackError::damaged(&"its list of files is missing")),
        None => return Err(UnpackError::damaged(&"it is truncated")),
    };
    let mut receiver = SnapshotReceiver::begin(scratch, header.files).map_err(from_receive_error)?;
    while let Some(piece) = backup.next_piece()? {
        if cancel.is_cancelled() {
            return Err(UnpackError::Cancelled);
        }
        receiver.take(piece).map_err(from_receive_error)?;
    }
    let (snapshot, verified) = receiver.finish_verified(cancel).map_err(from_receive_error)?;
    // File names have no checksum, and RocksDB opens an older state if its write-ahead log has a wrong name.
    if header.meta.as_ref() != Some(&verified.position) {
        return Err(UnpackError::damaged(&"its header and its state have different log positions"));
    }
    let inspected = open_and_inspect(snapshot.dir(), inspect).map_err(|error| match error {
        StateError::Database(error) => UnpackError::from_read_error(error, scratch),
        other => UnpackError::scratch(scratch, &other),
    })?;
    Ok(UnpackedBackup { snapshot, files: verified.files, inspected })
}

fn open_and_inspect<T>(dir: &Path, inspect: impl FnOnce(&dyn View) -> Result<T, ReadError>) -> Result<T, StateError> {
    let state = Arc::new(StateStore::of(StateDatabase::open(dir, false)?, dir)?);
    StateMachine::new(Arc::clone(&state), dir.to_owned())?;
    Ok(inspect(state.view()?.as_ref())?)
}
