use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;

use super::layout::{RecordNumber, SEGMENT_HEADER_BYTES, SegmentHeader, seal_record};

/// Size of each zero fill ahead of the records.
const ZEROS_BYTES: usize = 256 << 10;
static ZEROS: [u8; ZEROS_BYTES] = [0; ZEROS_BYTES];

/// A segment file that is open for appending.
#[derive(Debug)]
pub(super) struct Segment {
    file: File,
    header: SegmentHeader,
    size_bytes: u64,
    /// Offset of the next record.
    end: u64,
    /// End of the region that has been written, with records or zeros.
    written: u64,
    /// End of the synced region. The bytes from `end` up to here are durable zeros.
    durable: u64,
}

impl Segment {
    /// Creates or truncates the file at its final size. Syncs the header and first zeros, but not the directory entry.
    pub(super) fn create(path: &Path, header: SegmentHeader, size_bytes: u64) -> io::Result<Self> {
        let file = File::create(path)?;
        file.set_len(size_bytes)?;
        file.write_all_at(&header.encode(), 0)?;
        let end = SEGMENT_HEADER_BYTES as u64;
        let mut segment = Self { file, header, size_bytes, end, written: end, durable: end };
        segment.write_zeros_ahead()?;
        segment.file.sync_all()?;
        segment.durable = segment.written;
        Ok(segment)
    }

    pub(super) fn first(&self) -> RecordNumber {
        self.header.first
    }

    pub(super) fn fits(&self, record_bytes: usize) -> bool {
        self.end + record_bytes as u64 <= self.size_bytes
    }

    /// Appends an encoded record, which must fit in the segment.
    pub(super) fn append(&mut self, record: &mut [u8]) -> io::Result<()> {
        let end = self.end + record.len() as u64;
        seal_record(record, self.header.salt, end <= self.durable);
        self.file.write_all_at(record, self.end)?;
        self.end = end;
        self.written = self.written.max(self.end);
        if self.written >= self.end + ZEROS_BYTES as u64 / 2 {
            return Ok(());
        }
        match self.write_zeros_ahead() {
            // The record is written. Later records allocate their own blocks, or wait for free space.
            Err(error) if error.kind() == io::ErrorKind::StorageFull => Ok(()),
            done => done,
        }
    }

    /// Zero-fills the next region. The next sync persists it, so that later records overwrite allocated blocks.
    fn write_zeros_ahead(&mut self) -> io::Result<()> {
        let room = usize::try_from(self.size_bytes - self.written).unwrap_or(usize::MAX);
        let zeros = &ZEROS[..room.min(ZEROS_BYTES)];
        self.file.write_all_at(zeros, self.written)?;
        self.written += zeros.len() as u64;
        Ok(())
    }

    /// Durably marks this segment as having a successor, and closes it. Returns its first record number.
    pub(super) fn mark_followed(mut self) -> io::Result<RecordNumber> {
        self.header.followed = true;
        self.file.write_all_at(&self.header.encode(), 0)?;
        self.file.sync_data()?;
        Ok(self.header.first)
    }

    pub(super) fn sync(&mut self) -> io::Result<()> {
        self.file.sync_data()?;
        self.durable = self.written;
        Ok(())
    }
}
