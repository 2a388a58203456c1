//! The part of the cluster in which `cairn undo` looks for a change.

use std::fs::File;
use std::path::PathBuf;

use cairn_mount::fuse::read_open_files;
use cairn_proto::records::{DELIMITER, Key, common_directory};
use cairn_proto::wire::OpenFile;
use cairn_report::Failure;
use nix::unistd::{AccessFlags, eaccess};

use crate::names::Name;

/// A file or a directory, which need not exist.
#[derive(Debug, Clone, Copy)]
pub(super) struct Place<'a> {
    /// The key if the place is a file.
    pub(super) name: &'a str,
    /// The start of the keys if the place is a directory.
    pub(super) prefix: &'a str,
    /// The command's argument, in whose form keys are printed.
    pub(super) given: &'a Name,
}

impl<'a> Place<'a> {
    pub(super) fn of(given: &'a Name) -> Self {
        // The accident may have replaced the directory at a path with a file.
        let file = given.text().strip_suffix(DELIMITER).filter(|_| given.mount().is_some() && !given.is_top());
        Self { name: file.unwrap_or(given.text()), prefix: given.prefix(), given }
    }

    /// Returns the keys that begin with `prefix`.
    pub(super) const fn directory(prefix: &'a str, given: &'a Name) -> Self {
        Self { name: prefix, prefix, given }
    }

    /// Returns the end of a command that names this place.
    pub(super) fn operand(&self) -> String {
        self.given.absolute_operand(self.name)
    }

    fn contains(&self, key: &Key) -> bool {
        key.as_str() == self.name || key.as_str().starts_with(self.prefix)
    }

    /// Waits until the mount has sent its deferred attribute changes, which may be the end of the accident. Returns the
    /// caller's files that it has not committed, with their whole keys.
    pub(super) fn flush(&self) -> Result<Vec<OpenFile>, Failure> {
        let Some((root, top)) = self.in_mount() else { return Ok(Vec::new()) };
        File::open(&root).and_then(|directory| directory.sync_all()).map_err(Failure::file("sync", &root))?;
        let files = read_open_files(&root).map_err(Failure::file("list the open files in", &root))?;
        Ok(files.into_iter().map(|file| OpenFile { key: format!("{top}{}", file.key), ..file }).collect())
    }

    /// Returns a directory of the mount that contains this place and that the user may open, with the start of its keys.
    fn in_mount(&self) -> Option<(PathBuf, &str)> {
        let (root, top) = self.given.mount()?;
        let below = self.given.local_path(self.prefix).filter(|_| eaccess(root, AccessFlags::R_OK).is_err());
        Some(below.map_or((root.to_owned(), top), |path| (path, self.prefix)))
    }

    /// Like [`Self::operand`], for a place that also contains `keys`.
    pub(super) fn widened<'k>(&self, keys: impl Iterator<Item = &'k Key>) -> String {
        let outside = keys.filter(|key| !self.contains(key));
        let directory = outside.map(Key::as_str).fold(self.prefix, common_directory);
        if directory == self.prefix { self.operand() } else { self.given.absolute_operand(directory) }
    }
}
