use std::ops::Range;

use bytes::Bytes;
use cairn_codec::{Digest, row_digest};

use super::row_buffers::Base;
use super::row_map::RowLocation;
use super::{CommitTarget, Contents};
use crate::filesystem::posix::FsError;

/// Reading single rows, which are in memory, in the open segment, in a committed blob or in a hole.
impl Contents {
    /// Describes the stored version of `row`.
    pub(super) fn base(&self, row: u64) -> Base {
        match (self.buffers.get(row), self.rows.place(row)) {
            (Some(buffered), _) => buffered.base,
            (None, None | Some(RowLocation::Hole | RowLocation::Buffered)) => Base::NONE,
            (None, Some(RowLocation::Open { .. } | RowLocation::Sealed { .. })) => {
                Base::Unread { length: self.row_length(row) }
            }
        }
    }

    /// Returns the stored bytes of `row` unless they are superseded, and their part of the file's digest.
    pub(super) async fn read_base(&mut self, target: &CommitTarget, row: u64) -> Result<(Bytes, Digest), FsError> {
        match self.base(row) {
            Base::Superseded { digest } => Ok((Bytes::new(), digest)),
            Base::Unread { length } => {
                let stored = self.read_stored(target, row, 0..length).await?;
                let digest = row_digest(row, &stored);
                Ok((stored, digest))
            }
        }
    }

    /// Returns the current bytes of a row that is not a hole, and the digest of its stored version.
    pub(super) async fn assemble(&mut self, target: &CommitTarget, row: u64) -> Result<(Bytes, Digest), FsError> {
        let (stored, digest) = self.read_base(target, row).await?;
        let patched = self.buffers.get(row).map(|buffered| buffered.patches.apply(0..self.row_length(row), &stored));
        Ok((patched.unwrap_or(stored), digest))
    }

    /// Reads part of a row. Sends no request if that part is buffered.
    pub(super) async fn read_row_range(
        &mut self,
        target: &CommitTarget,
        row: u64,
        within: usize,
        length: usize,
    ) -> Result<Bytes, FsError> {
        let range = within..within + length;
        let Some(buffered) = self.buffers.get(row) else { return self.read_stored(target, row, range).await };
        let stored = match (buffered.base, buffered.patches.gaps(range.clone()).first()) {
            (Base::Unread { length }, Some(gap)) if gap.start < length => {
                self.read_stored(target, row, within..range.end.min(length)).await?
            }
            _ => Bytes::new(),
        };
        Ok(self.buffers.get(row).expect("a read evicts no row").patches.apply(range, &stored))
    }

    async fn read_stored(&mut self, target: &CommitTarget, row: u64, range: Range<usize>) -> Result<Bytes, FsError> {
        let length = range.len();
        let piece = match self.rows.place(row) {
            None | Some(RowLocation::Hole | RowLocation::Buffered) => Bytes::from(vec![0; length]),
            Some(RowLocation::Open { row: open_row }) => {
                self.segment.as_mut().ok_or(FsError::Unfinished)?.read_range(open_row, range).await?
            }
            Some(RowLocation::Sealed { .. }) => {
                let source = self.source_of(target, row).await?;
                source.read(row * self.row_size() as u64 + range.start as u64, length).await?
            }
        };
        if piece.len() != length {
            return Err(FsError::Internal {
                why: format!("short read of row {row}: length is {}, expected {length}", piece.len()),
            });
        }
        Ok(piece)
    }
}
