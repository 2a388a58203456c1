//! A read-only handle on a mount that records what it read.

use std::fs::File;
use std::io::Read;

use super::client::{Client, Recorded, Target, ignore_errno};
use super::clock::Time;
use super::content::Content;
use super::event::{Access, Observation, Place};

const READ_BYTES: usize = 128 << 10;

#[derive(Debug)]
pub(super) struct Reader {
    target: Target,
    file: File,
    opened: Time,
    bytes: Vec<u8>,
}

impl Reader {
    /// Opens a file. If the file does not exist, records that and returns `None`.
    pub(super) fn open(client: &Client, mount: Place, key: &str) -> Recorded<Option<Self>> {
        let target = client.target(mount, key, Access::Read)?;
        let Some(file) = target.call("open", || ignore_errno(libc::ENOENT, File::open(target.path())))? else {
            target.record_observation(Observation::Content(None));
            return Ok(None);
        };
        Ok(Some(Self { opened: target.now(), target, file, bytes: Vec::new() }))
    }

    /// Reads up to `length` bytes. Returns false at the end of the file.
    pub(super) fn read(&mut self, length: usize) -> Recorded<bool> {
        let mut buffer = vec![0; length];
        let count = self.target.call("read", || (&self.file).read(&mut buffer))?;
        self.bytes.extend_from_slice(&buffer[..count]);
        Ok(count > 0)
    }

    pub(super) fn fstat(&self) -> Recorded {
        self.target.call("fstat", || self.file.metadata()).map(drop)
    }

    /// Reads the rest of the file, and records all bytes that this handle returned.
    pub(super) fn finish(mut self) -> Recorded {
        while self.read(READ_BYTES)? {}
        self.target.record_read(
            self.target.opened,
            self.opened,
            Observation::Content(Some(Content::describe(&self.bytes))),
        );
        Ok(())
    }
}

/// Reads a whole file through a mount or the command line.
pub(super) fn read(client: &Client, place: Place, key: &str) -> Recorded {
    if place == Place::CommandLine {
        return client.cat(key);
    }
    Reader::open(client, place, key)?.map_or(Ok(()), Reader::finish)
}
