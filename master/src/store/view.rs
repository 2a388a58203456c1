use bytes::Bytes;

use super::Versioned;

/// Error accessing the state. Retrying immediately does not help.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    /// RocksDB reported an error.
    #[error("cannot read the store: {why}")]
    Database {
        /// The database's error message.
        why: String,
    },
    /// A write failed because the disk is full.
    #[error("cannot write the store: {why}")]
    DiskFull {
        /// The database's error message.
        why: String,
    },
    /// The stored data is corrupt.
    #[error("the store is damaged: {what}")]
    Damaged {
        /// Description of the damage.
        what: String,
    },
    /// The scan was aborted because the store is shutting down.
    #[error("this master is stopping")]
    Stopping,
}

/// A consistent snapshot of the applied state. It pins old data, so hold it for only one request.
pub trait View: Send + Sync {
    /// Returns the log index of the last command that the view includes.
    fn applied_index(&self) -> u64;

    /// Returns the value and version of a key.
    fn get(&self, key: &[u8]) -> Result<Option<Versioned>, ReadError>;

    /// Returns up to `limit` entries with keys in `start..end`, in key order. The entries may share one buffer.
    fn scan(&self, start: &[u8], end: &[u8], limit: usize) -> Result<Vec<(Bytes, Versioned)>, ReadError>;
}
