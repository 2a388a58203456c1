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
