//! Opening and creating files.
//!
//! An open fails with [`FsError::LookAgain`] (ESTALE) if the inode cannot show the current version, or if the kernel must
//! first get the length of a version that is shorter. The kernel then looks the name up again and repeats the open, once.
//! So that the repetition cannot fail too, a session stays under the key until the caller has come back.

use std::ffi::OsStr;
use std::sync::Arc;

use cairn_proto::records::{Key, KeyEntry};
use tokio::time::Instant;

use super::{FileSystem, look_again};
use crate::filesystem::attributes::{FileAttributes, new_attributes};
use crate::filesystem::blob_store::{BlobStore, OpenBlob};
use crate::filesystem::caller::check_caller;
use crate::filesystem::file_name::key_of;
use crate::filesystem::handle_table::{Handle, Writer};
use crate::filesystem::inode_table::{InodeFile, VersionSwitch};
use crate::filesystem::kernel_cache::Forgotten;
use crate::filesystem::reader::Reader;
use crate::filesystem::session::WriteSession;
use crate::filesystem::{FsError, Inode, Pages};

/// What a file is opened for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[allow(clippy::struct_excessive_bools)]
pub struct OpenMode {
    /// For writing.
    pub writes: bool,
    /// The handle does not both read and write, and the kernel can bypass the page cache without restricting `mmap`.
    pub prefers_bypass: bool,
    /// Writes go to the end.
    pub appends: bool,
    /// The file is emptied first.
    pub truncates: bool,
    /// The file must not exist; only for creating.
    pub is_exclusive: bool,
    /// Tells callers apart that were told to look again: a thread id, or 0.
    pub caller: u32,
}

impl OpenMode {
    /// Whether the file may be another afterwards.
    pub(super) const fn changes(self) -> bool {
        self.writes || self.truncates
    }

    /// Whether bytes that are there may be others afterwards.
    pub(super) const fn overwrites(self) -> bool {
        self.truncates || (self.writes && !self.appends)
    }
}

/// An open file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Opened {
    /// Its handle.
    pub handle: u64,
    /// Whether the handle uses the page cache.
    pub pages: Pages,
}

/// A file that was created, counted as known to the caller.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Created {
    /// The file.
    pub file: FileAttributes,
    /// Its handle.
    pub opened: Opened,
}

impl<S: BlobStore> FileSystem<S> {
    /// Opens a file by its inode.
    pub async fn open(&self, inode: Inode, mode: OpenMode) -> Result<Opened, FsError> {
        if inode == Inode::ROOT {
            return Err(FsError::IsDirectory);
        }
        let is_repeated = self.repeated_opens.remove(mode.caller);
        let (key, opened) = match self.settled_node(inode).await.ok_or(FsError::LookAgain)? {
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
            self.expect_caller(&key, mode).await?;
            self.repeated_opens.add(key, mode, Instant::now());
            if mode.changes() {
                // This mount's own commits are not announced, so its readers must not rely on cached attributes.
                self.have_forgotten(Forgotten::Attributes(inode)).await;
            }
        }
        opened
    }

    /// What an inode stands for, once a session of it that is over has left.
    pub(super) async fn settled_node(&self, inode: Inode) -> Option<InodeFile<S>> {
        match self.inodes.get(inode)? {
            InodeFile::Session(session) if session.is_over() => {
                drop(session.lock().await);
                self.inodes.get(inode)
            }
            node => Some(node),
        }
    }

    /// Creates a file under `name` and opens it for writing.
    pub async fn create(
        &self,
        name: &OsStr,
        permissions: u32,
        owner: (u32, u32),
        mode: OpenMode,
    ) -> Result<Created, FsError> {
        let key = key_of(name)?;
        self.repeated_opens.remove(mode.caller);
        let session = match self.sessions.bound(&key) {
            Some(_) if mode.is_exclusive => return Err(FsError::Exists),
            Some(session) => session,
            None => {
                let must_be_new = mode.is_exclusive || self.store.is_write_once().await?;
                self.begin_new(&key, new_attributes(permissions, owner.0, owner.1), must_be_new).await?
            }
        };
        let opened = self.open_session(&session, None, OpenMode { writes: true, ..mode }).await?;
        let file = self.inodes.count_session(&session)?;
        self.limit_inodes();
        Ok(Created { file, opened })
    }

    /// Creates an empty file under `name`, committed when this returns.
    pub async fn make_file(
        &self,
        name: &OsStr,
        permissions: u32,
        owner: (u32, u32),
    ) -> Result<FileAttributes, FsError> {
        let mode = OpenMode { writes: true, is_exclusive: true, ..OpenMode::default() };
        let created = self.create(name, permissions, owner, mode).await?;
        let synced = self.sync(created.opened.handle).await;
        self.release(created.opened.handle).await?;
        synced?;
        Ok(created.file)
    }

    async fn open_committed(
        &self,
        inode: Inode,
        key: &Key,
        entry: &KeyEntry,
        mode: OpenMode,
    ) -> Result<Opened, FsError> {
        match self.sessions.bound(key) {
            // The repeated open came to the same inode, so it has no name to look up: it opens `/proc/self/fd/N`.
            Some(session) if session.expects(mode.caller) && session.is_of_file(entry) => {
                self.open_through_descriptor(inode, &session, mode).await
            }
            Some(_) => Err(FsError::LookAgain),
            None if mode.changes() => {
                let begun = self.begin_over(key, mode.truncates, mode.overwrites()).await?;
                if begun.session.inode() != inode || (begun.has_shrunk && !mode.truncates) {
                    return Err(FsError::LookAgain);
                }
                self.open_session(&begun.session, Some(inode), mode).await
            }
            None => self.read_committed(inode, key, entry, mode.caller).await,
        }
    }

    async fn read_committed(&self, inode: Inode, key: &Key, known: &KeyEntry, caller: u32) -> Result<Opened, FsError> {
        // The blob of the preceding lookup is current unless the watch has reported another since.
        let now = self.store.known_entry(key).map(|entry| entry.blob);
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
            self.end_reading(inode, &reader).await;
            return Err(FsError::LookAgain);
        }
        self.add_reader_handle(inode, reader, None).await
    }

    /// Opens a file through an inode that shows an older version, while `session` has the current one under another.
    async fn open_through_descriptor(
        &self,
        inode: Inode,
        session: &Arc<WriteSession<S>>,
        mode: OpenMode,
    ) -> Result<Opened, FsError> {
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
            session.arrive(mode.caller);
            self.finish(session).await;
            return Err(FsError::Replaced { key: session.key().to_string() });
        }
        self.open_session(session, Some(inode), mode).await
    }

    /// Opens `inode`, which showed `session`, for reading. The reader follows the session if a writer has it open, and is
    /// otherwise pinned to its last commit. This may be the caller's repeated open, which has no third attempt.
    async fn read_session(
        &self,
        inode: Inode,
        session: &Arc<WriteSession<S>>,
        mode: OpenMode,
    ) -> Result<Opened, FsError> {
        let caller = mode.caller;
        let added = self.add_session_reader(inode, session, caller).await;
        let was_expected = session.expects(caller);
        session.arrive(caller);
        if was_expected {
            self.finish(session).await;
        }
        let (reader, follows) = added?;
        let opened = self.add_reader_handle(inode, reader, follows.then(|| Arc::clone(session))).await?;
        // The kernel pads a cached read with zeros if the file is truncated and written again during the read.
        Ok(if follows && mode.prefers_bypass { Opened { pages: Pages::Bypassed, ..opened } } else { opened })
    }

    /// Returns the new reader, and whether it follows the session.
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
            let reader = Reader::following(session.settled_commit(), caller);
            self.inodes.add_following_reader(inode, session, &reader).then_some((reader, true))
        };
        if session.is_written()
            && let Some(added) = follow()
        {
            return Ok(added);
        }
        let mut state = session.lock().await;
        state.check().map_err(|_| FsError::LookAgain)?;
        if state.is_settled() {
            let blob = match state.hold_committed().await {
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
        let followed = if session.is_over() { None } else { follow() };
        // Without a name to look up again, the caller gets the version that its descriptor has.
        let joined = || session.expects(caller).then(|| self.inodes.join_pinned_readers(inode, caller)).flatten();
        followed.or_else(|| Some((joined()?, false))).ok_or(FsError::LookAgain)
    }

    async fn add_reader_handle(
        &self,
        inode: Inode,
        reader: Arc<Reader<S::Blob>>,
        session: Option<Arc<WriteSession<S>>>,
    ) -> Result<Opened, FsError> {
        self.drop_stale_pages(inode).await;
        if let Err(error) = check_caller() {
            self.end_reading(inode, &reader).await;
            return Err(error);
        }
        Ok(Opened { handle: self.handles.add(Handle::Reader { inode, reader, session }), pages: Pages::Kept })
    }

    /// Opens a writable handle of `session` through `inode`; `None`: through the inode that its name leads to.
    async fn open_session(
        &self,
        session: &Arc<WriteSession<S>>,
        inode: Option<Inode>,
        mode: OpenMode,
    ) -> Result<Opened, FsError> {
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
    ) -> Result<Opened, FsError> {
        if mode.overwrites() && self.separate(session) && inode.is_some_and(|inode| inode != session.inode()) {
            return Err(FsError::LookAgain);
        }
        let inode = inode.unwrap_or_else(|| session.inode());
        let usage = self.inodes.add_writer(inode, session, mode)?;
        if usage.pages == Pages::Kept || !mode.truncates {
            self.drop_stale_pages(inode).await;
        }
        // Nothing waits from the end of this to the reply, so a caller that gets an error has changed nothing.
        self.join_session(session, inode, mode).await.inspect_err(|_| self.inodes.remove_writer(inode, usage))?;
        let writer = Writer { session: Arc::clone(session), inode, usage };
        Ok(Opened { handle: self.handles.add(Handle::Writer(writer)), pages: usage.pages })
    }

    async fn join_session(&self, session: &Arc<WriteSession<S>>, inode: Inode, mode: OpenMode) -> Result<(), FsError> {
        let mut state = session.lock().await;
        check_caller()?;
        // Its failure belongs to the handles that were open then; the name leads elsewhere by now.
        state.check().map_err(|_| FsError::LookAgain)?;
        state.open_segment(self.options.layout, mode).await.map_err(look_again)?;
        check_caller()?;
        session.mark_opened();
        if mode.truncates {
            state.truncate_at_open();
        }
        // After `O_TRUNC` the kernel empties the pages of `inode` itself.
        self.publish(session, &mut state, mode.truncates.then_some(inode));
        Ok(())
    }
}
