use std::time::Duration;

use crate::filesystem::{FileAttributes, FileSystemOptions};

/// Default of [`MountOptions::deadline`].
const DEADLINE: Duration = Duration::from_secs(30);

/// What a mount shows of every file, and of the directory, in place of what is kept. The kernel decides by it who may do what.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct ShownAttributes {
    /// Owner.
    pub uid: Option<u32>,
    /// Group.
    pub gid: Option<u32>,
    /// Permissions that nobody has; everybody has all others.
    pub umask: Option<u32>,
}

impl ShownAttributes {
    /// `file` as it is shown.
    pub(super) fn of(self, mut file: FileAttributes) -> FileAttributes {
        file.attributes.uid = self.uid.unwrap_or(file.attributes.uid);
        file.attributes.gid = self.gid.unwrap_or(file.attributes.gid);
        file.attributes.mode = self.umask.map_or(file.attributes.mode, |umask| 0o777 & !umask);
        file
    }
}

/// How a directory is mounted.
#[derive(Debug, Clone)]
#[allow(clippy::struct_excessive_bools, reason = "each is a choice of its own")]
pub struct MountOptions {
    /// Let other users in; file permissions then count.
    pub allow_other: bool,
    /// Extended attributes tell what a file is in the store. The kernel then asks for attributes at every write, too.
    pub shows_extended_attributes: bool,
    /// How long a request may wait without progress.
    pub deadline: Duration,
    /// Changes are refused with EROFS.
    pub read_only: bool,
    /// No program is run from there.
    pub refuses_programs: bool,
    /// What the mount table names as its source; `None`: `cairn`.
    pub source: Option<String>,
    /// Owner and permissions that all files are shown with.
    pub shown: ShownAttributes,
    /// The file system under the mount: layout of new files, memory, owner of the directory.
    pub files: FileSystemOptions,
}

impl Default for MountOptions {
    fn default() -> Self {
        Self {
            allow_other: false,
            shows_extended_attributes: false,
            deadline: DEADLINE,
            read_only: false,
            refuses_programs: false,
            source: None,
            shown: ShownAttributes::default(),
            files: FileSystemOptions::default(),
        }
    }
}
