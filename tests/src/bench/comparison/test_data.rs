use crate::workload;

/// Length of each piece.
pub(super) const PIECE_BYTES: usize = 1 << 20;
/// Number of distinct pieces. Larger files repeat them.
const PIECES: u64 = 64;
const SEED: u64 = 7;
/// Distance between the offsets in a piece at which small files start.
const SMALL_FILE_STEP_BYTES: usize = 4096;

/// Deterministic, incompressible contents for all benchmark files, so that any read can be verified.
#[derive(Debug)]
pub(super) struct TestData(Vec<Vec<u8>>);

impl TestData {
    pub(super) fn new() -> Self {
        Self((0..PIECES).map(|piece| workload::random_bytes(SEED + piece, PIECE_BYTES)).collect())
    }

    /// Returns the pieces of a large file in order, repeating endlessly.
    pub(super) fn sequential_pieces(&self) -> impl Iterator<Item = &[u8]> {
        self.0.iter().cycle().map(Vec::as_slice)
    }

    /// Returns the contents of the small file `number`. `length` must not exceed `PIECE_BYTES`.
    pub(super) fn small_file(&self, number: u32, length: usize) -> &[u8] {
        let piece = &self.0[number as usize % self.0.len()];
        let starts = (PIECE_BYTES - length) / SMALL_FILE_STEP_BYTES + 1;
        let start = number as usize / self.0.len() % starts * SMALL_FILE_STEP_BYTES;
        &piece[start..start + length]
    }

    /// Returns true if `bytes` match the contents of a large file at `offset`.
    pub(super) fn matches_at(&self, offset: u64, bytes: &[u8]) -> bool {
        let (mut at, mut left) = (usize::try_from(offset).expect("the offset fits in usize"), bytes);
        while !left.is_empty() {
            let piece = &self.0[at / PIECE_BYTES % self.0.len()][at % PIECE_BYTES..];
            let length = left.len().min(piece.len());
            if piece[..length] != left[..length] {
                return false;
            }
            (at, left) = (at + length, &left[length..]);
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::{PIECE_BYTES, TestData};

    #[test]
    fn big_file_data_is_verified_at_any_offset() {
        let data = TestData::new();
        let start: Vec<u8> = data.sequential_pieces().take(66).flatten().copied().collect();
        for offset in [0, 17, PIECE_BYTES - 5, 64 * PIECE_BYTES - 1] {
            let mut read = start[offset..offset + 1000].to_vec();
            assert!(data.matches_at(offset as u64, &read));
            read[999] ^= 1;
            assert!(!data.matches_at(offset as u64, &read));
        }
    }

    #[test]
    fn small_files_have_distinct_contents() {
        let data = TestData::new();
        assert_ne!(data.small_file(0, 4096), data.small_file(1, 4096));
        assert_ne!(data.small_file(0, 4096), data.small_file(64, 4096));
        assert_eq!(data.small_file(u32::MAX, PIECE_BYTES).len(), PIECE_BYTES);
        assert_eq!(data.small_file(16_383, 4096).len(), 4096);
    }
}
