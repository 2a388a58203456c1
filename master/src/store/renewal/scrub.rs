//! Verification of an open database. It reads a checkpoint, because the block cache would hide damage.

use std::fs;
use std::path::Path;
use std::time::Duration;

use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use crate::store::disk::database::{Database, open_checkpoint};
use crate::store::state::state_database::database_error;
use crate::store::{ReadError, SnapshotFiles};

/// Average rate of the scrubs. It is low because each one also copies the write-ahead log.
const BYTES_PER_SECOND: u64 = 32 << 10;
const MIN_PAUSE: Duration = Duration::from_secs(30);
const MAX_PAUSE: Duration = Duration::from_hours(24);

/// Reads every block of `database` through a checkpoint in `scratch`, and returns its size. Blocks the thread.
pub(super) fn scrub(database: &Database, scratch: &Path, cancel: &CancellationToken) -> Result<u64, ReadError> {
    let files = checkpoint(database, scratch)?;
    files.verify(cancel)?;
    let size = fs::read_dir(files.dir()).and_then(|files| files.map(|file| Ok(file?.metadata()?.len())).sum());
    size.map_err(|error| ReadError::Database { why: error.to_string() })
}

/// Fails if damage would prevent `database` from being opened again. Blocks the thread.
pub(super) fn check_reopens(database: &Database, scratch: &Path) -> Result<(), ReadError> {
    let files = checkpoint(database, scratch)?;
    open_checkpoint(files.dir()).map(drop).map_err(database_error)
}

/// Returns the pause after a scrub that read `bytes`.
pub(super) fn pause_after(bytes: u64) -> Duration {
    Duration::from_secs(bytes / BYTES_PER_SECOND).clamp(MIN_PAUSE, MAX_PAUSE)
}

fn checkpoint(database: &Database, scratch: &Path) -> Result<SnapshotFiles, ReadError> {
    let dir = scratch.join(format!("scrub-{}", Uuid::now_v7()));
    database.link_files(&dir).map_err(database_error)?;
    Ok(SnapshotFiles::from_checkpoint(dir))
}
