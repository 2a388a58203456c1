//! Workloads of programs that do not write a file once from start to end: parallel downloads, disk images, Git and logs.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::FileExt;
use std::path::PathBuf;

use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use super::big_file::{Durability, close};
use super::deadline::Deadline;
use super::round_error::RoundError;
use super::row::Row;
use super::test_data::TestData;

const PAGE_BYTES: usize = 4096;
const RANGES: usize = 4;
const RANGE_WRITE_BYTES: usize = 16 << 10;
/// Number of random writes, random reads or appends.
const MAX_CALLS: usize = 2000;
const SEED: u64 = 13;

/// A file, and the contents that it should have.
#[derive(Debug)]
pub(super) struct PatternFile {
    path: PathBuf,
    /// The data that the timed part writes, at the same offsets.
    source: Vec<u8>,
    expected: Vec<u8>,
}

impl PatternFile {
    /// Prepares `row` for a file of `mib` MiB. Random writes start with a stored file of other contents.
    pub(super) fn prepare(row: Row, path: PathBuf, data: &TestData, mib: u32) -> Result<Self, RoundError> {
        let source = data.file_contents(0, (mib as usize) << 20).to_vec();
        let mut expected = Vec::new();
        if row == Row::WriteRandom {
            expected.clone_from(&source);
            expected.rotate_left(PAGE_BYTES);
            let store = |mut file: File| file.write_all(&expected).and_then(|()| close(file, Durability::Fsync));
            File::create(&path).and_then(store).map_err(RoundError::at(&path))?;
        }
        Ok(Self { path, source, expected })
    }

    /// Runs `row`, and syncs the file. Returns the offset and length of each call that the row counts.
    pub(super) fn run(&self, row: Row, deadline: Deadline) -> Result<Vec<(usize, usize)>, RoundError> {
        let run = || {
            let file = File::options().write(true).create(true).truncate(false).open(&self.path)?;
            let reader = (row == Row::ReadWhileWriting)
                .then(|| file.write_all_at(&self.source, 0).and_then(|()| File::open(&self.path)))
                .transpose()?;
            let mut done = Vec::new();
            for (offset, length) in calls(row, self.source.len()).into_iter().take_while(|_| !deadline.has_passed()) {
                let bytes = &self.source[offset..offset + length];
                match &reader {
                    Some(reader) => compare_page(reader, offset, bytes)?,
                    None => file.write_all_at(bytes, offset as u64)?,
                }
                if row == Row::AppendSynced {
                    file.sync_all()?;
                }
                done.push((offset, length));
            }
            close(file, Durability::Fsync)?;
            Ok(done)
        };
        run().map_err(RoundError::at(&self.path))
    }

    /// Verifies the whole file after the calls `done` of `row`.
    pub(super) fn check(&self, row: Row, done: &[(usize, usize)]) -> Result<(), RoundError> {
        let mut expected = if row == Row::ReadWhileWriting { &self.source } else { &self.expected }.clone();
        for range in done.iter().map(|(offset, length)| *offset..offset + length) {
            expected.resize(expected.len().max(range.end), 0);
            expected[range.clone()].copy_from_slice(&self.source[range]);
        }
        let found = fs::read(&self.path).map_err(RoundError::at(&self.path))?;
        if found == expected { Ok(()) } else { Err(RoundError::WrongBytes(self.path.clone())) }
    }
}

/// Returns the offset and length of each call that `row` makes on a file of `file_bytes`.
fn calls(row: Row, file_bytes: usize) -> Vec<(usize, usize)> {
    let (pages, mut random) = (file_bytes / PAGE_BYTES, SmallRng::seed_from_u64(SEED));
    let page = |number| (number * PAGE_BYTES, PAGE_BYTES);
    match row {
        Row::WriteRanges => (0..file_bytes / RANGE_WRITE_BYTES)
            .map(|call| (call % RANGES * (file_bytes / RANGES) + call / RANGES * RANGE_WRITE_BYTES, RANGE_WRITE_BYTES))
            .collect(),
        Row::AppendSynced => (0..MAX_CALLS.min(pages)).map(page).collect(),
        _ => (0..MAX_CALLS).map(|_| page(random.random_range(0..pages))).collect(),
    }
}

fn compare_page(file: &File, offset: usize, expected: &[u8]) -> io::Result<()> {
    let mut page = [0; PAGE_BYTES];
    file.read_exact_at(&mut page, offset as u64)?;
    if page == expected { Ok(()) } else { Err(io::Error::other(format!("DATA CORRUPTION at offset {offset}"))) }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{Deadline, PatternFile, RoundError, Row, TestData, calls};

    #[test]
    fn ranges_alternate_and_cover_the_file() {
        let offsets: Vec<_> = calls(Row::WriteRanges, 128 << 10).iter().map(|(offset, _)| offset >> 14).collect();
        assert_eq!(offsets, [0, 2, 4, 6, 1, 3, 5, 7]);
    }

    #[test]
    fn lost_random_writes_are_detected() {
        let (directory, row) = (tempfile::tempdir().unwrap(), Row::WriteRandom);
        let file = PatternFile::prepare(row, directory.path().join("file"), &TestData::new(), 1).unwrap();
        assert!(matches!(file.check(row, &calls(row, 1 << 20)), Err(RoundError::WrongBytes(_))));
        file.check(row, &file.run(row, Deadline::after(Duration::from_mins(1))).unwrap()).unwrap();
    }
}
