//! Starts write sessions, and keeps them for the opens that the kernel will repeat.

use std::sync::Arc;

use cairn_client::{Anchoring, ClientError, Precondition};
use cairn_proto::records::{Attributes, Key, KeyEntry};
use tokio::time::Instant;

use super::OpenFiles;
use super::session_end::end_session;
use crate::filesystem::kernel::REPEATED_OPEN_TIMEOUT;
use crate::filesystem::posix::{FsError, Inode, OpenMode, check_caller, stale_if_key_changed, while_caller_waits};
use crate::filesystem::store::{Blob, NewSegment, REPLACE_RIGHTS, SegmentLayout};
use crate::filesystem::writing::{CommitTarget, Contents, SessionParams, WriteSession};

/// The maximum number of attempts to reserve a session for a repeated open. An attempt fails only if the key's file
/// changes during it.
const RESERVE_SESSION_ATTEMPTS: usize = 16;

/// A write session that an open has started or joined.
pub(crate) struct StartedSession {
    pub(crate) session: Arc<WriteSession>,
    /// Whether the session's inode showed a longer version before.
    pub(crate) has_shrunk: bool,
}

/// The contents with which the session of an existing file begins.
#[derive(Debug, Clone, Copy)]
pub(crate) enum InitialContents {
    /// The file's data. `overwrites` allows changes other than appends.
    Kept { overwrites: bool },
    /// The file's data, until a repeated open truncates it. That open never arrives if its program is killed.
    KeptUntilOpen,
    /// No data, because the current request truncates the file. If the session cannot get `required_inode`, it does not
    /// start, and the result is [`FsError::LookAgain`].
    Empty { required_inode: Option<Inode> },
}

impl OpenFiles {
    /// Starts a write session for a new file.
    pub(crate) async fn begin_new(
        &self,
        (key, anchoring): (&Key, Anchoring),
        attributes: Attributes,
        is_exclusive: bool,
    ) -> Result<Arc<WriteSession>, FsError> {
        // Without the right to replace, losing a race for the name must fail the open and not the commit.
        let must_be_new = is_exclusive
            || match self.store.check_rights(key, REPLACE_RIGHTS).await {
                Err(ClientError::AccessDenied { .. }) => true,
                checked => checked.map(|()| false)?,
            };
        let precondition = if must_be_new { Precondition::Absent } else { Precondition::None };
        let reservation =
            if must_be_new { while_caller_waits(self.store.reserve(key, anchoring)).await? } else { None };
        let segment = self.begin(key).await?;
        let new_file = segment.new_file();
        let mut contents = Contents::empty(self.store.clone(), self.budget.clone());
        contents.adopt(segment);
        let opening = SessionParams {
            contents,
            key: key.clone(),
            precondition,
            attributes,
            shown_inode: Inode::of_file(new_file)?,
            new_file,
            directory: anchoring.anchor,
            reservation,
            stored: None,
        };
        let own = opening.shown_inode;
        let session = self.open_or_join(opening, None, true, None)?.session;
        // The kernel does not order the creates in two nodes of one directory.
        if is_exclusive && session.shown_inode() != own { Err(FsError::Exists) } else { Ok(session) }
    }

    /// Starts a write session for the committed file under `key`.
    pub(crate) async fn begin_on_existing(
        &self,
        key: &Key,
        contents: InitialContents,
    ) -> Result<StartedSession, FsError> {
        if self.store.is_write_once().await? {
            let exists = self.store.stamped_entry(key).await?.is_some();
            return Err(if exists { FsError::Exists } else { FsError::LookAgain });
        }
        let removals = self.names.removals();
        let begun = match contents {
            InitialContents::Kept { overwrites } => self.begin_with_existing_data(key, true, overwrites).await,
            InitialContents::KeptUntilOpen => self.begin_with_existing_data(key, false, true).await,
            InitialContents::Empty { required_inode } => self.begin_replacement(key, required_inode).await,
        };
        begun.inspect(|begun| self.names.suspect_if_missed(&begun.session, removals))
    }

    /// Starts an empty session that replaces the file under `key` and inherits its attributes.
    async fn begin_replacement(&self, key: &Key, required_inode: Option<Inode>) -> Result<StartedSession, FsError> {
        let _name = self.names.name_locks.lock(key).await;
        if let Some(joined) = self.join_concurrent_session(key)? {
            return Ok(joined);
        }
        let stored = self.store.stamped_entry(key).await?.ok_or(FsError::LookAgain)?;
        check_regular(&stored.entry)?;
        let mut contents = Contents::empty(self.store.clone(), self.budget.clone());
        contents.offer(self.begin_replacing_segment(key).await)?;
        let opening = SessionParams::of_stored(contents, key, Precondition::None, stored)?;
        self.open_or_join(opening, None, true, required_inode)
    }

    /// Starts a session that begins with the data of the file under `key`.
    async fn begin_with_existing_data(
        &self,
        key: &Key,
        writes: bool,
        overwrites: bool,
    ) -> Result<StartedSession, FsError> {
        let _name = self.names.name_locks.lock(key).await;
        if let Some(joined) = self.join_concurrent_session(key)? {
            return Ok(joined);
        }
        let blob = self.store.open(key).await?.ok_or(FsError::LookAgain)?;
        let stored = blob.stamped_entry();
        check_regular(&stored.entry)?;
        let precondition = Precondition::Blob(stored.entry.blob);
        let mut contents = Contents::from_blob(self.store.clone(), self.budget.clone(), blob.clone());
        if writes {
            let layout = contents.next_layout(self.layout);
            let target = CommitTarget { key: key.clone(), anchor: None, precondition, only_appends: !overwrites };
            let begun = while_caller_waits(target.begin(&self.store, layout, target.only_appends)).await;
            contents.offer(begun.map_err(stale_if_key_changed))?;
        }
        let opening = SessionParams::of_stored(contents, key, precondition, stored)?;
        self.open_or_join(opening, Some(blob), overwrites, None)
    }

    /// Opens the first segment of a file that replaces whichever version `key` has.
    pub(crate) async fn begin_replacing_segment(&self, key: &Key) -> Result<Box<dyn NewSegment>, FsError> {
        self.store.check_rights(key, REPLACE_RIGHTS).await?;
        self.begin(key).await
    }

    async fn begin(&self, key: &Key) -> Result<Box<dyn NewSegment>, FsError> {
        while_caller_waits(self.store.create_blob(key, None, Precondition::None, SegmentLayout::New(self.layout)))
            .await
            .map_err(stale_if_key_changed)
    }

    /// Returns the session that a concurrent open bound to `key` while the caller waited for the name lock.
    fn join_concurrent_session(&self, key: &Key) -> Result<Option<StartedSession>, FsError> {
        check_caller()?;
        Ok(self.sessions.bound(key).map(|session| StartedSession { session, has_shrunk: false }))
    }

    /// Binds a new session to its key and an inode, or joins the session of a concurrent open. `base` is the blob that
    /// the new session begins with.
    fn open_or_join(
        &self,
        opening: SessionParams,
        base: Option<Arc<dyn Blob>>,
        overwrites: bool,
        required_inode: Option<Inode>,
    ) -> Result<StartedSession, FsError> {
        check_caller()?;
        let (key, home) = (opening.key.clone(), opening.shown_inode);
        let base = base.map(|blob| (blob.entry(), blob));
        let begun = self.inodes.begin_session((&key, home), base, overwrites, |inode| {
            required_inode.is_none_or(|required| required == inode).then(|| self.sessions.open(inode, opening))?
        });
        let joined = || Some((self.sessions.bound(&key)?, false));
        let (session, has_shrunk) = begun.or_else(joined).ok_or(FsError::LookAgain)?;
        Ok(StartedSession { session, has_shrunk })
    }

    /// Keeps a session bound to `key` until the caller repeats its open after ESTALE. The session keeps the file's
    /// data, because other programs use it meanwhile.
    pub(crate) async fn expect_repeated_open(&self, key: &Key, mode: OpenMode) -> Result<(), FsError> {
        for _ in 0..RESERVE_SESSION_ATTEMPTS {
            let session = match self.sessions.bound(key) {
                Some(session) => Ok(session),
                None if mode.truncates => match self.begin_on_existing(key, InitialContents::KeptUntilOpen).await {
                    // A truncation needs no right to read. The repeated open starts the session itself.
                    Err(FsError::Store(ClientError::AccessDenied { .. })) => return Ok(()),
                    begun => begun.map(|begun| begun.session),
                },
                None if mode.changes() => {
                    let contents = InitialContents::Kept { overwrites: mode.overwrites() };
                    self.begin_on_existing(key, contents).await.map(|begun| begun.session)
                }
                None => self.begin_with_existing_data(key, false, false).await.map(|begun| begun.session),
            };
            match session {
                Ok(session) => {
                    if let Some(ticket) = session.expect_repeated_open(mode.caller, mode.changes()) {
                        if mode.overwrites() {
                            self.separate(&session);
                        }
                        self.expire_expected_open(session, ticket);
                        return Ok(());
                    }
                    // The session is ending. Wait for that, because it frees the name.
                    drop(session.lock().await);
                }
                // The caller's next lookup will find that the file was deleted.
                Err(FsError::LookAgain) if self.names.entry(key).await?.is_none() => break,
                Err(FsError::LookAgain) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Ensures that a session still waits for `caller` if this lookup precedes a repeated open. A rename may have taken
    /// the name from the session that was waiting, or that session may have expired.
    pub(crate) async fn renew_expected_open(&self, key: &Key, caller: u32) -> Result<(), FsError> {
        let Some(open) = self.repeated_opens.record_lookup(key, caller, Instant::now()) else { return Ok(()) };
        let is_expected = || self.sessions.bound(key).is_some_and(|session| session.expects(caller));
        let expected = if is_expected() { Ok(()) } else { self.expect_repeated_open(key, open.mode).await };
        if !is_expected() {
            self.repeated_opens.remove(caller);
        }
        // A late lookup may belong to a `stat`. If an open follows, it starts the session and reports the error.
        if open.is_late { Ok(()) } else { expected }
    }

    fn expire_expected_open(&self, session: Arc<WriteSession>, ticket: u64) {
        let (sessions, inodes) = (self.sessions.clone(), self.inodes.clone());
        cairn_proto::spawn(async move {
            tokio::time::sleep(REPEATED_OPEN_TIMEOUT).await;
            session.stop_expecting(ticket);
            let mut state = session.lock().await;
            if !session.has_ended() && session.end_if_unused() {
                end_session(&sessions, &inodes, &session, &mut state).await;
            }
        });
    }
}

/// Fails with [`FsError::LookAgain`] if another client has replaced the file that is being opened by a link or a special
/// file. A session would inherit its type.
const fn check_regular(entry: &KeyEntry) -> Result<(), FsError> {
    if entry.attributes.is_regular() { Ok(()) } else { Err(FsError::LookAgain) }
}
