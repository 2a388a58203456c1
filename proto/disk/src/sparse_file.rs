//! Reading and writing local files without expanding their holes.

use std::fs::{File, Metadata};
use std::io::{self, Seek, SeekFrom};
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::fs::MetadataExt;

use nix::errno::Errno;
use nix::unistd::{Whence, lseek};

/// The unit of `st_blocks`.
const STAT_BLOCK_BYTES: u64 = 512;

/// A piece of a local file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Piece {
    /// This many bytes were read into the buffer.
    Data(usize),
    /// A hole of this length was skipped.
    Hole(u64),
    /// The file has ended.
    End,
}

/// The position of a sequential reader among the holes of a local file.
#[derive(Debug, Clone, Copy)]
pub struct HoleCursor {
    position: u64,
    /// The offset at which to look for the next hole.
    data_end: u64,
    size_bytes: u64,
}

impl HoleCursor {
    /// Creates a cursor at the start of a file. It looks for holes only if the file has fewer blocks than its size
    /// needs.
    pub fn new(metadata: &Metadata) -> Self {
        let is_sparse = metadata.is_file() && metadata.blocks().saturating_mul(STAT_BLOCK_BYTES) < metadata.len();
        Self { position: 0, data_end: if is_sparse { 0 } else { u64::MAX }, size_bytes: metadata.len() }
    }

    /// Returns the next piece of `file`.
    pub fn read(&mut self, file: &mut File, buffer: &mut [u8]) -> io::Result<Piece> {
        if let Some(hole) = self.skip_hole(file.as_fd())? {
            return Ok(hole);
        }
        let length = self.limit(buffer.len());
        Ok(self.advance(io::Read::read(file, &mut buffer[..length])?))
    }

    /// Like [`Self::read`], for an asynchronous file.
    pub async fn read_async(&mut self, file: &mut tokio::fs::File, buffer: &mut [u8]) -> io::Result<Piece> {
        // No read is in flight and the file has buffered nothing, so its descriptor's offset is the reader's position.
        if let Some(hole) = self.skip_hole(file.as_fd())? {
            return Ok(hole);
        }
        let length = self.limit(buffer.len());
        Ok(self.advance(tokio::io::AsyncReadExt::read(file, &mut buffer[..length]).await?))
    }

    fn skip_hole(&mut self, file: BorrowedFd<'_>) -> io::Result<Option<Piece>> {
        if self.position < self.data_end {
            return Ok(None);
        }
        let seek = |offset: u64, whence| lseek(file, offset.cast_signed(), whence).map(i64::cast_unsigned);
        let (start, end) = match seek(self.position, Whence::SeekData) {
            Ok(start) => (start, seek(start, Whence::SeekHole)?),
            // Only a hole follows.
            Err(Errno::ENXIO) => (self.size_bytes.max(self.position), u64::MAX),
            // The file system does not report holes.
            Err(Errno::EINVAL | Errno::EOPNOTSUPP) => (self.position, u64::MAX),
            Err(error) => return Err(error.into()),
        };
        seek(start, Whence::SeekSet)?;
        // A concurrent change may have turned the data into a hole, and a read of no bytes would look like the end.
        self.data_end = end.max(start + 1);
        let length = start - std::mem::replace(&mut self.position, start);
        Ok((length > 0).then_some(Piece::Hole(length)))
    }

    fn limit(&self, length: usize) -> usize {
        usize::try_from(self.data_end - self.position).map_or(length, |left| left.min(length))
    }

    fn advance(&mut self, length: usize) -> Piece {
        self.position += length as u64;
        if length == 0 { Piece::End } else { Piece::Data(length) }
    }
}

/// Appends a hole to a regular file that is written sequentially.
pub fn append_hole(mut file: &File, length: u64) -> io::Result<()> {
    let end = file.stream_position()?.saturating_add(length);
    file.set_len(end)?;
    file.seek(SeekFrom::Start(end)).map(drop)
}

#[cfg(test)]
mod tests {
    use std::io::{Seek, Write};

    use super::{HoleCursor, Piece, append_hole};

    #[test]
    fn holes_that_were_appended_are_skipped() {
        let mut file = tempfile::tempfile().unwrap();
        append_hole(&file, 1 << 30).unwrap();
        file.write_all(&[7; 5000]).unwrap();
        append_hole(&file, 1 << 30).unwrap();
        file.rewind().unwrap();
        let (mut cursor, mut buffer) = (HoleCursor::new(&file.metadata().unwrap()), [0; 4000]);
        let (mut position, mut sevens, mut data_bytes) = (0, Vec::new(), 0);
        loop {
            match cursor.read(&mut file, &mut buffer).unwrap() {
                Piece::Data(length) => {
                    sevens
                        .extend((position..).zip(&buffer[..length]).filter(|(_, byte)| **byte == 7).map(|(at, _)| at));
                    position += length as u64;
                    data_bytes += length;
                }
                Piece::Hole(length) => position += length,
                Piece::End => break,
            }
        }
        assert_eq!(position, (2 << 30) + 5000);
        assert!(sevens.into_iter().eq(1 << 30..(1 << 30) + 5000));
        assert!(data_bytes < 8 << 20, "{data_bytes} bytes were read");
    }
}
