use bytes::{Bytes, BytesMut};

use super::concat::concat;

/// A consistent snapshot of the applied state. It pins old data, so hold it for only one request.
pub trait View: Send + Sync {
    /// Returns the log index of the last command that the view includes.
    fn applied_index(&self) -> u64;

    /// Returns the value and version of a key.
    fn get(&self, key: &[u8]) -> Result<Option<Versioned>, ReadError>;

    /// Returns up to `limit` entries with keys in `start..end`, in key order. The entries may share one buffer.
    fn scan(&self, start: &[u8], end: &[u8], limit: usize) -> Result<Vec<(Bytes, Versioned)>, ReadError>;

    /// Returns a cursor over the entries with keys before `end`.
    fn cursor(&self, end: Bytes) -> Box<dyn Cursor + '_> {
        Box::new(ScanCursor { view: self, next: end.clone(), end })
    }
}

/// Reads the entries of a view one at a time. Unlike a scan it reads nothing ahead, so that a caller who skips a range
/// pays neither for its entries nor for the tombstones of its deleted ones.
pub trait Cursor {
    /// Moves to the first entry at or after `start`, and returns it.
    fn seek(&mut self, start: &[u8]) -> Result<Option<(Bytes, Versioned)>, ReadError>;

    /// Moves to the entry after the one returned last, and returns it.
    fn advance(&mut self) -> Result<Option<(Bytes, Versioned)>, ReadError>;
}

/// A cursor that scans once for each entry.
struct ScanCursor<'a, V: ?Sized> {
    view: &'a V,
    next: Bytes,
    end: Bytes,
}

impl<V: View + ?Sized> Cursor for ScanCursor<'_, V> {
    fn seek(&mut self, start: &[u8]) -> Result<Option<(Bytes, Versioned)>, ReadError> {
        let found = self.view.scan(start, &self.end, 1)?.pop();
        self.next = found.as_ref().map_or_else(|| self.end.clone(), |(key, _)| concat(key, &[0]));
        Ok(found)
    }

    fn advance(&mut self) -> Result<Option<(Bytes, Versioned)>, ReadError> {
        self.seek(&self.next.clone())
    }
}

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

/// Size of the version prefix of a stored value.
const VERSION_BYTES: usize = size_of::<u64>();

/// A value and its version.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Versioned {
    /// Log index of the command that last wrote the key.
    pub version: u64,
    /// The value.
    pub value: Bytes,
}

impl Versioned {
    /// Encodes the value for storage: the version (8 bytes, big-endian), then the value.
    pub(crate) fn encode(&self) -> Bytes {
        let mut stored = BytesMut::with_capacity(VERSION_BYTES + self.value.len());
        stored.extend_from_slice(&self.version.to_be_bytes());
        stored.extend_from_slice(&self.value);
        stored.freeze()
    }

    /// Decodes a stored value.
    pub(crate) fn decode(mut stored: Bytes) -> Result<Self, ReadError> {
        if stored.len() < VERSION_BYTES {
            return Err(ReadError::Damaged { what: format!("a stored value is too short (length {})", stored.len()) });
        }
        let value = stored.split_off(VERSION_BYTES);
        let mut version = [0; VERSION_BYTES];
        version.copy_from_slice(&stored);
        Ok(Self { version: u64::from_be_bytes(version), value })
    }
}
