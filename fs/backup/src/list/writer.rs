//! Writer for the list of a new backup.

use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use cairn_disk::{AtomicFile, parent_of, sync_dir};
use serde::Serialize;

use super::format::{FORMAT, Frame, Header, NOTIFICATIONS_FORMAT, Record, VERSIONS_FORMAT};
use crate::error::BackupError;

/// A writer for a backup list. The file appears only at [`Self::publish`], so an interrupted backup leaves no list.
pub(crate) struct ListWriter {
    output: BufWriter<File>,
    /// `None` for a temporary list.
    draft: Option<AtomicFile>,
    /// The format depends on the records, so the list is hashed with each header, and gets its own at the end.
    candidates: [Candidate; 3],
    /// The lowest format that can hold the records so far.
    format: u32,
    path: PathBuf,
}

/// A header line, and the checksum of a list that begins with it.
struct Candidate {
    header: Vec<u8>,
    checksum: blake3::Hasher,
}

impl ListWriter {
    pub(crate) fn create(path: &Path, header: &Header) -> Result<Self, BackupError> {
        let draft = AtomicFile::create(path).map_err(BackupError::file("create", path))?;
        let writer = Self::in_file(draft.as_file(), path, header)?;
        Ok(Self { draft: Some(draft), ..writer })
    }

    /// Starts a list in the empty `file`. Errors name `path`.
    pub(crate) fn in_file(file: &File, path: &Path, header: &Header) -> Result<Self, BackupError> {
        let candidate = |format: u32| -> io::Result<Candidate> {
            let header = Header { format: format.max(header.format), ..header.clone() };
            let (header, mut checksum) = (line_of(&Frame::Backup(header))?, blake3::Hasher::new());
            checksum.update(&header);
            Ok(Candidate { header, checksum })
        };
        let create = || -> io::Result<Self> {
            let candidates = [candidate(FORMAT)?, candidate(VERSIONS_FORMAT)?, candidate(NOTIFICATIONS_FORMAT)?];
            let length = candidates[0].header.len();
            assert!(candidates.iter().all(|it| it.header.len() == length), "one header overwrites another");
            let mut output = BufWriter::new(file.try_clone()?);
            output.write_all(&candidates[0].header)?;
            Ok(Self { output, draft: None, candidates, format: FORMAT, path: path.to_owned() })
        };
        create().map_err(BackupError::file("create", path))
    }

    pub(crate) fn add(&mut self, record: &Record) -> Result<(), BackupError> {
        self.format = self.format.max(record.format());
        self.write_line(record)
    }

    /// Completes the list. In a directory, syncs all blob copies and their entries, then publishes the list durably.
    pub(crate) fn publish(mut self) -> Result<(), BackupError> {
        let chosen = (self.format - FORMAT) as usize;
        self.write_line(&Frame::End { blake3: self.candidates[chosen].checksum.finalize().to_hex().to_string() })?;
        let publish = || {
            let file = self.output.into_inner().map_err(io::IntoInnerError::into_error)?;
            if self.format != FORMAT {
                file.write_all_at(&self.candidates[chosen].header, 0)?;
            }
            let Some(draft) = self.draft else { return Ok(()) };
            draft.as_file().sync_all()?;
            // `syncfs` also covers reused copies that an interrupted format 1 backup never synced.
            nix::unistd::syncfs(draft.as_file())?;
            draft.publish()?;
            sync_dir(parent_of(&self.path))
        };
        publish().map_err(BackupError::file("write", &self.path))
    }

    fn write_line(&mut self, value: &impl Serialize) -> Result<(), BackupError> {
        let mut write = || {
            let line = line_of(value)?;
            for candidate in &mut self.candidates {
                candidate.checksum.update(&line);
            }
            self.output.write_all(&line)
        };
        write().map_err(|error| BackupError::file("write", &self.path)(error))
    }
}

fn line_of(value: &impl Serialize) -> io::Result<Vec<u8>> {
    let mut line = serde_json::to_vec(value)?;
    line.push(b'\n');
    Ok(line)
}
