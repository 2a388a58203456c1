//! The write buffer for one row of a file.

use bytes::Bytes;

use crate::filesystem::writing::row_budget::RowMemory;

/// The single row of a file that is buffered in memory. It takes precedence over any stored copy of that row.
#[derive(Debug)]
pub(super) struct CurrentRow {
    row: u64,
    bytes: RowBytes,
    /// Whether the buffer has changes that have not been sent.
    dirty: bool,
    reserved_bytes: usize,
    memory: RowMemory,
}

/// A row buffer, either mutable or frozen after it was sent.
#[derive(Debug)]
enum RowBytes {
    Changing(Vec<u8>),
    Sent(Bytes),
}

impl CurrentRow {
    /// Creates a buffer of `reserved_bytes` that starts with `stored`, the row's existing data.
    pub(super) fn new(row: u64, stored: &[u8], reserved_bytes: usize, memory: RowMemory) -> Self {
        let mut bytes = Vec::with_capacity(reserved_bytes);
        bytes.extend_from_slice(stored);
        Self { row, bytes: RowBytes::Changing(bytes), dirty: false, reserved_bytes, memory }
    }

    pub(super) const fn row(&self) -> u64 {
        self.row
    }

    pub(super) const fn is_dirty(&self) -> bool {
        self.dirty
    }

    pub(super) const fn reserved_bytes(&self) -> usize {
        self.reserved_bytes
    }

    pub(super) fn bytes(&self) -> &[u8] {
        match &self.bytes {
            RowBytes::Changing(bytes) => bytes,
            RowBytes::Sent(bytes) => bytes,
        }
    }

    /// Grows the buffer's reservation to `reserved_bytes` by adding `more`.
    pub(super) fn reserve(&mut self, reserved_bytes: usize, more: RowMemory) {
        self.memory.add(more);
        self.reserved_bytes = reserved_bytes;
    }

    /// Writes `data` at offset `within`, and fills any gap before it with zeros.
    pub(super) fn write(&mut self, within: usize, data: &[u8]) {
        let bytes = self.change();
        if bytes.len() < within {
            bytes.resize(within, 0);
        }
        let overlap = (bytes.len() - within).min(data.len());
        bytes[within..within + overlap].copy_from_slice(&data[..overlap]);
        bytes.extend_from_slice(&data[overlap..]);
    }

    /// Truncates or zero-extends the row to `length` bytes.
    pub(super) fn resize(&mut self, length: usize) {
        self.change().resize(length, 0);
    }

    /// Makes the next commit or eviction send the row again.
    pub(super) const fn mark_unsent(&mut self) {
        self.dirty = true;
    }

    /// Marks the row as clean and returns its bytes for sending. The bytes also stay buffered.
    pub(super) fn send(&mut self) -> Bytes {
        self.dirty = false;
        let bytes = match std::mem::replace(&mut self.bytes, RowBytes::Sent(Bytes::new())) {
            RowBytes::Changing(bytes) => Bytes::from(bytes),
            RowBytes::Sent(bytes) => bytes,
        };
        self.bytes = RowBytes::Sent(bytes.clone());
        bytes
    }

    fn change(&mut self) -> &mut Vec<u8> {
        self.dirty = true;
        if let RowBytes::Sent(bytes) = &mut self.bytes {
            let mut changing = Vec::from(std::mem::take(bytes));
            changing.reserve_exact(self.reserved_bytes.saturating_sub(changing.len()));
            self.bytes = RowBytes::Changing(changing);
        }
        match &mut self.bytes {
            RowBytes::Changing(bytes) => {
                if bytes.capacity() < self.reserved_bytes {
                    bytes.reserve_exact(self.reserved_bytes - bytes.len());
                }
                bytes
            }
            RowBytes::Sent(_) => unreachable!("the buffer was made mutable above"),
        }
    }
}
