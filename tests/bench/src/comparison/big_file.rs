//! Sequential and random I/O on one large file.

use std::fs::{File, OpenOptions};
use std::io::{self, Read, Write};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;

use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use super::deadline::Deadline;
use super::round_error::RoundError;
use super::test_data::{PIECE_BYTES, TestData};

/// Alignment of random reads.
const PAGE_BYTES: u64 = 4096;
/// Size of a small write, typical of many applications.
const SMALL_WRITE_BYTES: usize = 4096;
/// Amount of data between two syncs of a recording.
const RECORDING_SYNC_BYTES: usize = 256 << 10;
const SEED: u64 = 11;

/// The way in which a written file is made durable.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Durability {
    /// Only call `close`, and leave durability to the file system.
    CloseOnly,
    /// Call `fsync` before `close`.
    Fsync,
}

#[derive(Debug)]
pub(super) struct BigFile(pub(super) PathBuf);

/// The data returned by random reads, kept for verification after the timed part.
#[derive(Debug)]
pub(super) struct RandomReads {
    length: usize,
    offsets: Vec<u64>,
    bytes: Vec<u8>,
}

impl BigFile {
    /// Writes `mib` MiB, or less if the deadline passes. Returns the number of bytes written.
    pub(super) fn write(
        &self,
        data: &TestData,
        mib: u32,
        sync: Durability,
        deadline: Deadline,
    ) -> Result<u64, RoundError> {
        self.write_in_calls_of(PIECE_BYTES, data, mib, sync, deadline)
    }

    /// Writes `mib` MiB in 4 KiB calls and syncs the file. Returns the number of bytes written.
    pub(super) fn write_pages(&self, data: &TestData, mib: u32, deadline: Deadline) -> Result<u64, RoundError> {
        self.write_in_calls_of(SMALL_WRITE_BYTES, data, mib, Durability::Fsync, deadline)
    }

    /// Writes `mib` MiB and syncs after every 256 KiB, as a recorder does. Returns the number of bytes written.
    pub(super) fn record(&self, data: &TestData, mib: u32, deadline: Deadline) -> Result<u64, RoundError> {
        let record = || {
            let mut file = File::create(&self.0)?;
            let mut written = 0;
            let pieces = data.sequential_pieces().take(mib as usize);
            for part in
                pieces.flat_map(|piece| piece.chunks(RECORDING_SYNC_BYTES)).take_while(|_| !deadline.has_passed())
            {
                file.write_all(part)?;
                file.sync_all()?;
                written += part.len() as u64;
            }
            close(file, Durability::CloseOnly)?;
            Ok(written)
        };
        record().map_err(RoundError::at(&self.0))
    }

    /// Overwrites up to `count` random pages, and syncs after each. Returns the number of writes.
    pub(super) fn write_scattered(&self, data: &TestData, count: u32, deadline: Deadline) -> Result<u64, RoundError> {
        let mut generator = SmallRng::seed_from_u64(SEED);
        let mut write = || {
            let file = OpenOptions::new().write(true).open(&self.0)?;
            let pages = (file.metadata()?.len() / PAGE_BYTES).max(1);
            let mut writes = 0;
            for number in (0..count).take_while(|_| !deadline.has_passed()) {
                let offset = generator.random_range(0..pages) * PAGE_BYTES;
                file.write_all_at(data.file_contents(number, SMALL_WRITE_BYTES), offset)?;
                file.sync_all()?;
                writes += 1;
            }
            close(file, Durability::CloseOnly)?;
            Ok(writes)
        };
        write().map_err(RoundError::at(&self.0))
    }

    fn write_in_calls_of(
        &self,
        write_bytes: usize,
        data: &TestData,
        mib: u32,
        sync: Durability,
        deadline: Deadline,
    ) -> Result<u64, RoundError> {
        let write = || {
            let mut file = File::create(&self.0)?;
            let mut written = 0;
            for piece in data.sequential_pieces().take(mib as usize) {
                if deadline.has_passed() {
                    break;
                }
                piece.chunks(write_bytes).try_for_each(|written| file.write_all(written))?;
                written += piece.len() as u64;
            }
            close(file, sync)?;
            Ok(written)
        };
        write().map_err(RoundError::at(&self.0))
    }

    /// Reads sequentially until `limit_bytes`, the end of the file or the deadline. Returns the number of bytes read.
    pub(super) fn read(&self, limit_bytes: u64, deadline: Deadline) -> Result<u64, RoundError> {
        let read = || {
            let mut file = File::open(&self.0)?;
            let mut buffer = vec![0; PIECE_BYTES];
            let mut done = 0;
            while done < limit_bytes && !deadline.has_passed() {
                match file.read(&mut buffer)? {
                    0 => break,
                    length => done += length as u64,
                }
            }
            Ok(done)
        };
        read().map_err(RoundError::at(&self.0))
    }

    /// Reads the first `bytes` bytes again and verifies them.
    pub(super) fn check(&self, data: &TestData, bytes: u64) -> Result<(), RoundError> {
        let mut file = File::open(&self.0).map_err(RoundError::at(&self.0))?;
        let (mut buffer, mut done) = (vec![0; PIECE_BYTES], 0);
        while done < bytes {
            let length = file.read(&mut buffer).map_err(RoundError::at(&self.0))?;
            if length == 0 || !data.matches_at(done, &buffer[..length]) {
                return Err(RoundError::WrongBytes(self.0.clone()));
            }
            done += length as u64;
        }
        Ok(())
    }

    /// Returns the byte range of the first or second half of the file, so that the two random-read rows do not overlap.
    pub(super) fn half_range(&self, second: bool) -> Result<Range<u64>, RoundError> {
        let length = std::fs::metadata(&self.0).map_err(RoundError::at(&self.0))?.len();
        let middle = length / 2 / PAGE_BYTES * PAGE_BYTES;
        Ok(if second { middle..length } else { 0..middle })
    }

    /// Fills `reads` from random page-aligned offsets in `range`. Stops early at the deadline.
    pub(super) fn read_randomly(
        &self,
        range: Range<u64>,
        mut reads: RandomReads,
        deadline: Deadline,
    ) -> Result<RandomReads, RoundError> {
        let mut generator = SmallRng::seed_from_u64(SEED);
        let length = reads.length;
        let last = range.end.saturating_sub(length as u64).max(range.start);
        let read = || {
            let file = File::open(&self.0)?;
            for place in reads.bytes.chunks_exact_mut(length) {
                if deadline.has_passed() {
                    break;
                }
                let offset = generator.random_range(range.start..=last) / PAGE_BYTES * PAGE_BYTES;
                file.read_exact_at(place, offset)?;
                reads.offsets.push(offset);
            }
            Ok(reads)
        };
        read().map_err(RoundError::at(&self.0))
    }

    pub(super) fn check_reads(&self, data: &TestData, reads: &RandomReads) -> Result<(), RoundError> {
        let mut found = reads.offsets.iter().zip(reads.bytes.chunks_exact(reads.length));
        let right = found.all(|(offset, bytes)| data.matches_at(*offset, bytes));
        if right { Ok(()) } else { Err(RoundError::WrongBytes(self.0.clone())) }
    }
}

impl RandomReads {
    /// Allocates a buffer for `count` reads of `length` bytes. Fills it with non-zero bytes, so that page faults happen
    /// before the timed part.
    pub(super) fn prepare(length: usize, count: u32) -> Self {
        Self { length, offsets: Vec::new(), bytes: vec![u8::MAX; length * count as usize] }
    }

    pub(super) fn bytes(&self) -> u64 {
        (self.offsets.len() * self.length) as u64
    }
}

/// Closes a file and returns any error. Distributed file systems report write errors on `close`, which `drop` ignores.
pub(super) fn close(file: File, sync: Durability) -> io::Result<()> {
    if sync == Durability::Fsync {
        file.sync_all()?;
    }
    Ok(nix::unistd::close(file)?)
}
