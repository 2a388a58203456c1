//! Opening and creating files.
//!
//! An inode stands for a file, whatever is written to it. Where somebody here reads the old bytes of a file that is written
//! over, the new ones are shown under another inode, and when a name leads to another file by now, opening answers
//! [`FsError::LookAgain`]: the caller (the kernel does so by itself on ESTALE) looks the name up again, once. So that this
//! cannot fail too, however fast others are, a session stays under the key until the caller has come back and opened it.

use std::ffi::OsStr;
use std::sync::Arc;

use cairn_proto::records::{Key, KeyEntry};
use tokio::time::Instant;

use super::{FileSystem, look_again};
use crate::filesystem::attributes::{FileAttributes, new_attributes};
use crate::filesystem::blob_store::{BlobStore, OpenBlob};
use crate::filesystem::caller::check_caller;
use crate::filesystem::file_name::key_of;
use crate::filesystem::handle_table::Handle;
use crate::filesystem::inode_table::InodeFile;
use crate::filesystem::kernel_pages::Reader;
use crate::filesystem::session::WriteSession;
use crate::filesystem::{FsError, Inode};

/// What a file is opened for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[allow(clippy::struct_excessive_bools)]
pub struct OpenMode {
    /// For writing.
    pub writes: bool,
    /// Only for writing: nothing is read or mapped by this handle.
    pub only_writes: bool,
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
    /// What becomes of the kernel's pages of the file.
    pub pages: Pages,
}

/// Pages of a file in the kernel's memory, from an open on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Pages {
    /// Those of earlier opens are still right.
    Kept,
    /// Those of earlier opens are dropped.
    Renewed,
    /// None are used: each write and read is a request.
    Bypassed,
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
        let (key, opened) = match self.settled_node(inode).await.ok_or(FsError::LookAgain)? {
            InodeFile::Session(session) if mode.changes() => (session.key(), self.open_session(&session, mode).await),
            InodeFile::Session(session) => (session.key(), self.read_session(session, mode.caller).await),
            InodeFile::Committed { key, entry } => {
                let opened = self.open_committed(inode, &key, &entry, mode).await;
                (key, opened)
            }
        };
        if opened == Err(FsError::LookAgain) {
            self.expect_caller(&key, mode).await?;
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
        let session = match self.sessions.bound(&key) {
            Some(_) if mode.is_exclusive => return Err(FsError::Exists),
            Some(session) => session,
            None => {
                let must_be_new = mode.is_exclusive || self.store.is_write_once().await?;
                self.begin_new(&key, new_attributes(permissions, owner.0, owner.1), must_be_new).await?
            }
        };
        let opened = self.open_session(&session, OpenMode { writes: true, ..mode }).await?;
        let file = self.inodes.count_session(&session);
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
        let home = Inode::of_file(entry.file)?;
        match self.sessions.bound(key) {
            // It was told to look the name up, and has none to look up: a descriptor is what it opens.
            Some(session) if session.expects(mode.caller) && session.shown_inode() == home => {
                self.open_where_it_is_read(inode, key, session, mode).await
            }
            Some(_) => Err(FsError::LookAgain),
            None if mode.changes() => {
                let session = self.begin_over(key, mode.truncates, mode.overwrites()).await?;
                if session.inode() != inode {
                    return Err(FsError::LookAgain);
                }
                self.open_session(&session, mode).await
            }
            None => self.read_committed(inode, key, entry, mode.caller).await,
        }
    }

    async fn read_committed(&self, inode: Inode, key: &Key, known: &KeyEntry, caller: u32) -> Result<Opened, FsError> {
        // What came with the look-up is as new as that was, unless another blob was told of since.
        let now = self.store.known_entry(key).map(|entry| entry.blob);
        let found = self.recent.open(caller, inode, Instant::now()).filter(|blob| Some(blob.entry().blob) == now);
        let blob = match found {
            Some(blob) => blob,
            None => Arc::new(self.store.open(key).await?.ok_or(FsError::LookAgain)?),
        };
        let entry = blob.entry();
        if entry.file != known.file || !self.can_show(inode, &entry).await {
            return Err(FsError::LookAgain);
        }
        self.correct_length(inode, &entry).await;
        check_caller()?;
        self.inodes.update(inode, entry);
        let reader = Reader::of_blob(blob, caller);
        let are_right = self.inodes.begin_reading(inode, &reader, Some(entry)).ok_or(FsError::LookAgain)?;
        self.long_readers.add(inode, &reader, Instant::now());
        let handle = self.handles.add(Handle::Reader { inode, reader, session: None });
        Ok(Opened { handle, pages: if are_right { Pages::Kept } else { Pages::Renewed } })
    }

    /// Opens a file by an inode under which its older bytes are read. The kernel's pages there are of those.
    async fn open_where_it_is_read(
        &self,
        inode: Inode,
        key: &Key,
        session: Arc<WriteSession<S>>,
        mode: OpenMode,
    ) -> Result<Opened, FsError> {
        if mode.changes() {
            // The kernel gives the inode the length that is written. Once nobody needs the old bytes there, that is where the
            // file is written, unless somebody writes it already: then past the pages.
            self.inodes.all_follow(inode);
            let session = self.begin_anew(key, session, mode).await?;
            let only_writes = mode.only_writes || session.inode() != inode;
            return self.open_session(&session, OpenMode { only_writes, ..mode }).await;
        }
        let opened = self.read_session(session, mode.caller).await?;
        Ok(Opened { pages: Pages::Bypassed, ..opened })
    }

    async fn read_session(&self, session: Arc<WriteSession<S>>, caller: u32) -> Result<Opened, FsError> {
        let (inode, is_live) = (session.inode(), session.add_reader(caller));
        let Some(committed) = self.read_last_commit(&session, is_live, caller).await.transpose() else {
            let (reader, pages) = (Reader::of_session(caller), session.pages(false));
            self.inodes.begin_reading(inode, &reader, None);
            let handle = self.handles.add(Handle::Reader { inode, reader, session: Some(session) });
            return Ok(Opened { handle, pages });
        };
        if is_live {
            session.remove_reader();
            self.finish(&session).await;
        }
        let reader = committed?;
        check_caller().inspect_err(|_| self.end_reading(inode, &reader))?;
        let handle = self.handles.add(Handle::Reader { inode, reader, session: None });
        Ok(Opened { handle, pages: Pages::Renewed })
    }

    /// Begins to read [`Self::last_commit`]. `None` also if a writer has come meanwhile: this may be the caller's second
    /// attempt, and it has no third.
    async fn read_last_commit(
        &self,
        session: &WriteSession<S>,
        is_live: bool,
        caller: u32,
    ) -> Result<Option<Arc<Reader<S::Blob>>>, FsError> {
        let found = self.last_commit(session, is_live).await?;
        check_caller()?;
        let Some(blob) = found else { return Ok(None) };
        let entry = blob.entry();
        let reader = Reader::of_blob(blob, caller);
        match self.inodes.begin_reading(session.inode(), &reader, Some(entry)) {
            Some(_) => Ok(Some(reader)),
            None if is_live => Ok(None),
            None => Err(FsError::LookAgain),
        }
    }

    /// What a session committed last, if nobody writes it: that is then read as any file is. `None`: the file as
    /// it is being written.
    async fn last_commit(&self, session: &WriteSession<S>, is_live: bool) -> Result<Option<Arc<S::Blob>>, FsError> {
        if is_live && session.has_writers() && !session.has_failed() {
            return Ok(None);
        }
        let mut state = session.lock().await;
        state.check().map_err(|_| FsError::LookAgain)?;
        if is_live && !state.is_settled() {
            return Ok(None);
        }
        if !state.is_settled() {
            return Err(FsError::LookAgain);
        }
        match state.hold_committed().await {
            Ok(blob) => blob.map(Some).ok_or(FsError::LookAgain),
            Err(FsError::Replaced { .. }) => Err(FsError::LookAgain),
            Err(error) => Err(error),
        }
    }

    async fn open_session(&self, session: &Arc<WriteSession<S>>, mode: OpenMode) -> Result<Opened, FsError> {
        if self.store.is_write_once().await? && session.lock().await.is_in_store() {
            return Err(FsError::Exists);
        }
        if !session.add_writer(mode.caller) {
            return Err(FsError::LookAgain);
        }
        // From the end of this to the answer nothing waits, so that whoever is told that it failed finds nothing done.
        let joined = self.join_session(session, mode).await;
        if let Err(error) = joined {
            if session.remove_writer() {
                self.finish(session).await;
            }
            return Err(error);
        }
        let inode = session.inode();
        if mode.overwrites() {
            // Whoever kept the bytes as they were while they only grew has come too late for that.
            self.inodes.all_follow(inode);
        }
        let pages = session.pages(mode.only_writes && !self.inodes.is_read(inode));
        Ok(Opened { handle: self.handles.add(Handle::Writer(session.clone())), pages })
    }

    async fn join_session(&self, session: &WriteSession<S>, mode: OpenMode) -> Result<(), FsError> {
        let mut state = session.lock().await;
        check_caller()?;
        // Its failure belongs to the handles that were open then; the name leads elsewhere by now.
        state.check().map_err(|_| FsError::LookAgain)?;
        state.open_segment(self.options.layout).await.map_err(look_again)?;
        check_caller()?;
        session.mark_opened();
        if mode.truncates {
            state.truncate_at_open();
        }
        Ok(())
    }
}
