use cairn_tests::workload;

/// Length of each piece.
pub(super) const PIECE_BYTES: usize = 1 << 20;
/// Number of distinct pieces. Larger files repeat them.
const PIECES: usize = 64;
const SEED: u64 = 7;
/// Alignment of the offsets at which the files of a set start.
const PAGE_BYTES: usize = 4096;
/// Distance in pages between the starts of consecutive files. It is prime, so that starts repeat as late as possible.
const FILE_STEP_PAGES: usize = 257;

/// Deterministic, incompressible contents for all benchmark files, so that any read can be verified.
#[derive(Debug)]
pub(super) struct TestData(Vec<u8>);

impl TestData {
    pub(super) fn new() -> Self {
        Self(workload::random_bytes(SEED, PIECES * PIECE_BYTES))
    }

    /// Returns the pieces of a large file in order, repeating endlessly.
    pub(super) fn sequential_pieces(&self) -> impl Iterator<Item = &[u8]> {
        self.0.chunks(PIECE_BYTES).cycle()
    }

    /// Returns the contents of the file `number` of a set. `length` must not exceed `PIECES` pieces.
    pub(super) fn file_contents(&self, number: u32, length: usize) -> &[u8] {
        let starts = (self.0.len() - length) / PAGE_BYTES + 1;
        let start = number as usize % starts * FILE_STEP_PAGES % starts * PAGE_BYTES;
        &self.0[start..start + length]
    }

    /// Returns true if `bytes` match the contents of a large file at `offset`.
    pub(super) fn matches_at(&self, offset: u64, bytes: &[u8]) -> bool {
        let (mut at, mut left) = (usize::try_from(offset).expect("the offset fits in usize"), bytes);
        while !left.is_empty() {
            let expected = &self.0[at % self.0.len()..];
            let length = left.len().min(expected.len());
            if expected[..length] != left[..length] {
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
        let start = data.sequential_pieces().take(66).collect::<Vec<_>>().concat();
        for offset in [0, 17, PIECE_BYTES - 5, 64 * PIECE_BYTES - 1] {
            let mut read = start[offset..offset + 1000].to_vec();
            assert!(data.matches_at(offset as u64, &read));
            read[999] ^= 1;
            assert!(!data.matches_at(offset as u64, &read));
        }
    }

    #[test]
    fn files_of_a_set_have_distinct_contents() {
        let data = TestData::new();
        assert_ne!(data.file_contents(0, 4096), data.file_contents(1, 4096));
        assert_ne!(data.file_contents(0, 4096), data.file_contents(64, 4096));
        assert!(data.file_contents(0, 8 << 20) != data.file_contents(1, 8 << 20));
        assert_eq!(data.file_contents(u32::MAX, 8 << 20).len(), 8 << 20);
        assert_eq!(data.file_contents(16_383, 4096).len(), 4096);
    }
}
