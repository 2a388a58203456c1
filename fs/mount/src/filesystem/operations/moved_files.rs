//! Gives sessions and open files the names to which other clients have renamed them.
//!
//! Only names depend on this. A commit reaches its file through its anchor, whatever the mount knows.

use std::sync::Arc;
use std::time::Duration;

use cairn_client::Anchor;
use cairn_proto::records::{Key, KeyChange, KeyEvent};
use tokio::time::timeout;

use super::FileSystem;
use crate::filesystem::inodes::InodeFile;
use crate::filesystem::kernel::Invalidation;
use crate::filesystem::names::{Suspect, Turn};
use crate::filesystem::posix::{FsError, Inode, while_caller_waits};
use crate::filesystem::store::BlobStore;
use crate::filesystem::writing::WriteSession;

/// The longest time for which suspects delay the watch. The remaining ones are followed after its next message.
const FOLLOW_TIME_LIMIT: Duration = Duration::from_millis(500);

impl<S: BlobStore> FileSystem<S> {
    /// Records the objects that another client's change may have renamed or deleted.
    pub(super) fn suspect_moves(&self, change: &KeyChange) {
        let key = &change.key;
        let file = match &change.event {
            KeyEvent::Attributes(_) => return,
            KeyEvent::Created(entry) | KeyEvent::Replaced(entry) => Some(entry.file),
            KeyEvent::Removed => None,
        };
        if !matches!(change.event, KeyEvent::Created(_)) {
            self.suspects.count_removal();
        }
        let is_marker = key.as_str().ends_with('/');
        let mut sessions = if is_marker && file.is_none() { self.sessions.below(key) } else { Vec::new() };
        sessions.extend(self.sessions.bound(key).filter(|bound| bound.anchor() != file.map(Anchor::File)));
        for session in sessions {
            self.suspects.add(Suspect::Session(session.number()));
        }
        let Some(file) = file else { return };
        for (inode, node) in self.used_elsewhere(key, file) {
            self.suspects.add(match node {
                InodeFile::Session(session) => Suspect::Session(session.number()),
                InodeFile::Committed { .. } => Suspect::Inode(inode),
            });
        }
        if is_marker && let Some(inode) = self.directories.known_elsewhere(key.as_str(), file) {
            self.suspects.add(Suspect::Inode(inode));
        }
    }

    /// Records all sessions and open files as suspects. Directories are compared with the store when they are used.
    pub(super) fn suspect_all_files(&self) {
        self.suspects.count_removal();
        let sessions = self.sessions.live().into_iter().map(|session| Suspect::Session(session.number()));
        for suspect in sessions.chain(self.inodes.with_readers().into_iter().map(Suspect::Inode)) {
            self.suspects.add(suspect);
        }
    }

    /// Asks the store about the suspects, for a limited time.
    pub(super) async fn follow_suspects(&self) {
        let mut suspects = self.suspects.list();
        // A session that only waits for a repeated open must keep its name until then.
        suspects.retain(|(suspect, _)| match suspect {
            Suspect::Session(number) => self.sessions.get(*number).is_none_or(|session| session.was_opened()),
            Suspect::Inode(_) => true,
        });
        if suspects.is_empty() {
            return;
        }
        // A directory takes its subdirectories along, so it goes before them.
        suspects.sort_by_cached_key(|(suspect, _)| match suspect {
            Suspect::Inode(inode) => self.directories.get(*inode).ok().map(|record| record.path),
            Suspect::Session(_) => None,
        });
        let following = async {
            // The kernel must not reach the moved objects by their old names.
            if let Some(kernel) = self.kernel.kernel() {
                kernel.flush().await;
            }
            for (suspect, ticket) in suspects {
                match self.follow_suspect(suspect).await {
                    Ok(_) => self.suspects.clear(suspect, ticket),
                    Err(error) => tracing::debug!(?suspect, %error, "cannot check for a rename; retrying later"),
                }
            }
        };
        if timeout(FOLLOW_TIME_LIMIT, following).await.is_err() {
            tracing::debug!("postponing the remaining checks for renames");
        }
    }

    async fn follow_suspect(&self, suspect: Suspect) -> Result<bool, FsError> {
        match suspect {
            Suspect::Session(number) => match self.sessions.get(number) {
                Some(session) => self.follow_session(&session).await,
                None => Ok(false),
            },
            Suspect::Inode(inode) => {
                let _held = self.hold_inode(inode, Turn::AfterRenames).await?;
                if inode.is_directory() { self.follow_directory(inode).await } else { self.follow_file(inode).await }
            }
        }
    }

    /// Updates the name of a session. Returns true if it has changed.
    pub(super) async fn follow_session(&self, session: &Arc<WriteSession<S>>) -> Result<bool, FsError> {
        let known = session.name();
        let Some(anchor) = session.anchor().filter(|_| session.was_opened()) else { return Ok(false) };
        let Some(followed) = while_caller_waits(self.store.cluster().follow_key(&known.key, anchor)).await? else {
            return Ok(false);
        };
        if followed.key.as_ref() != Some(&known.key) || !followed.exists {
            self.inodes.mark_moved(session.inode());
        }
        if !self.sessions.relocate(session, (&known, anchor), &followed) {
            self.suspects.add(Suspect::Session(session.number()));
        }
        let current = session.name();
        if current != known {
            self.forget_name(&known.key);
            if !current.is_displaced {
                self.inodes.relocate(session.inode(), &current.key);
            }
        }
        Ok(current != known)
    }

    /// Updates the key of a file that is open. Returns true if it has changed. Any other file is reached by its name,
    /// which the kernel must look up again.
    pub(super) async fn follow_file(&self, inode: Inode) -> Result<bool, FsError> {
        let (key, file) = match self.inodes.in_use(self.inodes.home(inode)).into_iter().find(|used| used.0 == inode) {
            None => return Ok(false),
            Some((_, InodeFile::Session(session))) => return self.follow_session(&session).await,
            Some((_, InodeFile::Committed { key, entry })) => (key, entry.file),
        };
        let followed = while_caller_waits(self.store.cluster().follow_key(&key, Anchor::File(file))).await?;
        let moved = followed.filter(|followed| followed.exists).and_then(|followed| followed.key);
        let Some(moved) = moved.filter(|moved| *moved != key) else { return Ok(false) };
        if self.inodes.get(inode).is_some_and(|node| node.key() == key) {
            self.forget_name(&key);
            self.inodes.mark_moved(inode);
            self.inodes.relocate(inode, &moved);
            self.invalidate_later(vec![Invalidation::Attributes(inode)]);
        }
        Ok(true)
    }

    /// Returns the key of `inode` if another client has taken a name from the file while it was open.
    pub(super) async fn key_if_moved(&self, inode: Inode, caller: u32) -> Result<Option<Key>, FsError> {
        let has_just_moved = match self.inodes.get(inode) {
            Some(InodeFile::Session(session)) if session.stored().is_some() => self.follow_session(&session).await?,
            _ => false,
        };
        // The repeated request of caller 0 cannot be recognised, and would be refused again.
        let has_moved = has_just_moved || (caller != 0 && self.inodes.has_moved_while_open(inode));
        Ok(if has_moved { self.inodes.get(inode).map(|node| node.key()) } else { None })
    }

    /// Runs a request on `inode`, and repeats it if it failed because the file is open and has been renamed.
    pub(super) async fn at_current_key<T, F>(&self, inode: Inode, request: impl Fn() -> F) -> Result<T, FsError>
    where
        F: Future<Output = Result<T, FsError>>,
    {
        let key = || self.inodes.get(inode).map(|node| node.key());
        let known = key();
        match request().await {
            Err(FsError::LookAgain) => {}
            result => return result,
        }
        if self.follow_file(inode).await? || key() != known { request().await } else { Err(FsError::LookAgain) }
    }

    /// Takes `key` from its session if there is a sign that the session's file has left it.
    pub(super) async fn release_vacated_key(&self, key: &Key) -> Result<(), FsError> {
        let Some(session) = self.sessions.bound(key) else { return Ok(()) };
        let entries = session.stored().zip(self.store.known_stamped_entry(key));
        if entries.is_some_and(|(own, known)| own.file != known.entry.file)
            || self.suspects.contains(Suspect::Session(session.number()))
        {
            self.follow_session(&session).await?;
        }
        Ok(())
    }

    /// Moves the session of `file` to `key`, under which a lookup has found the file.
    pub(super) async fn fetch_session(&self, key: &Key, file: u64) -> Result<(), FsError> {
        for (_, node) in self.used_elsewhere(key, file) {
            if let InodeFile::Session(session) = node {
                self.follow_session(&session).await?;
            }
        }
        Ok(())
    }

    /// Returns the inodes through which `file` is in use although `key` does not refer to them.
    fn used_elsewhere(&self, key: &Key, file: u64) -> Vec<(Inode, InodeFile<S>)> {
        let mut used = Inode::of_file(file).map(|home| self.inodes.in_use(home)).unwrap_or_default();
        used.retain(|(_, node)| match node {
            InodeFile::Session(session) if session.has_ended() || session.has_failed() => false,
            InodeFile::Session(session) if session.name().is_displaced => true,
            node => node.key() != *key,
        });
        used
    }
}
