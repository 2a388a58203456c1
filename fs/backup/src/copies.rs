//! Access to the copies of the blobs, wherever a backup keeps them.

use std::path::PathBuf;

use bytes::Bytes;
use cairn_report::Failure;
use futures_util::TryStreamExt;
use futures_util::stream::BoxStream;

use crate::error::unusable;
use crate::fingerprint::{Fingerprint, Mismatch};
use crate::list::saved_file::SavedFile;

/// The next bytes of a copy.
pub(crate) enum CopyPart {
    Data(Bytes),
    /// This many zeros, which are not stored.
    Hole(u64),
}

pub(crate) type CopyParts<'a> = BoxStream<'a, Result<CopyPart, Failure>>;

pub(crate) trait CopyReader: Send + Sync {
    /// Returns whether these are the copies of the backup with this name.
    fn is_of(&self, backup: &str) -> bool;

    /// Returns whether any bytes of `file` are stored here.
    fn has(&self, file: &SavedFile) -> bool;

    /// Returns the place of the copy, for messages.
    fn location(&self, file: &SavedFile) -> PathBuf;

    /// Reads a copy from its start.
    fn read<'a>(&'a self, file: &'a SavedFile) -> CopyParts<'a>;
}

/// The copies from which the files of one backup are restored.
#[derive(Clone, Copy)]
pub(crate) struct Copies<'a> {
    pub(crate) readers: &'a [Box<dyn CopyReader>],
    pub(crate) backup: &'a str,
}

impl<'a> Copies<'a> {
    /// A blob never changes, so another backup's copy will do, as for a parent directory. A file without data has none
    /// in packs, which come first and read it as a hole.
    fn reader_of(&self, file: &SavedFile) -> &'a dyn CopyReader {
        let own = self.readers.iter().filter(|reader| reader.is_of(self.backup));
        let mut candidates = own.chain(self.readers).filter(|reader| self.readers.len() == 1 || reader.has(file));
        candidates.next().unwrap_or(&self.readers[0]).as_ref()
    }

    pub(crate) fn location(&self, file: &SavedFile) -> PathBuf {
        self.reader_of(file).location(file)
    }

    /// Reads a copy from its start. The caller must compare the bytes with the file's fingerprint.
    pub(crate) fn read(&self, file: &'a SavedFile) -> CopyParts<'a> {
        self.reader_of(file).read(file)
    }

    /// Returns whether `file` has the contents of `existing`, whose size is the same. Reads the copy only if the
    /// digests are over rows of different lengths, so a repeated restore resumes.
    pub(crate) async fn matches(&self, file: &SavedFile, existing: &Fingerprint) -> Result<bool, Failure> {
        let saved = file.fingerprint();
        if saved.row_bytes == existing.row_bytes {
            return Ok(saved == *existing);
        }
        has_fingerprint(self.read(file), existing).await
    }

    /// Returns the error for a copy that differs from its fingerprint.
    pub(crate) fn damaged(&self, file: &SavedFile) -> Failure {
        unusable(self.location(file), format!("{Mismatch}; try an earlier backup"))
    }
}

/// Reads a copy, and returns whether it has the `expected` size and digest.
pub(crate) async fn has_fingerprint(mut parts: CopyParts<'_>, expected: &Fingerprint) -> Result<bool, Failure> {
    let mut check = expected.check();
    while let Some(part) = parts.try_next().await? {
        match part {
            CopyPart::Data(bytes) => check.add(&bytes),
            CopyPart::Hole(length) if check.add_zeros(length).is_ok() => {}
            CopyPart::Hole(_) => return Ok(false),
        }
    }
    Ok(check.finish().is_ok())
}
