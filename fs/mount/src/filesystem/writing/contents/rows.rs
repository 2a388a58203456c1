use bytes::Bytes;
use cairn_codec::row_digest;

use super::current_row::CurrentRow;
use super::row_map::RowLocation;
use super::{CommitTarget, Contents};
use crate::filesystem::posix::FsError;

/// Access to single rows, which are in memory, in the open segment, in a committed blob or in a hole.
impl Contents {
    /// Subtracts a row from the digest before the row is dropped or replaced.
    pub(super) async fn remove_from_digest(&mut self, target: &CommitTarget, row: u64) -> Result<(), FsError> {
        if self.current.as_ref().is_some_and(|current| current.row() == row) {
            self.current = None;
        } else if self.rows.place(row).is_some_and(|place| place != RowLocation::Hole) {
            let length = self.layout.row_length(self.filled_bytes, row);
            let old = self.read_row_range(target, row, 0, length).await?;
            self.digest.remove(&row_digest(row, &old));
        }
        Ok(())
    }

    pub(super) async fn replace_row(&mut self, target: &CommitTarget, row: u64, bytes: Bytes) -> Result<(), FsError> {
        self.remove_from_digest(target, row).await?;
        // An earlier buffered row is written first, so that the row map has no gaps.
        if self.current.as_ref().is_some_and(|current| current.row() < row) {
            self.evict_row(target).await?;
        }
        self.digest.add(&row_digest(row, &bytes));
        self.send(target, row, bytes).await
    }

    pub(super) async fn patch_row(
        &mut self,
        target: &CommitTarget,
        row: u64,
        within: usize,
        piece: &[u8],
    ) -> Result<(), FsError> {
        let end = within + piece.len();
        self.load(target, row, end).await?.write(within, piece);
        // A sequential writer will not return to a row after reaching its end.
        if end == self.row_size() { self.evict_row(target).await } else { Ok(()) }
    }

    /// Loads `row` into a buffer of at least `length` bytes.
    pub(super) async fn load(
        &mut self,
        target: &CommitTarget,
        row: u64,
        length: usize,
    ) -> Result<&mut CurrentRow, FsError> {
        let stored_length = self.layout.row_length(self.filled_bytes, row);
        let wanted = self.buffer_size(length.max(stored_length));
        if !self.try_grow_buffer(row, wanted) {
            self.evict_row(target).await?;
            let memory = self.budget.take(wanted).await;
            let stored = self.read_row_range(target, row, 0, stored_length).await?;
            if !stored.is_empty() && !self.is_hole(row) {
                self.digest.remove(&row_digest(row, &stored));
            }
            self.current = Some(CurrentRow::new(row, &stored, wanted, memory));
        }
        Ok(self.current.as_mut().expect("the row was already buffered or was loaded above"))
    }

    /// Tries to grow the buffer of `row` to `wanted` bytes without waiting. Returns false if the row is not buffered or
    /// no memory is available.
    fn try_grow_buffer(&mut self, row: u64, wanted: usize) -> bool {
        let Some(current) = self.current.as_mut().filter(|current| current.row() == row) else { return false };
        let reserved = current.reserved_bytes();
        if wanted > reserved {
            let Some(more) = self.budget.try_take(wanted - reserved) else { return false };
            current.reserve(wanted, more);
        }
        true
    }

    /// Reads part of a row from memory, the open segment or the committed blob.
    pub(super) async fn read_row_range(
        &mut self,
        target: &CommitTarget,
        row: u64,
        within: usize,
        length: usize,
    ) -> Result<Bytes, FsError> {
        if let Some(current) = self.current.as_ref().filter(|current| current.row() == row) {
            return Ok(Bytes::copy_from_slice(&current.bytes()[within..within + length]));
        }
        let piece = match self.rows.place(row) {
            None => Bytes::new(),
            Some(RowLocation::Hole) => Bytes::from(vec![0; length]),
            Some(RowLocation::Open { row: open_row }) => {
                let segment = self.segment.as_mut().ok_or(FsError::Unfinished)?;
                segment.read_row(open_row, within + length).await?.slice(within..)
            }
            Some(RowLocation::Sealed { .. }) => {
                let source = self.pin_source_blob(target).await?.ok_or(FsError::Unfinished)?;
                source.read(row * self.row_size() as u64 + within as u64, length).await?
            }
        };
        if piece.len() != length && self.rows.place(row).is_some() {
            return Err(FsError::Internal {
                why: format!("short read of row {row}: length is {}, expected {length}", piece.len()),
            });
        }
        Ok(piece)
    }
}
