//! Opening and creating files.
//!
//! An open fails with [`FsError::LookAgain`] (ESTALE) if the inode cannot show the current version, or if the kernel
//! must first get a length that no notification can set. The kernel then looks the name up again and repeats the
//! open, but only once. To make the second attempt succeed, a session stays bound to the key until the caller returns.
//! If the kernel has no name to look up, the second attempt opens the file in place.

use std::ffi::OsStr;
use std::sync::Arc;

use cairn_client::{Anchoring, ClientError};
use cairn_proto::records::{Key, KeyEntry};
use tokio::time::Instant;

use super::FileSystem;
use crate::filesystem::inodes::{InodeFile, Pages, Reader, VersionSwitch};
use crate::filesystem::kernel::Attempt;
use crate::filesystem::names::{NameChange, Turn};
use crate::filesystem::open_files::{Handle, InitialContents, ReadOpen, Writer};
use crate::filesystem::posix::{
    FileAttributes, FsError, Inode, OpenMode, check_caller, new_attributes, stale_if_key_changed, while_caller_waits,
};
use crate::filesystem::writing::{HandleRole, WriteSession};

/// The result of opening a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct OpenedFile {
    /// The file handle.
    pub(crate) handle: u64,
    /// Whether the handle uses the page cache.
    pub(crate) pages: Pages,
}

/// The result of creating a file. The inode's lookup count has been incremented.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct CreatedFile {
    /// The attributes of the new file.
    pub(crate) file: FileAttributes,
    /// The open handle of the new file.
    pub(crate) opened: OpenedFile,
}

impl FileSystem {
    /// Opens a file by its inode.
    pub(crate) async fn open(&self, inode: Inode, mode: OpenMode) -> Result<OpenedFile, FsError> {
        if inode.is_directory() {
            return Err(FsError::IsDirectory);
        }
        let _held = self.names.hold_inode(inode, Turn::AfterRenames).await?;
        let attempt = self.files.repeated_opens.record_open(mode.caller, inode, Instant::now());
        let is_repeated = attempt.is_repeated();
        if is_repeated {
            self.inodes.confirm_length(inode, attempt == Attempt::AfterLookup);
        }
        if mode.changes()
            && !is_repeated
            && attempt != Attempt::Last
            && let Some(key) = self.names.key_if_moved(inode, mode.caller).await?
        {
            // The caller may have come by a name that the file has lost. Its lookup decides which file it gets.
            self.files.repeated_opens.add((key, inode), mode, Instant::now());
            return Err(FsError::LookAgain);
        }
        if mode.changes() {
            self.leave_finished_group(inode, None);
        }
        if matches!(attempt, Attempt::InPlace | Attempt::MaybeInPlace) {
            // No lookup has replaced the cached attributes, and the watch may not have reported the change yet.
            self.kernel.discard_replies(inode).await;
        }
        let known_key = self.inodes.key(inode);
        let is_current = is_repeated || self.update_for_open(inode, mode).await?;
        let (key, opened) = match self.files.current_inode_file(inode).await.ok_or(FsError::LookAgain)? {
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
        // A writer that came by a cached name must never get a file that has lost it.
        let is_in_place = matches!(attempt, Attempt::InPlace | Attempt::Last)
            || (attempt == Attempt::MaybeInPlace && !mode.changes());
        let opened = match opened {
            Err(FsError::LookAgain) if is_in_place => Box::pin(self.open_in_place(inode, mode)).await,
            opened => opened,
        };
        if opened == Err(FsError::LookAgain) && !is_repeated {
            self.files.expect_repeated_open(&key, mode).await?;
            self.files.repeated_opens.add((key, inode), mode, Instant::now());
            if mode.changes() {
                // The watch does not report this mount's own commits, so readers must not rely on cached attributes. A
                // queued invalidation could arrive later, and discard the length that the repeated open needs.
                self.kernel.discard_replies(inode).await;
            }
        }
        opened
    }

    /// Creates the file `name` in `parent` and opens it for writing.
    pub(crate) async fn create_in(
        &self,
        (parent, name): (Inode, &OsStr),
        permissions: u32,
        owner: (u32, u32),
        mode: OpenMode,
    ) -> Result<CreatedFile, FsError> {
        let _held = self.names.hold_names(&[(parent, name)]).await?;
        let removals = self.names.removals();
        let key = self.names.keys_of(parent, name).await?.file()?;
        // Such an open must keep the data of an existing file, so it does not rely on a clock.
        let keeps_data = !(mode.is_exclusive || mode.truncates || mode.appends);
        if keeps_data && while_caller_waits(self.store.is_hidden_by_lease(&key)).await? {
            return Err(FsError::LookAgain);
        }
        self.store.renew_lease(&key).await?;
        // Until its first commit, the file follows the marker of its directory.
        self.names.mark_directory(parent, Anchoring::default()).await?;
        self.files.repeated_opens.remove(mode.caller);
        let session = match self.sessions.bound(&key) {
            Some(_) if mode.is_exclusive => return Err(FsError::Exists),
            Some(session) => session,
            None => {
                let must_be_new = mode.is_exclusive || self.store.is_write_once().await?;
                self.files
                    .begin_new(
                        (&key, self.names.anchoring_of_new_file((parent, name), &key)),
                        new_attributes(permissions, owner.0, owner.1),
                        must_be_new,
                    )
                    .await?
            }
        };
        let opened = self.open_session(&session, None, OpenMode { writes: true, ..mode }).await?;
        if let Err(error) = self.establish_wal_file(&session).await {
            Box::pin(self.release(opened.handle)).await?;
            return Err(error);
        }
        self.names.suspect_if_missed(&session, removals);
        let file = self.inodes.count_session(&session)?;
        self.inodes.give_entry(file.inode);
        self.names.added.record((parent, name), NameChange::Added);
        self.names.touch(parent);
        self.names.limit_inodes();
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
            // The repeated open uses the same inode, so no name was looked up: the caller opens a bind mount, or
            // `/proc/self/fd/N`.
            Some(session) if session.expects(mode.caller) && session.is_of_file(entry) => {
                Box::pin(self.open_session_in_place(inode, &session, mode)).await
            }
            Some(_) => Err(FsError::LookAgain),
            None if mode.changes() => {
                let contents = if mode.truncates {
                    InitialContents::Empty { required_inode: Some(inode) }
                } else {
                    InitialContents::Kept { overwrites: mode.overwrites() }
                };
                let begun = self.files.begin_on_existing(key, contents).await?;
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
        let open = ReadOpen { key, inode, caller };
        let blob = self.prefetcher.open(open, known, found).await?.ok_or(FsError::LookAgain)?;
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
            self.files.drop_stale_pages(inode).await;
            self.release_reader(inode, &reader).await;
            return Err(FsError::LookAgain);
        }
        self.add_reader_handle(inode, reader, None).await
    }

    /// Opens `inode`, which showed `session`, for reading. The reader follows the session if a writer has it open, and
    /// is otherwise pinned to the last commit. This may be the caller's repeated open, and the kernel makes no third
    /// attempt.
    pub(super) async fn read_session(
        &self,
        inode: Inode,
        session: &Arc<WriteSession>,
        mode: OpenMode,
    ) -> Result<OpenedFile, FsError> {
        let caller = mode.caller;
        let added = self.add_session_reader(inode, session, caller).await;
        let was_expected = session.expects(caller);
        session.record_repeated_open(caller);
        if was_expected {
            self.files.finish(session).await;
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
        session: &WriteSession,
        caller: u32,
    ) -> Result<(Arc<Reader>, bool), FsError> {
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
        followed.ok_or(FsError::LookAgain)
    }

    pub(super) async fn add_reader_handle(
        &self,
        inode: Inode,
        reader: Arc<Reader>,
        session: Option<Arc<WriteSession>>,
    ) -> Result<OpenedFile, FsError> {
        let handle = self.handles.add(Handle::Reader { inode, reader: Arc::clone(&reader), session });
        if self.lock_holders.lock().add_reader(&self.callers, handle, reader.caller()) {
            reader.mark_lock_holder();
            self.files.show_overwrites(inode, &reader).await;
        }
        self.files.update_pages_and_length(inode).await;
        if let Err(error) = check_caller() {
            Box::pin(self.release(handle)).await?;
            return Err(error);
        }
        Ok(OpenedFile { handle, pages: Pages::Kept })
    }

    /// Opens a writable handle of `session` through `inode`, or through the session's own inode if `inode` is `None`.
    pub(super) async fn open_session(
        &self,
        session: &Arc<WriteSession>,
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
            self.files.finish(session).await;
        }
        opened
    }

    async fn add_writer_handle(
        &self,
        session: &Arc<WriteSession>,
        inode: Option<Inode>,
        mode: OpenMode,
    ) -> Result<OpenedFile, FsError> {
        if mode.overwrites() && self.files.separate(session) && inode.is_some_and(|inode| inode != session.inode()) {
            return Err(FsError::LookAgain);
        }
        let inode = inode.unwrap_or_else(|| session.inode());
        let reads = !mode.prefers_bypass && !mode.truncates;
        if reads {
            // The last byte cannot be sent once this handle can change the pages.
            self.files.update_pages_and_length(inode).await;
        }
        let usage = self.inodes.add_writer(inode, session, mode)?;
        let empties_older_version = mode.truncates && !self.inodes.shows(inode, session);
        if empties_older_version {
            self.inodes.mark_emptied(inode, usage);
        }
        if usage.may_map || usage.pages == Pages::Kept || !(mode.truncates || mode.appends) {
            // This also waits for a byte that is being stored. A handle that only writes needs the length for `lseek`.
            self.files.update_pages_and_length(inode).await;
        } else if !mode.truncates || empties_older_version {
            self.files.drop_stale_pages(inode).await;
        }
        if mode.truncates {
            // The kernel empties only the inode that is being opened, but lock holders may read another.
            for (other, _) in self.inodes.in_use(self.inodes.home(inode)).into_iter().filter(|used| used.0 != inode) {
                self.files.drop_stale_pages_in_use(other).await;
            }
        }
        // There is no await between the end of this call and the reply, so a caller that gets an error has changed
        // nothing.
        let role =
            self.join_session(session, inode, mode).await.inspect_err(|_| self.inodes.remove_writer(inode, usage))?;
        let writer = Writer { session: Arc::clone(session), inode, usage, role };
        Ok(OpenedFile { handle: self.handles.add(Handle::Writer(writer)), pages: usage.pages })
    }

    async fn join_session(
        &self,
        session: &Arc<WriteSession>,
        inode: Inode,
        mode: OpenMode,
    ) -> Result<HandleRole, FsError> {
        let mut state = session.lock().await;
        check_caller()?;
        // The session's failure concerns only its earlier handles. The name no longer refers to this session.
        state.check().map_err(|_| FsError::LookAgain)?;
        let is_compared = session.was_opened() && self.may_move(session, true);
        let segment = if mode.truncates && !session.was_opened() && state.is_clean() {
            self.files.begin_replacing_segment(&session.key()).await.map(Some)
        } else {
            state.open_segment(self.options.layout, mode, is_compared).await.map(|()| None)
        };
        let replacement = match segment {
            // The caller's lock will move the session to the current version.
            Err(FsError::Store(ClientError::KeyChanged { .. } | ClientError::KeyNotFound { .. }))
                if self.is_shared_by_locks(inode) =>
            {
                None
            }
            // Emptying a file needs no space.
            Err(error) if error.is_no_space() => None,
            opened => opened.map_err(stale_if_key_changed)?,
        };
        if !session.was_opened() {
            state.check_limits().await?;
        }
        check_caller()?;
        session.mark_opened();
        if let Some(file) = session.stored_inode().filter(|_| mode.truncates) {
            self.sessions.losses.forget(file);
        }
        if let Some(segment) = replacement {
            state.replace_at_open(segment);
        } else if mode.truncates {
            state.truncate_at_open();
        }
        // After `O_TRUNC` the kernel empties the pages of `inode` itself.
        self.files.publish(session, &mut state, mode.truncates.then_some(inode));
        Ok(session.add_handle(mode))
    }
}
