//! Applies the modes of the directories that the kernel does not see to the users of a mount with `allow_other`.
//!
//! The kernel shares its caches between users. So it may not cache what a check guards: the attributes of a root below
//! a private directory, and in a flat mount the listing and the names of the keys in directories.

use std::ffi::OsStr;
use std::sync::Arc;

use cairn_client::ClientError;
use cairn_proto::records::Attributes;
use fuser::Request;

use super::Adapter;
use crate::filesystem::{FileAttributes, FileSystem, FsError, READ, SEARCH, STICKY_BIT, User, WRITE};
use crate::fuse::options::ShownAttributes;

/// The user and group of a request that names none.
const NOBODY: u32 = u32::MAX;
/// The bits with which all users may enter a directory.
const SEARCH_BY_ALL: u32 = 0o111;

/// The use of a name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum NameUse {
    LookUp,
    List,
    /// Deleting, renaming or replacing its file.
    Remove,
}

/// The checks for the user of one request.
#[derive(Clone)]
pub(super) struct DirectoryGuard {
    files: Arc<FileSystem>,
    shown: ShownAttributes,
    /// `None` if the mount has only one user.
    user: Option<User>,
}

impl Adapter {
    pub(super) fn guard(&self, request: &Request) -> DirectoryGuard {
        let user = user_of(request);
        DirectoryGuard { files: self.files.clone(), shown: self.shown, user: self.allows_others.then_some(user) }
    }

    /// Returns whether each use of `name` needs a lookup, in which it is checked.
    pub(super) fn guards_name(&self, name: &OsStr) -> bool {
        self.allows_others && self.files.key_in_directory(name).is_some()
    }

    /// Returns whether users may see different listings.
    pub(super) fn guards_listing(&self) -> bool {
        self.allows_others && !self.files.options.directories
    }
}

impl DirectoryGuard {
    /// Returns the current attributes of the root. Fails if the user may not enter a directory above it.
    pub(super) async fn root(&mut self) -> Result<FileAttributes, FsError> {
        let Some(user) = &mut self.user else { return Ok(self.files.directory()) };
        let mut is_open = true;
        for directory in self.files.markers_above_root().await {
            let directory = self.shown.of(directory);
            is_open &= directory.mode & SEARCH_BY_ALL == SEARCH_BY_ALL;
            if !user.may(SEARCH, &directory).await {
                return Err(denied());
            }
        }
        Ok(FileAttributes { is_committed: is_open, ..self.files.directory() })
    }

    /// Fails unless the directories of the key that `name` stands for allow `usage`.
    pub(super) async fn check(&mut self, name: &OsStr, usage: NameUse) -> Result<(), FsError> {
        if self.allows(name, usage).await? { Ok(()) } else { Err(denied()) }
    }

    /// Returns whether the directories of the key that `name` stands for allow `usage`.
    pub(super) async fn allows(&mut self, name: &OsStr, usage: NameUse) -> Result<bool, FsError> {
        let Some(user) = self.user.as_mut().filter(|user| !user.is_root()) else { return Ok(true) };
        let Some(key) = self.files.key_in_directory(name) else { return Ok(true) };
        let markers = self.files.markers_above(&key).await?;
        let directories: Vec<Attributes> = markers.into_iter().map(|marker| self.shown.of(marker)).collect();
        for directory in &directories {
            if !user.may(if usage == NameUse::List { READ | SEARCH } else { SEARCH }, directory).await {
                return Ok(false);
            }
        }
        let Some(parent) = directories.last().filter(|_| usage == NameUse::Remove) else { return Ok(true) };
        // The kernel has just looked the name up. If it found no such key, the name is an ordinary one of the root.
        let Some(file) = self.files.known_attributes(&key) else { return Ok(true) };
        let is_owner = [parent.uid, self.shown.of(file).uid].contains(&user.uid);
        Ok((parent.mode & STICKY_BIT == 0 || is_owner) && user.may(WRITE, parent).await)
    }
}

pub(super) fn user_of(request: &Request) -> User {
    User::new(request.uid().unwrap_or(NOBODY), request.gid().unwrap_or(NOBODY), request.pid())
}

fn denied() -> FsError {
    let why = "the mode of a directory above it excludes the user".to_owned();
    ClientError::AccessDenied { what: "use the file", why }.into()
}
