//! Comparison of a local copy with the size and digest of a blob.

use std::cell::LazyCell;

use cairn_client::FoundBlob;
use cairn_codec::{Digest, HashedRow, row_digest};
use serde::{Deserialize, Serialize};

/// Size and digest of a blob. The digest is a sum over rows, so it depends on the row length. Holes count as rows
/// of zeros, so that a copy matches whether or not it has the same holes.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Fingerprint {
    pub(crate) size: u64,
    pub(crate) digest: String,
    /// Row length in bytes; 0 for an empty blob.
    pub(crate) row_bytes: u64,
}

/// A copy differs from its fingerprint.
#[derive(Debug, thiserror::Error)]
#[error("the copy is damaged: its size or digest differs from the recorded one")]
pub(crate) struct Mismatch;

/// A streaming verifier that compares data with a [`Fingerprint`].
pub(crate) struct CopyVerifier<'a> {
    expected: &'a Fingerprint,
    row: Vec<u8>,
    rows: u64,
    size: u64,
    digest: Digest,
}

impl Fingerprint {
    pub(crate) fn of(found: &FoundBlob) -> Self {
        let size = found.blob().size_bytes;
        let row_bytes = found.layout().copied().unwrap_or_default().row_size_bytes() as u64;
        let (mut digest, mut hole_start) = (Digest::from_bytes(found.blob().digest), 0);
        let full_row = LazyCell::new(|| zero_row(row_bytes));
        for data in found.data_ranges().iter().chain([&(size..size)]) {
            let (rows, rest) = (hole_start / row_bytes..data.start / row_bytes, (data.start - hole_start) % row_bytes);
            if rest > 0 {
                digest.add(&zero_row(rest).digest_at(rows.end));
            }
            if !rows.is_empty() {
                digest.add(&full_row.digest_over(rows));
            }
            hole_start = data.end;
        }
        Self { size, digest: hex(*digest.as_bytes()), row_bytes: if size == 0 { 0 } else { row_bytes } }
    }

    pub(crate) fn check(&self) -> CopyVerifier<'_> {
        CopyVerifier { expected: self, row: Vec::new(), rows: 0, size: 0, digest: Digest::ZERO }
    }
}

impl CopyVerifier<'_> {
    pub(crate) fn add(&mut self, mut bytes: &[u8]) {
        let row_bytes = usize::try_from(self.expected.row_bytes).unwrap_or(usize::MAX).max(1);
        self.size += bytes.len() as u64;
        while !bytes.is_empty() {
            let (taken, rest) = bytes.split_at(bytes.len().min(row_bytes - self.row.len()));
            self.row.extend_from_slice(taken);
            bytes = rest;
            if self.row.len() == row_bytes {
                self.end_row();
            }
        }
    }

    /// Adds `length` zeros, hashing whole rows of them only once. Fails if they exceed the expected size.
    pub(crate) fn add_zeros(&mut self, length: u64) -> Result<(), Mismatch> {
        if self.size.saturating_add(length) > self.expected.size {
            return Err(Mismatch);
        }
        let row_bytes = self.expected.row_bytes.max(1);
        let head = length.min(row_bytes - self.row.len() as u64);
        self.add(&zeros(head));
        let rows = (length - head) / row_bytes;
        if rows > 0 {
            self.digest.add(&zero_row(row_bytes).digest_over(self.rows..self.rows + rows));
            (self.rows, self.size) = (self.rows + rows, self.size + rows * row_bytes);
        }
        self.add(&zeros((length - head) % row_bytes));
        Ok(())
    }

    fn end_row(&mut self) {
        self.digest.add(&row_digest(self.rows, &self.row));
        self.rows += 1;
        self.row.clear();
    }

    /// Fails unless the added bytes have the expected size and digest.
    pub(crate) fn finish(mut self) -> Result<(), Mismatch> {
        if !self.row.is_empty() {
            self.end_row();
        }
        let matches = self.size == self.expected.size && hex(*self.digest.as_bytes()) == self.expected.digest;
        if matches { Ok(()) } else { Err(Mismatch) }
    }
}

fn zeros(length: u64) -> Vec<u8> {
    vec![0; usize::try_from(length).expect("a row fits in memory")]
}

fn zero_row(length: u64) -> HashedRow {
    HashedRow::new(&zeros(length))
}

fn hex(digest: [u8; 32]) -> String {
    blake3::Hash::from_bytes(digest).to_hex().to_string()
}

#[cfg(test)]
mod tests {
    use cairn_codec::{Digest, row_digest};

    use super::{Fingerprint, hex};

    fn fingerprint(bytes: &[u8], row_bytes: usize) -> Fingerprint {
        let mut digest = Digest::ZERO;
        for (row, piece) in (0..).zip(bytes.chunks(row_bytes)) {
            digest.add(&row_digest(row, piece));
        }
        Fingerprint { size: bytes.len() as u64, digest: hex(*digest.as_bytes()), row_bytes: row_bytes as u64 }
    }

    #[test]
    fn a_hole_matches_the_zeros_that_it_stands_for() {
        for (before, hole, after) in [(0, 48, 0), (5, 3, 5), (5, 70, 9), (16, 32, 1), (3, 60, 0)] {
            let expected = fingerprint(&[vec![1; before], vec![0; hole], vec![2; after]].concat(), 16);
            let mut check = expected.check();
            check.add(&vec![1; before]);
            check.add_zeros(hole as u64).unwrap();
            check.add(&vec![2; after]);
            assert!(check.finish().is_ok(), "{before} + {hole} + {after}");
            assert!(expected.check().add_zeros(1 << 60).is_err());
        }
    }

    #[test]
    fn fingerprint_matches_only_identical_data() {
        let bytes: Vec<u8> = (0..100).collect();
        let expected = fingerprint(&bytes, 16);
        for piece in [1, 7, 16, 33, 100] {
            let mut check = expected.check();
            bytes.chunks(piece).for_each(|piece| check.add(piece));
            assert!(check.finish().is_ok(), "pieces of {piece}");
        }
        let mut short = expected.check();
        short.add(&bytes[..99]);
        assert!(short.finish().is_err());
        let mut changed = expected.check();
        changed.add(&[bytes[0] ^ 1]);
        changed.add(&bytes[1..]);
        assert!(changed.finish().is_err());
        assert!(fingerprint(&[], 16).check().finish().is_ok());
    }
}
