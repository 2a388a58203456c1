//! Writes the service's files below `/etc/cairn`.

use std::fs::{self, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, PermissionsExt, fchown};
use std::path::Path;

use cairn_disk::{parent_of, sync_dir};
use cairn_report::Failure;
use nix::unistd::User;

/// The users who may read a file, besides root.
#[derive(Debug, Clone, Copy)]
pub(super) enum Readers<'a> {
    All,
    /// The service's user, who owns the file.
    Service(&'a User),
    /// The service's group.
    Group(&'a User),
    Nobody,
}

/// Creates a directory that the service can enter, regardless of root's umask.
pub(super) fn create_public_dir(path: &Path) -> Result<(), Failure> {
    let create = || {
        fs::create_dir_all(path)?;
        fs::set_permissions(path, Permissions::from_mode(fs::metadata(path)?.mode() | 0o111))?;
        sync_dir(parent_of(path))
    };
    create().map_err(Failure::file("create", path))
}

/// Replaces a file atomically and durably.
pub(super) fn write(path: &Path, contents: &[u8], readers: Readers<'_>) -> Result<(), Failure> {
    let (owner, group, mode) = match readers {
        Readers::All => (None, None, 0o644),
        Readers::Service(user) => (Some(user.uid.as_raw()), Some(user.gid.as_raw()), 0o600),
        Readers::Group(user) => (None, Some(user.gid.as_raw()), 0o640),
        Readers::Nobody => (None, None, 0o600),
    };
    let replace = || -> io::Result<()> {
        let mut file = tempfile::NamedTempFile::new_in(parent_of(path))?;
        file.write_all(contents)?;
        fchown(&file, owner, group)?;
        file.as_file().set_permissions(Permissions::from_mode(mode))?;
        file.as_file().sync_all()?;
        file.persist(path)?;
        sync_dir(parent_of(path))
    };
    replace().map_err(Failure::file("write", path))
}
