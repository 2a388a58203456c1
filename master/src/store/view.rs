use bytes::Bytes;

use super::{ReadError, Versioned};

/// A consistent snapshot of the applied state. It pins old data, so hold it for only one request.
pub trait View: Send + Sync {
    /// Returns the log index of the last command that the view includes.
    fn applied_index(&self) -> u64;

    /// Returns the value and version of a key.
    fn get(&self, key: &[u8]) -> Result<Option<Versioned>, ReadError>;

    /// Returns up to `limit` entries with keys in `start..end`, in key order. The entries may share one buffer.
    fn scan(&self, start: &[u8], end: &[u8], limit: usize) -> Result<Vec<(Bytes, Versioned)>, ReadError>;
}
