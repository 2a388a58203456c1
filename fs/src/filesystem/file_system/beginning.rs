//! Sessions for files that are about to be written.

use std::sync::Arc;

use cairn_codec::Layout;
use cairn_proto::records::{Attributes, ChangeTime, Key, StampedEntry};
use tokio::time::Instant;

use super::closing::end_session;
use super::opening::OpenMode;
use super::{FileSystem, look_again};
use crate::client::{ClientError, Precondition};
use crate::filesystem::blob_store::{BlobStore, OpenBlob, OpenSegment, REPLACE_RIGHTS};
use crate::filesystem::caller::{check_caller, while_caller_waits};
use crate::filesystem::contents::{CommitTarget, Contents};
use crate::filesystem::repeated_opens::REPETITION_WAIT;
use crate::filesystem::session::{Opening, WriteSession};
use crate::filesystem::{FsError, Inode};

/// Attempts to keep a session for such a caller, each of which takes another file coming or going in between.
const EXPECT_ATTEMPTS: usize = 16;

/// A session that an open has begun or joined.
pub(super) struct Begun<S: BlobStore> {
    pub(super) session: Arc<WriteSession<S>>,
    /// Whether the session's inode showed a longer version before.
    pub(super) has_shrunk: bool,
}

impl<S: BlobStore> FileSystem<S> {
    /// A session for a new file.
    pub(super) async fn begin_new(
        &self,
        key: &Key,
        attributes: Attributes,
        is_exclusive: bool,
    ) -> Result<Arc<WriteSession<S>>, FsError> {
        // Without the right to replace, losing a race for the name must fail the open and not the commit.
        let must_be_new = is_exclusive
            || match self.store.check_rights(key, REPLACE_RIGHTS).await {
                Err(ClientError::AccessDenied { .. }) => true,
                checked => checked.map(|()| false)?,
            };
        let precondition = if must_be_new { Precondition::Absent } else { Precondition::None };
        let segment = self.begin(key, precondition, self.options.layout).await?;
        let new_file = segment.new_file();
        let contents = Contents::empty(self.store.clone(), self.budget.clone(), segment);
        let opening = Opening {
            store: self.store.clone(),
            contents,
            key: key.clone(),
            precondition,
            attributes,
            shown_inode: if new_file == 0 { self.inodes.own() } else { Inode::of_file(new_file)? },
            new_file,
            stored: None,
            stored_changed: ChangeTime::default(),
            committed: None,
            shadows: false,
        };
        Ok(self.open_or_join(opening, None, true)?.session)
    }

    /// A session over the committed file under `key`: its bytes, or none. `overwrites`: it may do more than add to them.
    pub(super) async fn begin_over(&self, key: &Key, empties: bool, overwrites: bool) -> Result<Begun<S>, FsError> {
        if self.store.is_write_once().await? {
            let exists = self.store.entry(key).await?.is_some();
            return Err(if exists { FsError::Exists } else { FsError::LookAgain });
        }
        if empties { self.begin_replacement(key).await } else { self.begin_successor(key, true, overwrites).await }
    }

    /// A file that takes the place of the one under `key`, with its attributes.
    async fn begin_replacement(&self, key: &Key) -> Result<Begun<S>, FsError> {
        let _name = self.name_locks.lock(key).await;
        if let Some(joined) = self.join_faster_session(key)? {
            return Ok(joined);
        }
        let StampedEntry { entry, changed } = self.store.stamped_entry(key).await?.ok_or(FsError::LookAgain)?;
        self.store.check_rights(key, REPLACE_RIGHTS).await?;
        let segment = self.begin(key, Precondition::None, self.options.layout).await?;
        let opening = Opening {
            shown_inode: Inode::of_file(entry.file)?,
            new_file: 0,
            store: self.store.clone(),
            contents: Contents::empty(self.store.clone(), self.budget.clone(), segment),
            key: key.clone(),
            precondition: Precondition::None,
            attributes: entry.attributes,
            stored: Some(entry),
            stored_changed: changed,
            committed: None,
            shadows: true,
        };
        self.open_or_join(opening, None, true)
    }

    /// A file that begins with the bytes of the one under `key`.
    async fn begin_successor(&self, key: &Key, writes: bool, overwrites: bool) -> Result<Begun<S>, FsError> {
        let _name = self.name_locks.lock(key).await;
        if let Some(joined) = self.join_faster_session(key)? {
            return Ok(joined);
        }
        let blob = Arc::new(self.store.open(key).await?.ok_or(FsError::LookAgain)?);
        let StampedEntry { entry, changed } = blob.stamped_entry();
        let precondition = Precondition::Blob(entry.blob);
        let mut contents = Contents::of_blob(self.store.clone(), self.budget.clone(), blob.clone());
        if writes {
            let layout = contents.fixed_layout().or(self.options.layout);
            let target = CommitTarget { key: key.clone(), precondition, only_appends: !overwrites };
            let begun = while_caller_waits(target.begin(&*self.store, layout, target.only_appends)).await;
            contents.adopt(begun.map_err(look_again)?);
        }
        let opening = Opening {
            shown_inode: Inode::of_file(entry.file)?,
            new_file: 0,
            store: self.store.clone(),
            contents,
            key: key.clone(),
            precondition,
            attributes: entry.attributes,
            stored: Some(entry),
            stored_changed: changed,
            committed: Some(entry.blob),
            shadows: false,
        };
        self.open_or_join(opening, Some(blob), overwrites)
    }

    async fn begin(
        &self,
        key: &Key,
        precondition: Precondition,
        layout: Option<Layout>,
    ) -> Result<S::Segment, FsError> {
        while_caller_waits(self.store.begin(key, precondition, layout)).await.map_err(look_again)
    }

    /// Returns the session that another open has bound to `key` while this one waited for the name.
    fn join_faster_session(&self, key: &Key) -> Result<Option<Begun<S>>, FsError> {
        check_caller()?;
        Ok(self.sessions.bound(key).map(|session| Begun { session, has_shrunk: false }))
    }

    /// Binds a new session to its key and an inode, or returns the session that was faster. `base` is the blob that the
    /// session begins with.
    fn open_or_join(
        &self,
        opening: Opening<S>,
        base: Option<Arc<S::Blob>>,
        overwrites: bool,
    ) -> Result<Begun<S>, FsError> {
        check_caller()?;
        let (key, home) = (opening.key.clone(), opening.shown_inode);
        let base = base.map(|blob| (blob.entry(), blob));
        let begun =
            self.inodes.begin_session((&key, home), base, overwrites, |inode| self.sessions.open(inode, opening));
        let joined = || Some((self.sessions.bound(&key)?, false));
        let (session, has_shrunk) = begun.or_else(joined).ok_or(FsError::LookAgain)?;
        Ok(Begun { session, has_shrunk })
    }

    /// Keeps a session under `key` for a caller that is told to look the name up again. What stands against
    /// writing shows here.
    pub(super) async fn expect_caller(&self, key: &Key, mode: OpenMode) -> Result<(), FsError> {
        for _ in 0..EXPECT_ATTEMPTS {
            let session = match self.sessions.bound(key) {
                Some(session) => Ok(session),
                None if mode.changes() => {
                    self.begin_over(key, mode.truncates, mode.overwrites()).await.map(|begun| begun.session)
                }
                None => self.begin_successor(key, false, false).await.map(|begun| begun.session),
            };
            match session {
                Ok(session) => {
                    if let Some(ticket) = session.expect_caller(mode.caller, mode.changes()) {
                        if mode.overwrites() {
                            self.separate(&session);
                        }
                        self.stop_expecting_in_time(session, ticket);
                        return Ok(());
                    }
                    // It is about to end, which frees the name.
                    drop(session.lock().await);
                }
                // Nothing is there, or not what was there a moment ago: the caller will see.
                Err(FsError::LookAgain) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// If `caller` looks `key` up to repeat an open, makes sure that a session still expects it there. A rename may have
    /// taken the name from the session that did.
    pub(super) async fn keep_expecting(&self, key: &Key, caller: u32) -> Result<(), FsError> {
        let Some(mode) = self.repeated_opens.find(key, caller, Instant::now()) else { return Ok(()) };
        let is_expected = || self.sessions.bound(key).is_some_and(|session| session.expects(caller));
        let expected = if is_expected() { Ok(()) } else { self.expect_caller(key, mode).await };
        if !is_expected() {
            // The lookup fails, and no open follows.
            self.repeated_opens.remove(caller);
        }
        expected
    }

    fn stop_expecting_in_time(&self, session: Arc<WriteSession<S>>, ticket: u64) {
        let (sessions, inodes) = (self.sessions.clone(), self.inodes.clone());
        tokio::spawn(async move {
            tokio::time::sleep(REPETITION_WAIT).await;
            session.stop_expecting(ticket);
            let mut state = session.lock().await;
            if !session.is_over() && session.end_if_unused() {
                end_session(&sessions, &inodes, &session, &mut state).await;
            }
        });
    }
}
