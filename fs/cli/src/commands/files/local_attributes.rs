//! The `user.*` extended attributes of local files.

use std::fs::File;
use std::io;
use std::path::Path;

use cairn_proto::records::{USER_ATTRIBUTE_PREFIX, UserAttributeChange, UserAttributes};
use rustix::buffer::spare_capacity;
use rustix::fs::{XattrFlags, fsetxattr, getxattr, listxattr};
use rustix::io::Errno;

/// The limit of Linux for the list of a file's attribute names, and for one value.
const SYSTEM_LIMIT_BYTES: usize = 64 << 10;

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
