//! The modes, owners and extended attributes of local files.

use std::fs::{File, Metadata};
use std::io;
use std::os::unix::fs::{MetadataExt, fchown};
use std::path::Path;
use std::sync::LazyLock;

use cairn_proto::records::{USER_ATTRIBUTE_PREFIX, UserAttributeChange, UserAttributes};
use nix::sys::stat::{Mode, umask};
use rustix::buffer::spare_capacity;
use rustix::fs::{XattrFlags, fremovexattr, fsetxattr, getxattr, listxattr};
use rustix::io::Errno;

/// The limit of Linux for the list of a file's attribute names, and for one value.
const SYSTEM_LIMIT_BYTES: usize = 64 << 10;
/// The extended attribute that holds a file's POSIX ACL.
const ACL: &str = "system.posix_acl_access";

/// Returns the mode of a new file for which a program requests `mode`.
pub(super) fn without_umask(mode: u32) -> u32 {
    // The umask can only be read by setting it. A file that another thread creates meanwhile is private.
    static MASK: LazyLock<Mode> = LazyLock::new(|| {
        let mask = umask(Mode::S_IRWXG | Mode::S_IRWXO);
        umask(mask);
        mask
    });
    mode & !MASK.bits()
}

/// Gives `file` the owner, group and ACL of the file at `path`, which has `metadata`. Returns false if this process
/// may not.
pub(super) fn copy_access(file: &File, path: &Path, metadata: &Metadata) -> io::Result<bool> {
    let own = file.metadata()?;
    if (own.uid(), own.gid()) != (metadata.uid(), metadata.gid())
        && fchown(file, Some(metadata.uid()), Some(metadata.gid())).is_err()
    {
        return Ok(false);
    }
    let mut acl = Vec::with_capacity(SYSTEM_LIMIT_BYTES);
    let copied = match getxattr(path, ACL, spare_capacity(&mut acl)) {
        Ok(_) => fsetxattr(file, ACL, &acl, XattrFlags::empty()),
        // The new file may have inherited an ACL from its directory.
        Err(Errno::NODATA) => fremovexattr(file, ACL),
        Err(error) => Err(error),
    };
    match copied {
        Ok(()) | Err(Errno::NODATA | Errno::NOTSUP) => Ok(true),
        Err(error) => Err(error.into()),
    }
}

/// Reads the attributes of a file or directory. Fails if they exceed the cluster's size limit.
pub(super) fn read_user_attributes(path: &Path) -> io::Result<UserAttributes> {
    let (mut attributes, mut names) = (UserAttributes::default(), Vec::with_capacity(SYSTEM_LIMIT_BYTES));
    match listxattr(path, spare_capacity(&mut names)) {
        Ok(_) | Err(Errno::NOTSUP) => {}
        Err(error) => return Err(error.into()),
    }
    for name in names.split(|byte| *byte == 0).filter(|name| name.starts_with(USER_ATTRIBUTE_PREFIX.as_bytes())) {
        let mut value = Vec::with_capacity(SYSTEM_LIMIT_BYTES);
        getxattr(path, name, spare_capacity(&mut value))?;
        let change = UserAttributeChange::Set(name.try_into().map_err(io::Error::other)?, value.into());
        attributes = attributes.with_change(&change).map_err(io::Error::other)?;
    }
    Ok(attributes)
}

/// Adds `attributes` to a file or directory, whose mode must still allow writing.
pub(super) fn write_user_attributes(file: &File, attributes: &UserAttributes) -> io::Result<()> {
    attributes.iter().try_for_each(|(name, value)| Ok(fsetxattr(file, name.as_bytes(), value, XattrFlags::empty())?))
}
