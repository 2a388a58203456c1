//! A write-ahead journal: each record is durable before it is applied to the log database.
//!
//! Segment files are created at their final size and zero-filled ahead of the records. A sync therefore has no size
//! change or block allocation to persist, which would cost a journaling file system several more writes.
//!
//! Each record is synced before the next is written. A corrupt record followed by an intact one was therefore once
//! durable, and is reported as damage. A corrupt last record is a torn write, unless all its sectors are present.

mod damage;
#[cfg(any(test, fuzzing))]
pub(in crate::store) mod fuzz_target;
mod layout;
mod scan;
mod segment;
#[cfg(test)]
mod tests;

pub(crate) use damage::JournalError;
pub(crate) use layout::RecordNumber;

use std::collections::VecDeque;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use cairn_disk::sync_dir;

use super::durable_files::remove_if_present;
use layout::SegmentHeader;
use segment::Segment;

/// Size of a segment file, unless a single record needs more.
const SEGMENT_BYTES: u64 = 16 << 20;
/// Buffer capacity retained between records.
const BUFFER_BYTES: usize = 1 << 20;

/// The writer of a journal.
///
/// Each segment is one file, named after the number of its first record. Record numbers are contiguous across segments,
/// and only the newest segment is written.
#[derive(Debug)]
pub(crate) struct Journal {
    dir: PathBuf,
    newest: Segment,
    /// First record numbers of the older segments, oldest first.
    older: VecDeque<RecordNumber>,
    next: RecordNumber,
    buffer: Vec<u8>,
}

impl Journal {
    /// Returns true if the directory contains any journal segment.
    pub(crate) fn exists(dir: &Path) -> io::Result<bool> {
        Ok(!segments(dir)?.is_empty())
    }

    /// Calls `replay` with the parts of each record after `done`, in order, and returns the last record number. Skips a
    /// torn last record.
    ///
    /// # Errors
    /// Fails if records are missing or damaged, or if `replay` fails.
    pub(crate) fn replay(
        dir: &Path,
        done: RecordNumber,
        mut replay: impl FnMut(RecordNumber, Vec<&[u8]>) -> io::Result<()>,
    ) -> Result<RecordNumber, JournalError> {
        let segments = segments(dir)?;
        let mut last = done;
        // Segments before the one that contains the next record are already applied.
        let needed = segments.partition_point(|first| *first <= done.next()).saturating_sub(1);
        if segments.get(needed).is_none_or(|first| *first > done.next()) {
            return Err(JournalError::Missing { number: done.next(), dir: dir.to_owned() });
        }
        let mut followed = false;
        for first in &segments[needed..] {
            if *first > last.next() {
                return Err(JournalError::Missing { number: last.next(), dir: dir.to_owned() });
            }
            let path = path_of(dir, *first);
            let bytes = fs::read(&path).map_err(|source| JournalError::Unreadable { path: path.clone(), source })?;
            let damaged = |damage| JournalError::Damaged { path: path.clone(), damage };
            let scanned = scan::scan(&bytes, *first).map_err(damaged)?;
            followed = scanned.followed;
            for record in scanned.records {
                if record.number > last {
                    replay(record.number, record.parts().map_err(damaged)?)?;
                    last = record.number;
                }
            }
        }
        if followed {
            return Err(JournalError::Missing { number: last.next(), dir: dir.to_owned() });
        }
        Ok(last)
    }

    /// Starts a new segment after `done` and deletes the older ones. All records up to `done` must be durably applied.
    ///
    /// A crash leaves either the old segments, or the new segment and some of the old ones.
    pub(crate) fn begin(dir: &Path, done: RecordNumber) -> io::Result<Self> {
        let next = done.next();
        let older = segments(dir)?.into_iter().filter(|first| *first != next).collect();
        let newest = create_segment(dir, next, 0)?;
        let mut journal = Self { dir: dir.to_owned(), newest, older, next, buffer: Vec::new() };
        journal.release(done)?;
        Ok(journal)
    }

    /// Returns the number of the next record to be written.
    pub(crate) fn next(&self) -> RecordNumber {
        self.next
    }

    /// Appends a record, which is durable after the next [`Self::sync`]. Returns true if it started a new segment.
    ///
    /// The call may be retried if the disk was full. After any other error, the journal must not be written again.
    pub(crate) fn append<'p>(&mut self, parts: impl Iterator<Item = &'p [u8]>) -> io::Result<bool> {
        layout::encode_record(&mut self.buffer, self.next, parts)?;
        let begins = !self.newest.fits(self.buffer.len());
        if begins {
            let full = std::mem::replace(&mut self.newest, create_segment(&self.dir, self.next, self.buffer.len())?);
            // An empty segment has the same name as the new one, which has replaced it.
            if full.first() != self.next {
                self.older.push_back(full.mark_followed()?);
            }
        }
        self.newest.append(&mut self.buffer)?;
        self.buffer.clear();
        self.buffer.shrink_to(BUFFER_BYTES);
        self.next = self.next.next();
        Ok(begins)
    }

    /// Makes all records durable.
    pub(crate) fn sync(&mut self) -> io::Result<()> {
        self.newest.sync()
    }

    /// Deletes the older segments whose records are all at or before `done`. Those records must be durably applied.
    pub(crate) fn release(&mut self, done: RecordNumber) -> io::Result<()> {
        while let Some(first) = self.older.front().copied() {
            let following = self.older.get(1).copied().unwrap_or(self.newest.first());
            if following > done.next() {
                break;
            }
            fs::remove_file(path_of(&self.dir, first))?;
            self.older.pop_front();
        }
        Ok(())
    }
}

/// Creates a segment large enough for `record_bytes`, and syncs its directory entry.
fn create_segment(dir: &Path, first: RecordNumber, record_bytes: usize) -> io::Result<Segment> {
    let header = SegmentHeader { first, salt: rand::random(), followed: false };
    let size_bytes = SEGMENT_BYTES.max(layout::segment_bytes_for(record_bytes));
    let temp_path = dir.join("new");
    let segment = Segment::create(&temp_path, header, size_bytes).or_else(|error| {
        // Free the space that the partial file occupies on a full disk.
        remove_if_present(&temp_path)?;
        Err(error)
    })?;
    fs::rename(&temp_path, path_of(dir, first))?;
    sync_dir(dir)?;
    Ok(segment)
}

/// Returns the first record number of every segment, in ascending order.
fn segments(dir: &Path) -> io::Result<Vec<RecordNumber>> {
    let mut found = Vec::new();
    for entry in fs::read_dir(dir)? {
        let name = entry?.file_name();
        found.extend(name.to_str().and_then(|name| name.parse().ok()).map(RecordNumber));
    }
    found.sort_unstable();
    Ok(found)
}

/// Returns a segment's path. Names are zero-padded so that they sort numerically.
fn path_of(dir: &Path, first: RecordNumber) -> PathBuf {
    dir.join(format!("{:020}", first.0))
}
