use bytes::Bytes;

use super::apply::concat;
use super::{ReadError, Versioned};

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
