//! The facts with which the adapter checks permissions in the directories that the kernel does not see.

use std::ffi::OsStr;

use cairn_proto::records::{Attributes, DELIMITER, Key};

use super::FileSystem;
use crate::filesystem::names::DirectoryState;
use crate::filesystem::names::flat_names::key_of;
use crate::filesystem::posix::{FsError, Inode};

impl FileSystem {
    /// Returns the key that a flat mount shows as `name`, if that key is in a directory.
    pub(crate) fn key_in_directory(&self, name: &OsStr) -> Option<Key> {
        let name = name.as_encoded_bytes().contains(&b'%').then(|| key_of(name).ok())??;
        self.names.escaped_key(&name).filter(|key| key.as_str().contains(DELIMITER))
    }

    /// Returns the markers above `key` in a flat mount, outermost first.
    pub(crate) async fn markers_above(&self, key: &Key) -> Result<Vec<Attributes>, FsError> {
        self.names.markers_above(key).await
    }

    /// Returns the markers above the prefix, and updates that of the root.
    pub(crate) async fn markers_above_root(&self) -> Vec<Attributes> {
        self.names.markers_above_root().await
    }

    /// Returns the attributes of the file that the kernel knows under `key`.
    pub(crate) fn known_attributes(&self, key: &Key) -> Option<Attributes> {
        Some(self.inodes.attributes(self.inodes.inode_for_key(key)?).ok()?.attributes)
    }

    /// Returns the start of the keys in `directory`, without the mount's prefix. Fails for a removed directory, whose
    /// keys may belong to another one.
    pub(crate) async fn keys_below(&self, directory: Inode) -> Result<String, FsError> {
        let record = self.names.current_directory(directory).await?;
        if record.state == DirectoryState::Removed {
            return Err(FsError::NotFound);
        }
        Ok(record.path.as_str().to_owned())
    }

    /// Shows the mount's user as the owner of the root, regardless of the owner of its marker.
    pub(crate) fn ignore_root_owner(&self) {
        self.names.ignore_root_owner();
    }
}
