//! Writer for the list of a new backup.

use std::io::{self, BufWriter, Write};
use std::path::{Path, PathBuf};

use cairn_disk::{AtomicFile, parent_of, sync_dir};
use serde::Serialize;

use super::format::{FORMAT, Frame, Header, Record};
use crate::error::BackupError;
use crate::scope::Scope;

/// A writer for a backup list. The file appears only at [`Self::publish`], so an interrupted backup leaves no list.
pub(crate) struct ListWriter {
    draft: BufWriter<AtomicFile>,
    checksum: blake3::Hasher,
    path: PathBuf,
}

impl ListWriter {
    pub(crate) fn create(path: &Path, cluster: String, scope: Scope) -> Result<Self, BackupError> {
        let draft = AtomicFile::create(path).map_err(BackupError::file("create", path))?;
        let mut list = Self { draft: BufWriter::new(draft), checksum: blake3::Hasher::new(), path: path.to_owned() };
        list.write_line(&Frame::Backup(Header { format: FORMAT, cluster, scope }))?;
        Ok(list)
    }

    pub(crate) fn add(&mut self, record: &Record) -> Result<(), BackupError> {
        self.write_line(record)
    }

    /// Syncs all blob copies and their directory entries, then publishes the list durably.
    pub(crate) fn publish(mut self) -> Result<(), BackupError> {
        self.write_line(&Frame::End { blake3: self.checksum.finalize().to_hex().to_string() })?;
        let publish = || {
            let draft = self.draft.into_inner().map_err(io::IntoInnerError::into_error)?;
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
            let mut line = serde_json::to_vec(value)?;
            line.push(b'\n');
            self.checksum.update(&line);
            self.draft.write_all(&line)
        };
        write().map_err(|error| BackupError::file("write", &self.path)(error))
    }
}
