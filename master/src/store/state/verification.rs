//! Detection of damage in a state checkpoint. The transfer checksums cannot detect it, because they are computed from
//! the already damaged files.

use std::path::Path;

use cairn_proto::wire;
use rocksdb::ReadOptions;
use tokio_util::sync::CancellationToken;

use super::state_database::{DATA_PREFIX, database_error, position_of};
use crate::store::disk::database::open_checkpoint;
use crate::store::{ReadError, WATCHED_PREFIX};

/// Read-ahead size for table files.
const READ_AHEAD_BYTES: usize = 2 << 20;

/// The result of reading a whole checkpoint.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct VerifiedState {
    /// The last log entry that the checkpoint contains, and the membership.
    pub(crate) position: wire::SnapshotMeta,
    /// Number of file keys.
    pub(crate) files: u64,
}

/// Reads every record of the checkpoint in `dir`, so that RocksDB checks each block against the checksum that was
/// stored when the block was written. Blocks the thread.
///
/// Fails with [`ReadError::Damaged`] for damage, and with [`ReadError::Stopping`] once `cancel` is cancelled.
pub(crate) fn verify_checkpoint(dir: &Path, cancel: &CancellationToken) -> Result<VerifiedState, ReadError> {
    let db = open_checkpoint(dir).map_err(database_error)?;
    let mut options = ReadOptions::default();
    options.set_verify_checksums(true);
    options.fill_cache(false);
    options.set_readahead_size(READ_AHEAD_BYTES);
    let mut records = db.raw_iterator_opt(options);
    records.seek_to_first();
    let mut files = 0;
    while let Some(key) = records.key() {
        if cancel.is_cancelled() {
            return Err(ReadError::Stopping);
        }
        files += u64::from(matches!(key, [DATA_PREFIX, key @ ..] if key.starts_with(WATCHED_PREFIX)));
        records.next();
    }
    records.status().map_err(database_error)?;
    Ok(VerifiedState { position: position_of(&db)?, files })
}

#[cfg(test)]
pub(crate) mod tests {
    use std::fs;
    use std::path::{Path, PathBuf};

    use bytes::Bytes;
    use cairn_proto::wire;
    use rocksdb::IteratorMode;
    use tokio_util::sync::CancellationToken;

    use super::{open_checkpoint, verify_checkpoint};
    use crate::store::state::state_database::StateDatabase;
    use crate::store::{ReadError, Versioned};

    const FILES: u64 = 40;

    /// Creates a checkpoint below `root` with one table of several blocks. Returns the checkpoint and the table.
    pub(crate) fn checkpoint(root: &Path) -> (PathBuf, PathBuf) {
        let state = StateDatabase::open(&root.join("state"), true).unwrap();
        let value = || std::iter::repeat_with(rand::random::<u8>).take(300).collect::<Bytes>();
        let record = |number| (Bytes::from(format!("key/{number}")), Some(Versioned { version: 1, value: value() }));
        state.write(&(0..FILES).map(record).collect::<Vec<_>>(), &wire::SnapshotMeta::default(), None, None).unwrap();
        let dir = root.join("checkpoint");
        state.checkpoint(&dir).unwrap();
        let mut paths = fs::read_dir(&dir).unwrap().map(|entry| entry.unwrap().path());
        let table = paths.find(|path| path.extension().is_some_and(|extension| extension == "sst")).unwrap();
        (dir, table)
    }

    #[test]
    fn bit_flip_in_table_is_detected_or_harmless() {
        let root = tempfile::tempdir().unwrap();
        let (dir, table) = checkpoint(root.path());
        let records = || open_checkpoint(&dir).unwrap().iterator(IteratorMode::Start).collect::<Vec<_>>();
        let (whole, expected) = (fs::read(&table).unwrap(), records());
        assert_eq!(verify_checkpoint(&dir, &CancellationToken::new()).unwrap().files, FILES);
        let (mut tried, mut found) = (0, 0);
        for at in (0..whole.len()).step_by(97) {
            let mut damaged = whole.clone();
            damaged[at] ^= 1;
            fs::write(&table, damaged).unwrap();
            tried += 1;
            match verify_checkpoint(&dir, &CancellationToken::new()) {
                Ok(_) => assert_eq!(records(), expected, "byte {at}"),
                Err(_) => found += 1,
            }
        }
        assert!(found * 10 > tried * 9, "{found} of {tried}");
    }

    #[test]
    fn verification_can_be_cancelled() {
        let root = tempfile::tempdir().unwrap();
        let cancel = CancellationToken::new();
        cancel.cancel();
        assert_eq!(verify_checkpoint(&checkpoint(root.path()).0, &cancel), Err(ReadError::Stopping));
    }
}
