//! Opens for which the kernel cannot look up another inode: those of a bind mount of a file, of `/proc/self/fd/N`,
//! and of a name that is a mount point elsewhere.
//!
//! Such an open gets the current version of its file. If the inode's pages belong to an older one, the handle bypasses
//! them. A reader is then a *guest* of the inode: it reads through another inode of the file, which the kernel need not
//! know. Calls that can only use the pages or the kernel's length fail on a guest.

use std::iter::successors;
use std::sync::Arc;

use cairn_client::Anchor;
use cairn_proto::records::{Key, KeyEntry};

use super::{FileSystem, OpenedFile};
use crate::filesystem::inodes::{Pages, Reader, SwitchCause, VersionSwitch};
use crate::filesystem::open_files::{Handle, InitialContents, RefreshOutcome};
use crate::filesystem::posix::{
    FileAttributes, FsError, Inode, OpenMode, may_have_descriptor, parent_of, process_of, while_caller_waits,
};
use crate::filesystem::store::Blob;
use crate::filesystem::writing::WriteSession;

/// The number of generations of processes in which the opener of an inherited descriptor is searched.
const ANCESTORS_LIMIT: usize = 8;

impl FileSystem {
    /// Opens a file for `execve`, which maps it. So it cannot be a guest, and gets the version of the inode's pages.
    pub(crate) async fn open_executable(&self, inode: Inode, mode: OpenMode) -> Result<OpenedFile, FsError> {
        let opened = self.open(inode, mode).await?;
        if !self.is_guest(opened.handle) {
            return Ok(opened);
        }
        self.release(opened.handle).await?;
        match self.inodes.join_pinned_readers(inode, mode.caller) {
            Some(reader) => self.add_reader_handle(inode, reader, None).await,
            None => Err(FsError::LookAgain),
        }
    }

    /// Returns true if `handle` reads another version than the pages of its kernel inode have.
    pub(crate) fn is_guest(&self, handle: u64) -> bool {
        matches!(self.handles.get(handle).as_deref(), Ok(Handle::Reader { reader, .. }) if reader.is_guest())
    }

    /// Opens the file of `inode`, even if it has been renamed. A replaced or deleted file can only be read.
    pub(super) async fn open_in_place(&self, inode: Inode, mode: OpenMode) -> Result<OpenedFile, FsError> {
        let key = self.inodes.key(inode).ok_or(FsError::LookAgain)?;
        let own = self.inodes.live_session(inode);
        let is_other = |bound: &Arc<WriteSession>| own.as_ref().is_none_or(|own| !Arc::ptr_eq(own, bound));
        if let Some(other) = self.sessions.bound(&key).filter(is_other).filter(|other| other.expects(mode.caller)) {
            // The first attempt has reserved the file that has the name now.
            other.record_repeated_open(mode.caller);
            self.files.finish(&other).await;
        }
        if let Some(session) = own {
            return self.open_session_in_place(inode, &session, mode).await;
        }
        let last = self.inodes.last_version(inode).ok_or(FsError::LookAgain)?;
        let followed = while_caller_waits(self.store.follow_key(&key, Anchor::File(last.file))).await?;
        let current = followed.key.filter(|_| followed.exists);
        if current.as_ref() != Some(&key) {
            self.expire_name(&key).await?;
        }
        if let Some(current) = current {
            if current != key {
                self.inodes.mark_moved(inode);
                self.inodes.relocate(inode, &current);
            }
            return self.open_under_key(inode, (&current, &last), mode).await;
        }
        if mode.changes() {
            // The file is deleted or outside the mount's prefix, so nothing could store the writes.
            tracing::warn!(%key, "cannot write a deleted or replaced file; if it is a volume, mount it again");
            return Err(FsError::LookAgain);
        }
        let blob = while_caller_waits(self.store.open_former(last)).await?.ok_or(FsError::LookAgain)?;
        self.read_in_place(inode, (&key, &blob), mode.caller).await
    }

    /// Waits until the kernel can no longer reach a file by `key` without a lookup.
    async fn expire_name(&self, key: &Key) -> Result<(), FsError> {
        let Some((kernel, name)) = self.kernel.kernel().zip(self.names.name_invalidation(key)) else { return Ok(()) };
        while_caller_waits(async {
            kernel.expire(name).await;
            kernel.flush().await;
            Ok(())
        })
        .await
    }

    /// Opens the file of `inode`, which has `key` and of which `known` is a version.
    async fn open_under_key(
        &self,
        inode: Inode,
        (key, known): (&Key, &KeyEntry),
        mode: OpenMode,
    ) -> Result<OpenedFile, FsError> {
        if !mode.changes() {
            let blob = self.store.open(key).await?.filter(|blob| blob.entry().file == known.file);
            return self.read_in_place(inode, (key, &blob.ok_or(FsError::LookAgain)?), mode.caller).await;
        }
        let contents = if mode.truncates {
            InitialContents::KeptUntilOpen
        } else {
            InitialContents::Kept { overwrites: mode.overwrites() }
        };
        let session = self.files.begin_on_existing(key, contents).await?.session;
        if !session.is_of_file(known) {
            self.files.finish(&session).await;
            return Err(FsError::LookAgain);
        }
        self.open_session_in_place(inode, &session, mode).await
    }

    /// Opens `blob` for reading through `inode`.
    async fn read_in_place(
        &self,
        inode: Inode,
        version: (&Key, &Arc<dyn Blob>),
        caller: u32,
    ) -> Result<OpenedFile, FsError> {
        let reader = Reader::pinned(Arc::clone(version.1), caller);
        let shown = match self.inodes.add_pinned_reader(inode, version, &reader, None) {
            VersionSwitch::Done { .. } => inode,
            _ => self.inodes.add_reader_beside(inode, version, &reader).ok_or(FsError::LookAgain)?,
        };
        let opened = self.add_reader_handle(shown, reader, None).await?;
        self.as_opened_through(inode, opened)
    }

    /// Opens the file that `session` writes through `inode`, which may show an older version.
    pub(super) async fn open_session_in_place(
        &self,
        inode: Inode,
        session: &Arc<WriteSession>,
        mode: OpenMode,
    ) -> Result<OpenedFile, FsError> {
        if mode.changes() {
            // A thread that changes a file through its own descriptor expects to see the change there.
            self.inodes.unpin_readers_of(inode, mode.caller);
        }
        if mode.overwrites() {
            self.files.separate(session);
        }
        let is_attached = self.inodes.attach(inode, session);
        if mode.changes() {
            return self.open_session(session, Some(inode), mode).await;
        }
        let opened = self.read_session(if is_attached { inode } else { session.inode() }, session, mode).await?;
        self.as_opened_through(inode, opened)
    }

    /// Makes a new reader a guest of `host`, unless it reads that inode.
    fn as_opened_through(&self, host: Inode, opened: OpenedFile) -> Result<OpenedFile, FsError> {
        match self.handles.get(opened.handle)?.as_ref() {
            Handle::Reader { inode, reader, .. } if *inode != host => {
                reader.make_guest_of(host);
                Ok(OpenedFile { pages: Pages::Bypassed, ..opened })
            }
            _ => Ok(opened),
        }
    }

    /// Returns the attributes for a caller that does not use the version `shown`, which the pages of its inode have.
    /// The kernel passes no handle for `fstat`, so the latest open of the caller's process decides. A caller without a
    /// descriptor uses a path, and gets the current version.
    pub(super) async fn attributes_beside_pages(
        &self,
        (shown, refreshed): (&FileAttributes, RefreshOutcome),
        caller: u32,
        handle: Option<&Handle>,
    ) -> Result<Option<FileAttributes>, FsError> {
        let inode = shown.inode;
        let guest = match handle {
            Some(Handle::Reader { inode: read, reader, .. }) if reader.is_guest() => *read,
            Some(Handle::Writer(writer)) if !writer.role.appends() && !self.inodes.shows(inode, &writer.session) => {
                let file = writer.session.file_attributes();
                return Ok((!writer.session.has_failed()).then_some(file));
            }
            Some(_) => return Ok(None),
            None => {
                let (reads, writes) = self.inodes.handles_opened_by(inode, caller);
                let is_behind = matches!(refreshed, RefreshOutcome::LastCommit | RefreshOutcome::Overwritten);
                let openers = self.inodes.openers_with_guests(inode);
                if writes || (openers.is_empty() && (reads || !is_behind)) {
                    return Ok(None);
                }
                if !may_have_descriptor(caller, [inode, shown.shown_inode]).await {
                    return if is_behind { self.current_attributes(shown).await } else { Ok(None) };
                }
                let Some(read) = latest_of_process(&openers, caller).filter(|read| *read != inode) else {
                    return Ok(None);
                };
                read
            }
        };
        self.files.refresh(guest, SwitchCause::Access).await?;
        self.inodes.attributes(guest).map(Some)
    }

    /// Returns the attributes of the current version of the file `shown`.
    async fn current_attributes(&self, shown: &FileAttributes) -> Result<Option<FileAttributes>, FsError> {
        let Some(key) = self.inodes.key(shown.inode) else { return Ok(None) };
        if let Some(session) = self.files.session_of_file(shown.inode, &key) {
            return Ok(Some(session.file_attributes()));
        }
        let current = self.names.entry(&key).await?.as_ref().map(FileAttributes::from_stamped).transpose()?;
        Ok(current.filter(|current| current.shown_inode == shown.shown_inode))
    }
}

/// Returns the inode of the first opener in the process of `caller`, or else in its nearest ancestor that has one.
fn latest_of_process(openers: &[(u32, Inode)], caller: u32) -> Option<Inode> {
    if let [(opener, inode), ..] = openers
        && *opener == caller
    {
        return Some(*inode);
    }
    let processes: Vec<_> = openers.iter().filter_map(|(opener, inode)| Some((process_of(*opener)?, *inode))).collect();
    let lineage = successors(processes.first().and_then(|_| process_of(caller)), |process| parent_of(*process));
    lineage.take(ANCESTORS_LIMIT).find_map(|own| Some(processes.iter().find(|(process, _)| *process == own)?.1))
}
