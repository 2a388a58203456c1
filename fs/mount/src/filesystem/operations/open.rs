//! Opening and creating files, and starting their write sessions.
//!
//! An open fails with [`FsError::LookAgain`] (ESTALE) if the inode cannot show the current version, or if the kernel
//! must first learn that the file became shorter. The kernel then looks the name up again and repeats the open, but
//! only once. To make the second attempt succeed, a session stays bound to the key until the caller returns.

use std::ffi::OsStr;
use std::sync::{Arc, OnceLock};

use cairn_client::{Anchoring, ClientError, Precondition};
use cairn_codec::Layout;
use cairn_proto::records::{Attributes, ChangeTime, Key, KeyEntry, StampedEntry};
use tokio::time::Instant;

use super::file_io::end_session;
use super::new_entries::check_regular;
use super::{FileSystem, stale_if_key_changed};
use crate::filesystem::inodes::{InodeFile, Pages, Reader, VersionSwitch};
use crate::filesystem::kernel::{Invalidation, REPEATED_OPEN_TIMEOUT};
use crate::filesystem::names::{Suspect, Turn};
use crate::filesystem::open_files::{Handle, Writer};
use crate::filesystem::posix::{
    FileAttributes, FsError, Inode, OpenMode, check_caller, new_attributes, while_caller_waits,
};
use crate::filesystem::store::{BlobStore, OpenBlob, OpenSegment, REPLACE_RIGHTS};
use crate::filesystem::writing::{CommitTarget, Contents, HandleRole, SessionParams, WriteSession};

/// The result of opening a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct OpenedFile {
    /// The file handle.
    pub handle: u64,
    /// Whether the handle uses the page cache.
    pub pages: Pages,
}

/// The result of creating a file. The inode's lookup count has been incremented.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CreatedFile {
    /// The attributes of the new file.
    pub file: FileAttributes,
    /// The open handle of the new file.
    pub opened: OpenedFile,
}

/// The maximum number of attempts to reserve a session for a repeated open. An attempt fails only if the key's file
/// changes during it.
const RESERVE_SESSION_ATTEMPTS: usize = 16;

/// A write session that an open has started or joined.
pub(super) struct StartedSession<S: BlobStore> {
    pub(super) session: Arc<WriteSession<S>>,
    /// Whether the session's inode showed a longer version before.
    pub(super) has_shrunk: bool,
}

impl<S: BlobStore> FileSystem<S> {
    /// Opens a file by its inode.
    pub async fn open(&self, inode: Inode, mode: OpenMode) -> Result<OpenedFile, FsError> {
        if inode.is_directory() {
            return Err(FsError::IsDirectory);
        }
        let _held = self.hold_inode(inode, Turn::AfterRenames).await?;
        let is_repeated = self.repeated_opens.remove(mode.caller);
        if mode.changes()
            && !is_repeated
            && let Some(key) = self.key_if_moved(inode, mode.caller).await?
        {
            // The caller may have come by a name that the file has lost. Its lookup decides which file it gets.
            self.repeated_opens.add(key, mode, Instant::now());
            return Err(FsError::LookAgain);
        }
        let known_key = self.inodes.get(inode).map(|node| node.key());
        let is_current = is_repeated || self.update_for_open(inode, mode).await?;
        let (key, opened) = match self.current_inode_file(inode).await.ok_or(FsError::LookAgain)? {
            node if !is_current => (known_key.unwrap_or_else(|| node.key()), Err(FsError::LookAgain)),
            InodeFile::Session(session) if mode.changes() => {
                (session.key(), self.open_session(&session, Some(inode), mode).await)
            }
            InodeFile::Session(session) => (session.key(), self.read_session(inode, &session, mode).await),
            InodeFile::Committed { key, entry } => {
                let opened = self.open_committed(inode, &key, &entry, mode).await;
                (key, opened)
            }
        };
        if opened == Err(FsError::LookAgain) && !is_repeated {
            self.expect_repeated_open(&key, mode).await?;
            self.repeated_opens.add(key, mode, Instant::now());
            if mode.changes() {
                // The watch does not report this mount's own commits, so readers must not rely on cached attributes.
                self.invalidate(Invalidation::Attributes(inode)).await;
            }
        }
        opened
    }

    /// Returns the version that `inode` shows. If its session is ending, waits for that first.
    pub(super) async fn current_inode_file(&self, inode: Inode) -> Option<InodeFile<S>> {
        match self.inodes.get(inode)? {
            InodeFile::Session(session) if session.has_ended() => {
                drop(session.lock().await);
                self.inodes.get(inode)
            }
            node => Some(node),
        }
    }

    /// Works like [`FileSystem::create_in`], in the root directory.
    pub async fn create(
        &self,
        name: &OsStr,
        permissions: u32,
        owner: (u32, u32),
        mode: OpenMode,
    ) -> Result<CreatedFile, FsError> {
        self.create_in((Inode::ROOT, name), permissions, owner, mode).await
    }

    /// Creates the file `name` in `parent` and opens it for writing.
    pub async fn create_in(
        &self,
        (parent, name): (Inode, &OsStr),
        permissions: u32,
        owner: (u32, u32),
        mode: OpenMode,
    ) -> Result<CreatedFile, FsError> {
        let _held = self.hold_names(&[(parent, name)]).await?;
        let removals = self.suspects.removals();
        let key = self.keys_of(parent, name).await?.file()?;
        // Until its first commit, the file follows the marker of its directory.
        self.mark_directory(parent, Anchoring::default()).await?;
        self.repeated_opens.remove(mode.caller);
        let session = match self.sessions.bound(&key) {
            Some(_) if mode.is_exclusive => return Err(FsError::Exists),
            Some(session) => session,
            None => {
                let must_be_new = mode.is_exclusive || self.store.is_write_once().await?;
                self.begin_new(
                    (&key, self.anchoring_of_new_file((parent, name), &key)),
                    new_attributes(permissions, owner.0, owner.1),
                    must_be_new,
                )
                .await?
            }
        };
        let opened = self.open_session(&session, None, OpenMode { writes: true, ..mode }).await?;
        self.suspect_if_missed(&session, removals);
        let file = self.inodes.count_session(&session)?;
        self.touch(parent);
        self.limit_inodes();
        Ok(CreatedFile { file, opened })
    }

    async fn open_committed(
        &self,
        inode: Inode,
        key: &Key,
        entry: &KeyEntry,
        mode: OpenMode,
    ) -> Result<OpenedFile, FsError> {
        match self.sessions.bound(key) {
            // The repeated open uses the same inode, so no name was looked up: the caller opens `/proc/self/fd/N`.
            Some(session) if session.expects(mode.caller) && session.is_of_file(entry) => {
                self.open_through_descriptor(inode, &session, mode).await
            }
            Some(_) => Err(FsError::LookAgain),
            None if mode.changes() => {
                let begun = self.begin_on_existing(key, mode.truncates, mode.overwrites()).await?;
                if begun.session.inode() != inode || (begun.has_shrunk && !mode.truncates) {
                    return Err(FsError::LookAgain);
                }
                self.open_session(&begun.session, Some(inode), mode).await
            }
            None => self.read_committed(inode, key, entry, mode.caller).await,
        }
    }

    async fn read_committed(
        &self,
        inode: Inode,
        key: &Key,
        known: &KeyEntry,
        caller: u32,
    ) -> Result<OpenedFile, FsError> {
        // The blob of the preceding lookup is current unless the watch has reported another since.
        let now = self.store.known_stamped_entry(key).map(|known| known.entry.blob);
        let found = self.recent.open(caller, inode, Instant::now()).filter(|blob| Some(blob.entry().blob) == now);
        let blob = match found {
            Some(blob) => blob,
            None => Arc::new(self.store.open(key).await?.ok_or(FsError::LookAgain)?),
        };
        if blob.entry().file != known.file {
            return Err(FsError::LookAgain);
        }
        let reader = Reader::pinned(Arc::clone(&blob), caller);
        let VersionSwitch::Done { has_shrunk } = self.inodes.add_pinned_reader(inode, (key, &blob), &reader, None)
        else {
            return Err(FsError::LookAgain);
        };
        if has_shrunk {
            // Only a reply with attributes lowers the kernel's length. Until then it may pad reads with zeros.
            self.drop_stale_pages(inode).await;
            self.release_reader(inode, &reader).await;
            return Err(FsError::LookAgain);
        }
        self.add_reader_handle(inode, reader, None).await
    }

    /// Opens a file through an inode that shows an older version, while `session` writes the current version under
    /// another inode.
    async fn open_through_descriptor(
        &self,
        inode: Inode,
        session: &Arc<WriteSession<S>>,
        mode: OpenMode,
    ) -> Result<OpenedFile, FsError> {
        if mode.changes() {
            // A thread that changes a file through its own descriptor expects to see the change there.
            self.inodes.unpin_readers_of(inode, mode.caller);
        }
        let is_attached = self.inodes.attach(inode, session);
        if !mode.changes() {
            return self.read_session(inode, session, mode).await;
        }
        if !is_attached && mode.truncates {
            // The kernel would cut the file short under the pinned readers.
            tracing::warn!(
                key = %session.key(),
                "cannot truncate a file through /proc/self/fd while another program reads it; open it by name"
            );
            session.record_repeated_open(mode.caller);
            self.finish(session).await;
            return Err(FsError::Replaced { key: session.key().to_string() });
        }
        self.open_session(session, Some(inode), mode).await
    }

    /// Opens `inode`, which showed `session`, for reading. The reader follows the session if a writer has it open, and
    /// is otherwise pinned to the last commit. This may be the caller's repeated open, and the kernel makes no third
    /// attempt.
    async fn read_session(
        &self,
        inode: Inode,
        session: &Arc<WriteSession<S>>,
        mode: OpenMode,
    ) -> Result<OpenedFile, FsError> {
        let caller = mode.caller;
        let added = self.add_session_reader(inode, session, caller).await;
        let was_expected = session.expects(caller);
        session.record_repeated_open(caller);
        if was_expected {
            self.finish(session).await;
        }
        let (reader, follows) = added?;
        let opened = self.add_reader_handle(inode, reader, follows.then(|| Arc::clone(session))).await?;
        // The kernel pads a cached read with zeros if the file is truncated and written again during the read.
        Ok(if follows && mode.prefers_bypass { OpenedFile { pages: Pages::Bypassed, ..opened } } else { opened })
    }

    /// Adds a reader to the inode of `session`. Returns the reader, and whether it follows the session.
    async fn add_session_reader(
        &self,
        inode: Inode,
        session: &WriteSession<S>,
        caller: u32,
    ) -> Result<(Arc<Reader<S::Blob>>, bool), FsError> {
        if session.has_failed() {
            return Err(FsError::LookAgain);
        }
        let follow = || {
            let reader = Reader::following(session.clean_commit(), caller);
            self.inodes.add_following_reader(inode, session, &reader).then_some((reader, true))
        };
        if session.is_written()
            && let Some(added) = follow()
        {
            return Ok(added);
        }
        let mut state = session.lock().await;
        state.check().map_err(|_| FsError::LookAgain)?;
        if state.is_clean() {
            let blob = match state.pin_last_commit().await {
                Err(FsError::Replaced { .. }) => return Err(FsError::LookAgain),
                held => held?.ok_or(FsError::LookAgain)?,
            };
            let reader = Reader::pinned(Arc::clone(&blob), caller);
            if self.inodes.add_pinned_reader(inode, (&session.key(), &blob), &reader, Some(session))
                != VersionSwitch::Occupied
            {
                return Ok((reader, false));
            }
        }
        let followed = if session.has_ended() { None } else { follow() };
        // Without a name to look up again, the caller gets the version that its descriptor has.
        let joined = || session.expects(caller).then(|| self.inodes.join_pinned_readers(inode, caller)).flatten();
        followed.or_else(|| Some((joined()?, false))).ok_or(FsError::LookAgain)
    }

    async fn add_reader_handle(
        &self,
        inode: Inode,
        reader: Arc<Reader<S::Blob>>,
        session: Option<Arc<WriteSession<S>>>,
    ) -> Result<OpenedFile, FsError> {
        self.drop_stale_pages(inode).await;
        if let Err(error) = check_caller() {
            self.release_reader(inode, &reader).await;
            return Err(error);
        }
        Ok(OpenedFile { handle: self.handles.add(Handle::Reader { inode, reader, session }), pages: Pages::Kept })
    }

    /// Opens a writable handle of `session` through `inode`, or through the session's own inode if `inode` is `None`.
    async fn open_session(
        &self,
        session: &Arc<WriteSession<S>>,
        inode: Option<Inode>,
        mode: OpenMode,
    ) -> Result<OpenedFile, FsError> {
        if self.store.is_write_once().await? && session.lock().await.is_in_store() {
            return Err(FsError::Exists);
        }
        if !session.add_writer(mode.caller) {
            return Err(FsError::LookAgain);
        }
        let opened = self.add_writer_handle(session, inode, mode).await;
        if opened.is_err() && session.remove_writer() {
            self.finish(session).await;
        }
        opened
    }

    async fn add_writer_handle(
        &self,
        session: &Arc<WriteSession<S>>,
        inode: Option<Inode>,
        mode: OpenMode,
    ) -> Result<OpenedFile, FsError> {
        if mode.overwrites() && self.separate(session) && inode.is_some_and(|inode| inode != session.inode()) {
            return Err(FsError::LookAgain);
        }
        let inode = inode.unwrap_or_else(|| session.inode());
        let usage = self.inodes.add_writer(inode, session, mode)?;
        if usage.pages == Pages::Kept || !mode.truncates {
            self.drop_stale_pages(inode).await;
        }
        // There is no await between the end of this call and the reply, so a caller that gets an error has changed
        // nothing.
        let role =
            self.join_session(session, inode, mode).await.inspect_err(|_| self.inodes.remove_writer(inode, usage))?;
        let writer = Writer { session: Arc::clone(session), inode, usage, role, refusal: OnceLock::new() };
        Ok(OpenedFile { handle: self.handles.add(Handle::Writer(writer)), pages: usage.pages })
    }

    async fn join_session(
        &self,
        session: &Arc<WriteSession<S>>,
        inode: Inode,
        mode: OpenMode,
    ) -> Result<HandleRole, FsError> {
        let mut state = session.lock().await;
        check_caller()?;
        // The session's failure concerns only its earlier handles. The name no longer refers to this session.
        state.check().map_err(|_| FsError::LookAgain)?;
        let is_compared = session.was_opened() && self.may_move(session, true);
        match state.open_segment(self.options.layout, mode, is_compared).await {
            // The caller's lock will move the session to the current version.
            Err(FsError::Store(ClientError::KeyChanged { .. } | ClientError::KeyNotFound { .. }))
                if self.is_shared_by_locks(inode) => {}
            opened => opened.map_err(stale_if_key_changed)?,
        }
        if !session.was_opened() {
            state.check_limits().await?;
        }
        check_caller()?;
        session.mark_opened();
        if mode.truncates {
            state.truncate_at_open();
        }
        // After `O_TRUNC` the kernel empties the pages of `inode` itself.
        self.publish(session, &mut state, mode.truncates.then_some(inode));
        Ok(session.add_handle(mode))
    }

    /// Starts a write session for a new file.
    pub(super) async fn begin_new(
        &self,
        (key, anchoring): (&Key, Anchoring),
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
        let reservation =
            if must_be_new { while_caller_waits(self.store.cluster().reserve(key, anchoring)).await? } else { None };
        // Without a reservation, the transaction locks the key for as long as it is open.
        let at_open = if reservation.is_some() { Precondition::None } else { precondition };
        let segment = self.begin(key, at_open, self.options.layout).await?;
        let new_file = segment.new_file();
        let contents = Contents::empty(self.store.clone(), self.budget.clone(), segment);
        let opening = SessionParams {
            store: self.store.clone(),
            contents,
            key: key.clone(),
            precondition,
            attributes,
            shown_inode: if new_file == 0 { self.inodes.allocate_local() } else { Inode::of_file(new_file)? },
            new_file,
            directory: anchoring.anchor,
            reservation,
            stored: None,
            stored_changed: ChangeTime::default(),
            committed: None,
            shadows: false,
        };
        Ok(self.open_or_join(opening, None, true)?.session)
    }

    /// Starts a write session for the committed file under `key`. `empties` truncates the file, and `overwrites` allows
    /// changes other than appends.
    pub(super) async fn begin_on_existing(
        &self,
        key: &Key,
        empties: bool,
        overwrites: bool,
    ) -> Result<StartedSession<S>, FsError> {
        if self.store.is_write_once().await? {
            let exists = self.store.stamped_entry(key).await?.is_some();
            return Err(if exists { FsError::Exists } else { FsError::LookAgain });
        }
        let removals = self.suspects.removals();
        let begun = if empties {
            self.begin_replacement(key).await
        } else {
            self.begin_with_existing_data(key, true, overwrites).await
        };
        begun.inspect(|begun| self.suspect_if_missed(&begun.session, removals))
    }

    /// Makes a new session a suspect if the watch may have reported the rename of its file before it was bound.
    fn suspect_if_missed(&self, session: &WriteSession<S>, removals_before: u64) {
        if self.suspects.removals() != removals_before {
            self.suspects.add(Suspect::Session(session.number()));
        }
    }

    /// Starts an empty session that replaces the file under `key` and inherits its attributes.
    async fn begin_replacement(&self, key: &Key) -> Result<StartedSession<S>, FsError> {
        let _name = self.name_locks.lock(key).await;
        if let Some(joined) = self.join_concurrent_session(key)? {
            return Ok(joined);
        }
        let StampedEntry { entry, changed, .. } = self.store.stamped_entry(key).await?.ok_or(FsError::LookAgain)?;
        check_regular(&entry)?;
        self.store.check_rights(key, REPLACE_RIGHTS).await?;
        let segment = self.begin(key, Precondition::None, self.options.layout).await?;
        let opening = SessionParams {
            shown_inode: Inode::of_file(entry.file)?,
            new_file: 0,
            store: self.store.clone(),
            contents: Contents::empty(self.store.clone(), self.budget.clone(), segment),
            key: key.clone(),
            precondition: Precondition::None,
            attributes: entry.attributes,
            directory: None,
            reservation: None,
            stored: Some(entry),
            stored_changed: changed,
            committed: None,
            shadows: true,
        };
        self.open_or_join(opening, None, true)
    }

    /// Starts a session that begins with the data of the file under `key`.
    async fn begin_with_existing_data(
        &self,
        key: &Key,
        writes: bool,
        overwrites: bool,
    ) -> Result<StartedSession<S>, FsError> {
        let _name = self.name_locks.lock(key).await;
        if let Some(joined) = self.join_concurrent_session(key)? {
            return Ok(joined);
        }
        let blob = Arc::new(self.store.open(key).await?.ok_or(FsError::LookAgain)?);
        let StampedEntry { entry, changed, .. } = blob.stamped_entry();
        check_regular(&entry)?;
        let precondition = Precondition::Blob(entry.blob);
        let mut contents = Contents::from_blob(self.store.clone(), self.budget.clone(), blob.clone());
        if writes {
            let layout = contents.fixed_layout().or(self.options.layout);
            let target = CommitTarget { key: key.clone(), anchor: None, precondition, only_appends: !overwrites };
            let begun = while_caller_waits(target.begin(&*self.store, layout, target.only_appends)).await;
            contents.adopt(begun.map_err(stale_if_key_changed)?);
        }
        let opening = SessionParams {
            shown_inode: Inode::of_file(entry.file)?,
            new_file: 0,
            store: self.store.clone(),
            contents,
            key: key.clone(),
            precondition,
            attributes: entry.attributes,
            directory: None,
            reservation: None,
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
        while_caller_waits(self.store.begin_anchored(key, None, precondition, layout))
            .await
            .map_err(stale_if_key_changed)
    }

    /// Returns the session that a concurrent open bound to `key` while the caller waited for the name lock.
    fn join_concurrent_session(&self, key: &Key) -> Result<Option<StartedSession<S>>, FsError> {
        check_caller()?;
        Ok(self.sessions.bound(key).map(|session| StartedSession { session, has_shrunk: false }))
    }

    /// Binds a new session to its key and an inode, or joins the session of a concurrent open. `base` is the blob that
    /// the new session begins with.
    fn open_or_join(
        &self,
        opening: SessionParams<S>,
        base: Option<Arc<S::Blob>>,
        overwrites: bool,
    ) -> Result<StartedSession<S>, FsError> {
        check_caller()?;
        let (key, home) = (opening.key.clone(), opening.shown_inode);
        let base = base.map(|blob| (blob.entry(), blob));
        let begun =
            self.inodes.begin_session((&key, home), base, overwrites, |inode| self.sessions.open(inode, opening));
        let joined = || Some((self.sessions.bound(&key)?, false));
        let (session, has_shrunk) = begun.or_else(joined).ok_or(FsError::LookAgain)?;
        Ok(StartedSession { session, has_shrunk })
    }

    /// Keeps a session bound to `key` until the caller repeats its open after ESTALE. Errors that prevent writing are
    /// reported here.
    pub(super) async fn expect_repeated_open(&self, key: &Key, mode: OpenMode) -> Result<(), FsError> {
        for _ in 0..RESERVE_SESSION_ATTEMPTS {
            let session = match self.sessions.bound(key) {
                Some(session) => Ok(session),
                None if mode.changes() => {
                    self.begin_on_existing(key, mode.truncates, mode.overwrites()).await.map(|begun| begun.session)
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
                // The file was deleted or replaced. The caller's next lookup will find that out.
                Err(FsError::LookAgain) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Ensures that a session still waits for `caller` if this lookup precedes a repeated open. A rename may have taken
    /// the name from the session that was waiting.
    pub(super) async fn renew_expected_open(&self, key: &Key, caller: u32) -> Result<(), FsError> {
        let Some(mode) = self.repeated_opens.find(key, caller, Instant::now()) else { return Ok(()) };
        let is_expected = || self.sessions.bound(key).is_some_and(|session| session.expects(caller));
        let expected = if is_expected() { Ok(()) } else { self.expect_repeated_open(key, mode).await };
        if !is_expected() {
            // The lookup fails, and no open follows.
            self.repeated_opens.remove(caller);
        }
        expected
    }

    fn expire_expected_open(&self, session: Arc<WriteSession<S>>, ticket: u64) {
        let (sessions, inodes) = (self.sessions.clone(), self.inodes.clone());
        tokio::spawn(async move {
            tokio::time::sleep(REPEATED_OPEN_TIMEOUT).await;
            session.stop_expecting(ticket);
            let mut state = session.lock().await;
            if !session.has_ended() && session.end_if_unused() {
                end_session(&sessions, &inodes, &session, &mut state).await;
            }
        });
    }
}
