use std::time::Duration;

use cairn_proto::records::{Attributes, DEFAULT_OWNER};
use nix::unistd::{getgid, getuid};

use crate::filesystem::{FileAttributes, FileSystemOptions};

/// Default of [`MountOptions::deadline`].
const DEADLINE: Duration = Duration::from_secs(30);

/// Overrides for the owner, group and permissions of every file and of the directory. The kernel checks access against
/// these values. The stored attributes do not change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct ShownAttributes {
    /// The user ID to report as the owner.
    pub uid: Option<u32>,
    /// The group ID to report.
    pub gid: Option<u32>,
    /// The permission bits to clear from `0o777`. The result is reported as the mode.
    pub umask: Option<u32>,
}

impl ShownAttributes {
    /// Returns `file` with the overrides applied. A file without an owner belongs to the user who runs the mount.
    pub(super) fn apply_to(self, file: FileAttributes) -> FileAttributes {
        FileAttributes { attributes: self.of(file.attributes), ..file }
    }

    /// Returns the attributes against which access to a file or directory with the `stored` ones is checked.
    pub(super) fn of(self, stored: Attributes) -> Attributes {
        let known = |id| Some(id).filter(|id| *id != DEFAULT_OWNER);
        let uid = self.uid.or(known(stored.uid)).unwrap_or_else(|| getuid().as_raw());
        let gid = self.gid.or(known(stored.gid)).unwrap_or_else(|| getgid().as_raw());
        // The permissions of a link have no effect.
        let umask = self.umask.filter(|_| !stored.is_symlink());
        let mode = umask.map_or(stored.mode, |umask| 0o777 & !umask);
        Attributes { mode, uid, gid, ..stored }.with_type_of(&stored)
    }
}

/// The options for [`Mount::new`](super::Mount::new).
#[derive(Debug, Clone)]
#[allow(clippy::struct_excessive_bools, reason = "the flags are independent options")]
pub struct MountOptions {
    /// Whether other users may access the mount, subject to file permissions.
    pub allow_other: bool,
    /// Whether to expose the `user.cairn.*` extended attributes. This makes the kernel request `security.capability`
    /// before it writes to a file.
    pub shows_extended_attributes: bool,
    /// Timeout of a request that makes no progress. Writes and commits have
    /// [`FileSystemOptions::write_timeout`] instead.
    pub deadline: Duration,
    /// Whether to mount read-only, so that changes fail with EROFS.
    pub read_only: bool,
    /// Whether to forbid executing programs from the mount (`noexec`).
    pub refuses_programs: bool,
    /// Whether the kernel refuses to follow the mount's symbolic links (`nosymfollow`).
    pub refuses_symlinks: bool,
    /// The source name in the mount table. The default is `cairn`.
    pub source: Option<String>,
    /// Overrides for the owner and permissions of all files.
    pub shown: ShownAttributes,
    /// The options of the underlying file system, such as the layout of new files and the memory limit.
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
            refuses_symlinks: false,
            source: None,
            shown: ShownAttributes::default(),
            files: FileSystemOptions::default(),
        }
    }
}
