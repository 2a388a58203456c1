//! Follows the files and directories that other clients have renamed or removed.
//!
//! The watch makes an object a *suspect* until the store has been asked. Only names depend on this: a commit reaches
//! its file through its anchor, whatever the mount knows. A directory is identified by its marker.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use cairn_client::{Anchor, FollowedKey, FoundName};
use cairn_proto::records::{Key, KeyChange, KeyEvent};
use parking_lot::Mutex;
use tokio::time::timeout;

use super::Namespace;
use super::directory_path::{DirectoryPath, split_key};
use super::directory_table::{DirectoryRecord, DirectoryStamp, DirectoryState};
use super::guards::Turn;
use crate::filesystem::inodes::InodeFile;
use crate::filesystem::kernel::Invalidation;
use crate::filesystem::posix::{FsError, Inode, while_caller_waits};
use crate::filesystem::writing::WriteSession;

/// The longest time for which suspects delay the watch. The remaining ones are followed after its next message.
const FOLLOW_TIME_LIMIT: Duration = Duration::from_millis(500);

/// An object whose key may be outdated.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Suspect {
    /// The write session with this number.
    Session(u64),
    /// A directory, or a committed file that is open.
    Inode(Inode),
}

/// The suspects of a mount, each with the ticket of its latest report.
#[derive(Default)]
pub(super) struct MoveSuspects {
    tickets: Mutex<HashMap<Suspect, u64>>,
    next_ticket: AtomicU64,
    removals: AtomicU64,
}

impl MoveSuspects {
    fn add(&self, suspect: Suspect) {
        self.tickets.lock().insert(suspect, self.next_ticket.fetch_add(1, Ordering::Relaxed));
    }

    fn contains(&self, suspect: Suspect) -> bool {
        self.tickets.lock().contains_key(&suspect)
    }

    fn list(&self) -> Vec<(Suspect, u64)> {
        self.tickets.lock().iter().map(|(suspect, ticket)| (*suspect, *ticket)).collect()
    }

    /// Removes a suspect, unless it has been reported again since it got `ticket`.
    fn clear(&self, suspect: Suspect, ticket: u64) {
        let mut tickets = self.tickets.lock();
        if tickets.get(&suspect) == Some(&ticket) {
            tickets.remove(&suspect);
        }
    }

    /// Counts a report that a key may have lost its file.
    fn count_removal(&self) {
        self.removals.fetch_add(1, Ordering::SeqCst);
    }
}

impl Namespace {
    /// Records the objects that another client's change may have renamed or deleted.
    pub(crate) fn suspect_moves(&self, change: &KeyChange) {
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
        // The report of a session's first commit may arrive before the response.
        let is_first_commit = |bound: &WriteSession| {
            bound.stored().is_none() && change.event.entry().is_some_and(|entry| bound.is_of_file(entry))
        };
        let bound = self.sessions.bound(key);
        sessions.extend(bound.filter(|bound| !is_first_commit(bound) && bound.anchor() != file.map(Anchor::File)));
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
    pub(crate) fn suspect_all_files(&self) {
        self.suspects.count_removal();
        let sessions = self.sessions.live().into_iter().map(|session| Suspect::Session(session.number()));
        for suspect in sessions.chain(self.inodes.with_readers().into_iter().map(Suspect::Inode)) {
            self.suspects.add(suspect);
        }
    }

    /// Asks the store about the suspects, for a limited time.
    pub(crate) async fn follow_suspects(&self) {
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
    pub(crate) async fn follow_session(&self, session: &Arc<WriteSession>) -> Result<bool, FsError> {
        let known = session.name();
        let Some(anchor) = session.anchor().filter(|_| session.was_opened()) else { return Ok(false) };
        let followed = while_caller_waits(self.store.follow_key(&known.key, anchor)).await?;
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
    pub(crate) async fn follow_file(&self, inode: Inode) -> Result<bool, FsError> {
        let (key, file) = match self.inodes.in_use(self.inodes.home(inode)).into_iter().find(|used| used.0 == inode) {
            None => return Ok(false),
            Some((_, InodeFile::Session(session))) => return self.follow_session(&session).await,
            Some((_, InodeFile::Committed { key, entry })) => (key, entry.file),
        };
        let followed = while_caller_waits(self.store.follow_key(&key, Anchor::File(file))).await?;
        let Some(moved) = followed.key.filter(|moved| followed.exists && *moved != key) else { return Ok(false) };
        if self.inodes.get(inode).is_some_and(|node| node.key() == key) {
            self.forget_name(&key);
            self.inodes.mark_moved(inode);
            self.inodes.relocate(inode, &moved);
            self.kernel.invalidate_later(vec![Invalidation::Attributes(inode)]);
        }
        Ok(true)
    }

    /// Returns the key of `inode` if another client has taken a name from the file while it was open.
    pub(crate) async fn key_if_moved(&self, inode: Inode, caller: u32) -> Result<Option<Key>, FsError> {
        let has_just_moved = match self.inodes.get(inode) {
            Some(InodeFile::Session(session)) if session.stored().is_some() => self.follow_session(&session).await?,
            _ => false,
        };
        // The repeated request of caller 0 cannot be recognised, and would be refused again.
        let has_moved = has_just_moved || (caller != 0 && self.inodes.has_moved_while_open(inode));
        Ok(if has_moved { self.inodes.key(inode) } else { None })
    }

    /// Runs a request on `inode`, and repeats it if it failed because the file is open and has been renamed.
    pub(crate) async fn at_current_key<T, F>(&self, inode: Inode, request: impl Fn() -> F) -> Result<T, FsError>
    where
        F: Future<Output = Result<T, FsError>>,
    {
        let key = || self.inodes.key(inode);
        let known = key();
        match request().await {
            Err(FsError::LookAgain) => {}
            result => return result,
        }
        if self.follow_file(inode).await? || key() != known { request().await } else { Err(FsError::LookAgain) }
    }

    /// Takes `key` from its session if there is a sign that the session's file has left it.
    pub(crate) async fn release_vacated_key(&self, key: &Key) -> Result<(), FsError> {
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
    pub(crate) async fn fetch_session(&self, key: &Key, file: u64) -> Result<(), FsError> {
        for (_, node) in self.used_elsewhere(key, file) {
            if let InodeFile::Session(session) = node {
                self.follow_session(&session).await?;
            }
        }
        Ok(())
    }

    /// Returns the inodes through which `file` is in use although `key` does not refer to them.
    fn used_elsewhere(&self, key: &Key, file: u64) -> Vec<(Inode, InodeFile)> {
        let mut used = Inode::of_file(file).map_or_default(|home| self.inodes.in_use(home));
        used.retain(|(_, node)| match node {
            InodeFile::Session(session) if session.has_ended() || session.has_failed() => false,
            InodeFile::Session(session) if session.name().is_displaced => true,
            node => node.key() != *key,
        });
        used
    }

    /// Returns the number of reports that a key may have lost its file. A session that starts during one may have been
    /// missed by it.
    pub(crate) fn removals(&self) -> u64 {
        self.suspects.removals.load(Ordering::SeqCst)
    }

    /// Makes a new session a suspect if the watch may have reported the rename of its file before it was bound.
    pub(crate) fn suspect_if_missed(&self, session: &WriteSession, removals_before: u64) {
        if self.removals() != removals_before {
            self.suspects.add(Suspect::Session(session.number()));
        }
    }

    /// Updates the path of a directory that is detached or a suspect. The caller must hold no path.
    pub(super) async fn update_path(&self, inode: Inode) -> Result<(), FsError> {
        if inode == Inode::ROOT {
            return Ok(());
        }
        if self.directories.get(inode)?.state == DirectoryState::Detached {
            let _held = self.hold_inode(inode, Turn::AfterRenames).await?;
            self.current_directory(inode).await?;
        } else if self.suspects.contains(Suspect::Inode(inode)) {
            let _held = self.hold_inode(inode, Turn::AfterRenames).await?;
            self.follow_directory(inode).await?;
        }
        Ok(())
    }

    /// Moves a directory to the current path of its marker. Returns true if it has moved.
    pub(crate) async fn follow_directory(&self, inode: Inode) -> Result<bool, FsError> {
        let path = || self.directories.path(inode).ok();
        let known = path();
        self.follow_marker(inode).await?;
        Ok(path() != known)
    }

    /// Finds out what became of a directory if `found`, which the store has under its name, is something else. A
    /// replaced directory does not count as removed, because only ESTALE makes the kernel look its name up again.
    pub(super) async fn trace_directory(
        &self,
        (inode, record): (Inode, &DirectoryRecord),
        found: &FoundName,
    ) -> Result<(), FsError> {
        if (record.state == DirectoryState::Detached || record.is_replaced_by(found.directory))
            && self.follow_marker(inode).await?
            && found.directory.is_none()
            && found.file.is_none()
        {
            self.directories.mark_removed(inode);
            self.kernel.invalidate_later(self.directory_invalidations(record.path.as_str(), inode));
        }
        Ok(())
    }

    /// Moves a directory to the current path of its marker. Returns true if the marker is deleted.
    async fn follow_marker(&self, inode: Inode) -> Result<bool, FsError> {
        let (stamp, record) = (self.directories.stamp(), self.directories.get(inode).ok());
        let Some((key, marker)) = record.and_then(|record| record.path.marker().zip(record.marker)) else {
            return Ok(false);
        };
        let followed = while_caller_waits(self.store.follow_key(&key, Anchor::File(marker.entry.file))).await?;
        if let FollowedKey { key: Some(current), exists: true, .. } = &followed
            && current.as_str().ends_with('/')
        {
            self.move_directory(inode, &DirectoryPath::of_marker(current), stamp);
        }
        Ok(!followed.exists)
    }

    /// Moves the sessions of the new files in `directories` to the present paths of those. The store does not have such
    /// a file, so no lookup would bring its session along.
    ///
    /// They are found by their anchors, because a session may already have followed one of several renames by itself.
    fn move_new_files(&self, directories: &[Inode]) {
        let parents: HashMap<u64, Inode> =
            directories.iter().filter_map(|inode| Some((self.marker_number(*inode)?, *inode))).collect();
        for session in self.sessions.live() {
            let (known, Some(anchor @ Anchor::Directory(marker))) = (session.name(), session.anchor()) else {
                continue;
            };
            let Some(path) = parents.get(&marker).and_then(|parent| self.directories.path(*parent).ok()) else {
                continue;
            };
            if known.is_displaced || session.has_failed() {
                continue;
            }
            let name = split_key(known.key.as_str()).1;
            let followed = FollowedKey::new(self.checked_key(&format!("{path}{name}")).ok(), true);
            if self.sessions.relocate(&session, (&known, anchor), &followed) && !session.name().is_displaced {
                self.inodes.relocate(session.inode(), &session.key());
            }
            self.suspects.add(Suspect::Session(session.number()));
        }
    }

    pub(super) fn move_directory(&self, inode: Inode, to: &DirectoryPath, stamp: DirectoryStamp) {
        let Some((from, directories)) = self.directories.relocate(inode, to, stamp) else { return };
        let Some(marker) = from.marker() else { return };
        self.kernel.names_changed();
        let moved = |key: &Key| self.checked_key(&from.moved(key.as_str(), to)).ok();
        for session in self.sessions.below(&marker) {
            self.suspects.add(Suspect::Session(session.number()));
        }
        self.move_new_files(&directories);
        let new_parent = self.entry_of_directory(to.as_str()).map(|(parent, _)| parent);
        let old_name = self.entry_of_directory(from.as_str()).map(|(parent, name)| {
            // The kernel may fail to move an entry to another parent, so an unused one must go.
            if Some(parent) == new_parent {
                Invalidation::DirectoryName(parent, name)
            } else {
                Invalidation::Name(parent, name)
            }
        });
        let old_name = old_name.filter(|_| self.directories.inode_at(from.as_str()).is_none());
        // The watch reports the files under their old keys, which no longer lead to the kernel's names.
        let files = self.inodes.keys_below(&marker).into_iter().filter_map(|key| self.name_invalidation(&moved(&key)?));
        let attributes = directories.into_iter().map(Invalidation::Attributes);
        self.kernel.invalidate_later(old_name.into_iter().chain(attributes).collect());
        self.kernel.expire_later(files.collect());
    }
}
