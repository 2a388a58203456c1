//! Decides what the user of a connection may see and change.
//!
//! A state of a key is visible only if the modes allowed that then, and allow it at the place where the file and each
//! of its directories are now. An owner has every permission, because `chmod` would give it.

use std::sync::Arc;

use cairn_proto::Refusal;
use cairn_proto::records::{Attributes, DELIMITER, KeyEntry, UploadKey, parent_markers};
use futures_util::future::BoxFuture;
use tokio::time::Instant;

use super::connection::Connection;
use super::key_history::{Fate, Freshness, KeyHistory, NOW};
use crate::filesystem::{READ, SEARCH, STICKY_BIT, WRITE};

/// Maximum number of renames that one decision follows in a row. Beyond it, access is refused.
const MOVES_LIMIT: usize = 8;

/// The decisions for one request.
#[derive(Clone, Copy)]
pub(super) struct Permissions<'a> {
    connection: &'a Connection,
    freshness: Freshness,
    /// The number of renames that led to this decision.
    moves: usize,
}

impl Connection {
    /// Returns the decisions for the present, which includes every response that has arrived. `applied_index` is the
    /// log index of the response to be checked, if it has one.
    pub(super) fn permissions(&self, applied_index: Option<u64>) -> Permissions<'_> {
        Permissions { connection: self, freshness: Freshness { time: Instant::now(), index: applied_index }, moves: 0 }
    }

    pub(super) fn is_in_scope(&self, key: &str) -> bool {
        key.starts_with(&self.scope) && UploadKey::parse(key).is_none()
    }
}

/// The decisions about one set of attributes.
impl Permissions<'_> {
    pub(super) fn owns(self, stored: Attributes) -> bool {
        let caller = &self.connection.caller;
        caller.user.is_root() || caller.user.uid == caller.shown.of(stored).uid
    }

    pub(super) fn permits(self, wanted: u32, stored: Attributes) -> bool {
        let caller = &self.connection.caller;
        self.owns(stored) || caller.user.has(wanted, &caller.shown.of(stored))
    }

    /// Returns whether `chmod`, `chgrp` and `touch` could turn the attributes `old` into `new`.
    pub(super) fn may_change_attributes(self, old: Attributes, new: Attributes) -> bool {
        let user = &self.connection.caller.user;
        if self.owns(old) {
            return user.is_root() || (old.uid == new.uid && (old.gid == new.gid || user.is_in(new.gid)));
        }
        access(old) == access(new) && self.permits(WRITE, old)
    }
}

/// The decisions about reading.
impl<'a> Permissions<'a> {
    /// Returns whether the user may examine `key` as it was at log `index`, as `stat` does.
    pub(super) async fn may_look_up(self, key: &str, index: u64) -> Result<bool, Refusal> {
        Ok(self.connection.is_in_scope(key) && self.had_scope(index).await? && self.may_reach(key, index).await?)
    }

    /// Returns whether the user may learn that `key` existed at log `index`, as a walk from the scope would show it.
    pub(super) async fn may_list(self, key: &str, index: u64) -> Result<bool, Refusal> {
        if !self.may_look_up(key, index).await? {
            return Ok(false);
        }
        for (directory, entry) in parent_markers(key).zip(parent_markers(key).skip(1).chain([key])) {
            // Users know the names of their own entries, as in a `/home` with mode 711.
            if directory.starts_with(&self.connection.scope)
                && !self.may_use(directory, index, READ).await?
                && !self.entry(entry, index).await?.is_some_and(|entry| self.owns(entry.attributes))
            {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Returns whether the user may list the entries that the directory `marker` has now.
    pub(super) async fn may_open_directory(self, marker: &str) -> Result<bool, Refusal> {
        Ok(marker.len() <= self.connection.scope.len()
            || (self.may_look_up(marker, NOW).await? && self.may_use(marker, NOW, READ | SEARCH).await?))
    }

    /// Returns whether the user may read the contents that `key` had at log `index`.
    pub(super) async fn may_read(self, key: &str, index: u64) -> Result<bool, Refusal> {
        Ok(self.may_look_up(key, index).await? && self.may_use(key, index, READ).await?)
    }

    /// Like [`Self::may_read`], for a refused or unfinished version that was saved at log `index`.
    pub(super) async fn may_read_saved(self, key: &str, index: u64, saved: Attributes) -> Result<bool, Refusal> {
        Ok(self.permits(READ, saved) && self.may_read(key, index).await?)
    }

    /// Returns the entry that `key` had at log `index`.
    pub(super) async fn entry(self, key: &str, index: u64) -> Result<Option<KeyEntry>, Refusal> {
        Ok(self.history(key).await?.and_then(|history| Some(history.at(index)?.entry)))
    }

    pub(super) async fn history(self, key: &str) -> Result<Option<Arc<KeyHistory>>, Refusal> {
        Ok(self.connection.histories.get(&self.connection.client, key, self.freshness).await?)
    }

    /// Returns false if the scope's name belonged to another directory at log `index`, such as an earlier volume. Modes
    /// keep all users but root out of that.
    async fn had_scope(self, index: u64) -> Result<bool, Refusal> {
        let Connection { caller, scope, .. } = self.connection;
        if !caller.user.is_root() || caller.path.is_empty() {
            return Ok(true);
        }
        let Some(history) = self.history(scope).await? else { return Ok(true) };
        let Some(present) = history.at(NOW) else { return Ok(true) };
        Ok(history.deciding(index).all(|version| version.entry.file == present.entry.file))
    }

    /// Returns whether the user may enter all directories above `key` as they were at log `index`.
    async fn may_reach(self, key: &str, index: u64) -> Result<bool, Refusal> {
        for marker in parent_markers(key) {
            if !self.may_use(marker, index, SEARCH).await? && !self.is_bypassed(marker, index).await? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Returns whether `marker` is above the scope and closed to the user, who has thus come through a bind mount.
    async fn is_bypassed(self, marker: &str, index: u64) -> Result<bool, Refusal> {
        let scope = &self.connection.scope;
        if marker == scope || !scope.starts_with(marker) {
            return Ok(false);
        }
        let states = self.entry(marker, index).await?.zip(self.entry(marker, NOW).await?);
        Ok(states.is_some_and(|(then, now)| then.file == now.file && !self.permits(SEARCH, now.attributes)))
    }

    /// Returns whether the user had the `wanted` permissions on the file or directory that had `key` at log `index`, and
    /// still has them. Does not examine the directories above `key`.
    fn may_use<'b>(self, key: &'b str, index: u64, wanted: u32) -> BoxFuture<'b, Result<bool, Refusal>>
    where
        'a: 'b,
    {
        Box::pin(async move {
            if self.connection.caller.user.is_root() {
                return Ok(true);
            }
            let is_directory = key.ends_with(DELIMITER);
            // As in the mount, a marker above the rights of its access key does not apply.
            let Some(history) = self.history(key).await? else { return Ok(is_directory) };
            if is_directory
                && history.at(index).is_none()
                && (!self.permits(wanted, unmarked()) || history.has_gap(&self.connection.client, key, index).await?)
            {
                return Ok(false);
            }
            for version in history.deciding(index) {
                let is_reachable = match &version.fate {
                    Fate::Stayed => true,
                    Fate::Moved(key) => self.may_follow(key.as_str(), version.entry.file, wanted).await?,
                    Fate::Lost => false,
                };
                if !is_reachable || !self.permits(wanted, version.entry.attributes) {
                    return Ok(false);
                }
            }
            Ok(true)
        })
    }

    /// Returns whether the user has the `wanted` permissions on `file`, which has moved to `key`.
    async fn may_follow(self, key: &str, file: u64, wanted: u32) -> Result<bool, Refusal> {
        let last = self.history(key).await?.and_then(|history| Some(history.last_of(file)?.last));
        let Some(index) = last.filter(|_| self.moves < MOVES_LIMIT) else { return Ok(false) };
        let moved = Self { moves: self.moves + 1, ..self };
        Ok(moved.may_reach(key, index).await? && moved.may_use(key, index, wanted).await?)
    }
}

/// The decisions about directory entries.
impl Permissions<'_> {
    /// Returns whether the user could turn the file `old` under `key` into `new`, in place or by its name.
    pub(super) async fn may_replace(self, key: &str, old: Attributes, new: Attributes) -> Result<bool, Refusal> {
        if old.kind() == new.kind() && self.may_change_attributes(old, new) {
            return Ok(true);
        }
        // Replacing a marker changes the directory itself, and not its name.
        Ok(!key.ends_with(DELIMITER)
            && self.may_change_name(key, Some(old)).await?
            && self.may_change_name(key, Some(new)).await?)
    }

    /// Returns whether the user may add the name `key` to its directory. With the attributes of a `file`, returns
    /// whether they may also remove that file from there.
    pub(super) async fn may_change_name(self, key: &str, file: Option<Attributes>) -> Result<bool, Refusal> {
        let Connection { caller, prefix, scope, .. } = self.connection;
        if key == scope || !self.may_look_up(key, NOW).await? {
            return Ok(false);
        }
        let mut markers = Vec::new();
        for marker in parent_markers(key).filter(|marker| marker.len() > prefix.len()) {
            markers.push(self.entry(marker, NOW).await?.map(|entry| entry.attributes));
        }
        let root = caller.files.directory().attributes;
        let directories = if caller.files.options.directories {
            [Some(markers.last().map_or(root, |parent| parent.unwrap_or_else(unmarked))), None]
        } else {
            // The kernel checks the root, and the mount the innermost directory that has a marker.
            [Some(root), markers.into_iter().flatten().next_back()]
        };
        Ok(directories.into_iter().flatten().all(|directory| {
            let is_sticky = caller.shown.of(directory).mode & STICKY_BIT != 0 && !self.owns(directory);
            self.permits(WRITE | SEARCH, directory) && !(is_sticky && file.is_some_and(|file| !self.owns(file)))
        }))
    }
}

/// Returns the attributes of a directory that has no marker.
pub(super) fn unmarked() -> Attributes {
    Attributes::default().without_marker()
}

const fn access(file: Attributes) -> [u32; 3] {
    [file.mode, file.uid, file.gid]
}
