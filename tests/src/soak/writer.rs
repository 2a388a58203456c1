//! A writable handle on a mount that records each commit.

use std::fs::File;
use std::io::{self, Write};
use std::ops::Range;
use std::os::unix::fs::{FileExt, OpenOptionsExt};

use nix::errno::Errno;
use nix::fcntl::{FallocateFlags, fallocate};

use super::client::{Client, Recorded, Target};
use super::clock::Time;
use super::event::{Access, ChangeKind, Outcome, Place};

/// A write handle that tracks the expected file contents. It is unusable after the first error, and closes the file on
/// drop.
#[derive(Debug)]
pub(super) struct Writer {
    target: Target,
    /// The open file, or `None` after an error or `close`.
    file: Option<File>,
    bytes: Vec<u8>,
    /// The start time of the change that the next commit completes.
    start: Time,
    kind: ChangeKind,
    is_dirty: bool,
}

impl Writer {
    /// Creates or truncates a file.
    pub(super) fn create(client: &Client, mount: Place, key: &str) -> Recorded<Self> {
        let mut writer = Self::open(client, mount, key, libc::O_CREAT | libc::O_TRUNC, Vec::new())?;
        (writer.kind, writer.is_dirty) = (ChangeKind::Replace, true);
        Ok(writer)
    }

    /// Opens a log. The recorded content is only what this handle appends.
    pub(super) fn open_log(client: &Client, mount: Place, key: &str) -> Recorded<Self> {
        let mut writer = Self::open(client, mount, key, libc::O_APPEND, Vec::new())?;
        writer.kind = ChangeKind::Records;
        Ok(writer)
    }

    /// Opens a file that holds `bytes`, with `O_WRONLY` and `flags`.
    pub(super) fn open(client: &Client, mount: Place, key: &str, flags: i32, bytes: Vec<u8>) -> Recorded<Self> {
        let target = client.target(mount, key, Access::Write)?;
        let file = target.call("open", || File::options().write(true).custom_flags(flags).open(target.path()))?;
        Ok(Self { start: target.opened, target, file: Some(file), bytes, kind: ChangeKind::Append, is_dirty: false })
    }

    pub(super) fn key(&self) -> &str {
        &self.target.key
    }

    /// Writes at the end of the file, in calls of `piece_bytes`.
    pub(super) fn write(&mut self, bytes: &[u8], piece_bytes: usize) -> Recorded {
        self.bytes.extend_from_slice(bytes);
        bytes.chunks(piece_bytes).try_for_each(|piece| self.modify("write", |mut file| file.write_all(piece)))
    }

    /// Writes at the end of a file that was opened with `O_SYNC` or `O_DSYNC`.
    pub(super) fn write_synchronously(&mut self, bytes: &[u8]) -> Recorded {
        self.bytes.extend_from_slice(bytes);
        self.is_dirty = true;
        self.commit("synchronous write", |mut file| file.write_all(bytes))
    }

    pub(super) fn write_at(&mut self, offset: usize, bytes: &[u8]) -> Recorded {
        // A write at or past the end changes no existing byte, so pinned readers see it (S9).
        if offset < self.bytes.len() {
            self.kind = ChangeKind::Replace;
        }
        let end = offset + bytes.len();
        self.bytes.resize(end.max(self.bytes.len()), 0);
        self.bytes[offset..end].copy_from_slice(bytes);
        self.modify("pwrite", |file| file.write_all_at(bytes, offset as u64))
    }

    /// Copies from `source`, which holds `bytes`, with `copy_file_range`.
    pub(super) fn copy_from(&mut self, mut source: &File, bytes: &[u8]) -> Recorded {
        self.bytes.extend_from_slice(bytes);
        self.modify("copy_file_range", |mut file| io::copy(&mut source, &mut file).map(drop))
    }

    pub(super) fn truncate(&mut self, length: usize) -> Recorded {
        if length < self.bytes.len() {
            self.kind = ChangeKind::Replace;
        }
        self.bytes.resize(length, 0);
        self.modify("ftruncate", |file| file.set_len(length as u64))
    }

    /// Turns `range`, which must be within the file, into zeros.
    pub(super) fn punch(&mut self, range: Range<usize>) -> Recorded {
        self.bytes[range.clone()].fill(0);
        self.kind = ChangeKind::Replace;
        let [offset, length] =
            [range.start, range.len()].map(|bytes| bytes.try_into().expect("the range fits in off_t"));
        let flags = FallocateFlags::FALLOC_FL_PUNCH_HOLE | FallocateFlags::FALLOC_FL_KEEP_SIZE;
        self.modify("fallocate", |file| match fallocate(file, flags, offset, length) {
            // S70 allows this, and programs then write the zeros.
            Err(Errno::EOPNOTSUPP) => file.write_all_at(&vec![0; range.len()], range.start as u64),
            punched => Ok(punched?),
        })
    }

    pub(super) fn sync(&mut self) -> Recorded {
        self.commit("fsync", File::sync_all)
    }

    /// Calls `fsync` on a second, read-only descriptor, as `sync FILE` does.
    pub(super) fn sync_read_only(&mut self) -> Recorded {
        let reader = self.target.call("open", || File::open(self.target.path()))?;
        // After an error here, the result of `close` decides the outcome.
        if let Err(code) = self.target.call("read-only fsync", || reader.sync_all()) {
            self.target.record_change(self.start, self.kind, Some(&self.bytes), Outcome::Unknown);
            return Err(code);
        }
        self.record_commit(Ok(()));
        Ok(())
    }

    /// Closes the file, and returns the bytes that it now holds.
    pub(super) fn close(mut self) -> Recorded<Vec<u8>> {
        self.close_file()?;
        Ok(std::mem::take(&mut self.bytes))
    }

    fn close_file(&mut self) -> Recorded {
        // `close` commits an empty file only if the mount finds no other descriptor of it (S17).
        if self.file.is_some() && self.is_dirty && self.bytes.is_empty() {
            self.sync()?;
        }
        let Some(file) = self.file.take() else { return Ok(()) };
        let result = self.target.call("close", || Ok(nix::unistd::close(file)?));
        self.record_commit(result);
        result
    }

    fn file(&self) -> &File {
        self.file.as_ref().expect("the writer was used after an error")
    }

    fn modify(&mut self, name: &str, call: impl FnOnce(&File) -> io::Result<()>) -> Recorded {
        self.is_dirty = true;
        let result = self.target.call(name, || call(self.file()));
        if result.is_err() {
            self.file = None;
            self.target.record_change(self.start, self.kind, Some(&self.bytes), Outcome::Failed);
        }
        result
    }

    fn commit(&mut self, name: &str, call: impl FnOnce(&File) -> io::Result<()>) -> Recorded {
        let result = self.target.call(name, || call(self.file()));
        if result.is_err() {
            self.file = None;
        }
        self.record_commit(result);
        result
    }

    fn record_commit(&mut self, result: Recorded) {
        self.target.record_change(self.start, self.kind, Some(&self.bytes), Outcome::of_commit(&result));
        (self.start, self.kind, self.is_dirty) = (self.target.now(), ChangeKind::Append, false);
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        // Any error is already recorded in the history.
        let _: Recorded = self.close_file();
    }
}

/// Creates or replaces a whole file in one commit, through a mount or the command line.
pub(super) fn write(client: &Client, place: Place, key: &str, bytes: &[u8], piece_bytes: usize) -> Recorded {
    if place == Place::CommandLine {
        return client.put(key, bytes);
    }
    let mut writer = Writer::create(client, place, key)?;
    writer.write(bytes, piece_bytes)?;
    writer.close().map(drop)
}
