//! Write sessions and their handles in the inode table.
//!
//! Invariant: a session that shares an inode with a pinned reader has only appended. Before it does more, it is
//! *separated*: it moves to a new inode, and the old one keeps the pinned version. If a lock holder reads that inode, its
//! readers are unpinned instead.

use std::sync::Arc;

use cairn_proto::records::{Key, KeyEntry};

use super::record::InodeFile;
use super::{InodeRecords, InodeTable};
use crate::filesystem::inodes::pages::{Pages, WriterRecord};
use crate::filesystem::posix::{FileAttributes, FsError, Inode, OpenMode};
use crate::filesystem::store::Blob;
use crate::filesystem::writing::{ContentChange, WriteSession};

impl InodeTable {
    /// Chooses an inode for a new session of the file identified by `home`, and calls `bind` to create the session.
    /// `base` is the open blob that the session begins with. Returns the session and whether its inode showed a longer
    /// version, or `None` if `bind` returns `None`.
    pub(crate) fn begin_session(
        &self,
        (key, home): (&Key, Inode),
        base: Option<(KeyEntry, Arc<dyn Blob>)>,
        overwrites: bool,
        bind: impl FnOnce(Inode) -> Option<Arc<WriteSession>>,
    ) -> Option<(Arc<WriteSession>, bool)> {
        let (base, blob) = base.unzip();
        let kept = base.as_ref().filter(|_| !overwrites);
        let mut nodes = self.nodes.lock();
        if overwrites && let Some(member) = nodes.candidates(key, home).next() {
            nodes.unpin_for_lock_holders(member);
        }
        let known = nodes.candidates(key, home).find(|inode| nodes.by_inode[inode].accepts(kept));
        let (inode, family) = match known {
            Some(inode) => (inode, nodes.by_inode[&inode].home),
            None => nodes.unused_inode(key, home),
        };
        let session = bind(inode)?;
        let node = InodeFile::Session(Arc::clone(&session));
        let has_shrunk = if known.is_some() {
            nodes.record(inode).switch(node, base.as_ref(), blob.as_ref())
        } else {
            nodes.insert(inode, family, node);
            false
        };
        nodes.set_key(inode, key);
        nodes.attach_lock_holders(&session, overwrites);
        Some((session, has_shrunk))
    }

    /// Increments the lookup count of a session's inode.
    pub(crate) fn count_session(&self, session: &Arc<WriteSession>) -> Result<FileAttributes, FsError> {
        let (mut nodes, inode) = self.lock_session_record(session);
        let record = nodes.record(inode);
        record.lookups += 1;
        record.report_length();
        record.file_attributes(inode)
    }

    /// Increments the lookup count of a listed session's inode. See [`InodeTable::count_listed`].
    pub(crate) fn count_listed_session(&self, session: &Arc<WriteSession>) -> Result<FileAttributes, FsError> {
        let (mut nodes, inode) = self.lock_session_record(session);
        let record = nodes.record(inode);
        record.lookups += 1;
        record.uncached_attributes(inode)
    }

    /// Locks the table and returns the session's inode. Recreates the inode's record if the session ended after the
    /// caller found it.
    fn lock_session_record(&self, session: &Arc<WriteSession>) -> (parking_lot::MutexGuard<'_, InodeRecords>, Inode) {
        let mut nodes = self.nodes.lock();
        let inode = session.inode();
        if !nodes.by_inode.contains_key(&inode) {
            nodes.insert(inode, session.shown_inode(), InodeFile::Session(Arc::clone(session)));
        }
        (nodes, inode)
    }

    /// Makes `inode` show `session`, which writes its file under another inode. Returns false if a reader is pinned
    /// there or the session is over.
    pub(crate) fn attach(&self, inode: Inode, session: &Arc<WriteSession>) -> bool {
        let mut nodes = self.nodes.lock();
        if !nodes.family(session.inode()).contains(&inode) {
            return false;
        }
        let record = nodes.record(inode);
        if record.node.is_session(session) {
            return true;
        }
        let attaches = !session.has_ended() && record.accepts(None);
        if attaches {
            record.switch(InodeFile::Session(Arc::clone(session)), None, None);
        }
        attaches
    }

    /// Moves `session` off every inode that has a pinned reader. Returns true if there was such an inode.
    pub(crate) fn separate(&self, session: &Arc<WriteSession>) -> bool {
        self.nodes.lock().separate(session)
    }

    /// Works like [`InodeTable::separate`], but shows the session to all lock holders that read its file.
    pub(crate) fn prepare_overwrite(&self, session: &Arc<WriteSession>) -> bool {
        let mut nodes = self.nodes.lock();
        nodes.unpin_for_lock_holders(session.inode());
        let is_separated = nodes.separate(session);
        nodes.attach_lock_holders(session, true);
        is_separated
    }

    /// Adds a writable handle of `session` to `inode`, and decides whether it uses the page cache.
    pub(crate) fn add_writer(
        &self,
        inode: Inode,
        session: &WriteSession,
        mode: OpenMode,
    ) -> Result<WriterRecord, FsError> {
        let mut nodes = self.nodes.lock();
        let is_only_writer = nodes.by_inode.get(&session.inode()).is_some_and(|own| !own.pages.has_writers());
        let record = nodes.by_inode.get_mut(&inode).ok_or(FsError::LookAgain)?;
        let shows_session = record.node.is_session(session);
        // Only one inode of a session may have cached writers. Two would wait for each other's pages.
        let may_cache =
            shows_session && record.pages.pinned().is_none() && (session.inode() == inode || is_only_writer);
        // The kernel would cache an append at the file size that it knows, which another mount may have changed.
        let caches = may_cache && !mode.appends && (!mode.prefers_bypass || record.pages.has_cached_writers());
        let pages = if caches { Pages::Kept } else { Pages::Bypassed };
        let is_guest = !shows_session && (mode.truncates || record.shown_commit_of(session).is_none());
        let writer = WriterRecord { caller: mode.caller, pages, may_map: !mode.prefers_bypass, is_guest };
        record.pages.add_writer(writer);
        if shows_session && is_only_writer && session.inode() != inode {
            nodes.move_session(session, inode);
        }
        Ok(writer)
    }

    /// Returns true if a writer of `session` may use the pages of `inode`. A mapping cannot change its inode, so if the
    /// pages still have the session's contents, the session moves there and its readers follow. The caller must hold the
    /// session's lock.
    pub(crate) fn claim_pages(&self, inode: Inode, session: &Arc<WriteSession>) -> bool {
        let mut nodes = self.nodes.lock();
        let Some(record) = nodes.by_inode.get(&inode) else { return false };
        if record.node.is_session(session) {
            return true;
        }
        // The writers of two inodes would wait for each other's pages.
        let may_move =
            !session.has_ended() && nodes.by_inode.get(&session.inode()).is_some_and(|own| !own.pages.has_writers());
        let Some(shown) = record.shown_commit_of(session).filter(|_| may_move) else { return false };
        let record = nodes.record(inode);
        record.pages.unpin_readers();
        record.switch(InodeFile::Session(Arc::clone(session)), Some(&shown), None);
        nodes.move_session(session, inode);
        true
    }

    /// Records that a mapping has changed the pages of `inode`. Its readers already see that, so none stays pinned, and
    /// the session stays there for the mapping's next change.
    pub(crate) fn note_mapped_write(&self, inode: Inode) {
        if let Some(record) = self.nodes.lock().by_inode.get(&inode) {
            record.pages.unpin_readers();
        }
    }

    pub(crate) fn remove_writer(&self, inode: Inode, writer: WriterRecord) {
        let mut nodes = self.nodes.lock();
        if let Some(record) = nodes.by_inode.get_mut(&inode) {
            record.pages.remove_writer(writer);
            nodes.remove_if_unused(inode);
        }
    }

    /// Marks the pages that `change` of `session` made stale, after separating the session if it overwrote bytes. The
    /// kernel has already updated the pages of `cached`. Returns whether the session was separated, and the inodes
    /// whose pages must be dropped before the change is acknowledged.
    pub(crate) fn apply_change(
        &self,
        session: &Arc<WriteSession>,
        change: ContentChange,
        cached: Option<Inode>,
    ) -> (bool, Vec<Inode>) {
        let mut nodes = self.nodes.lock();
        let is_separated = change.overwrites && nodes.separate(session);
        let mut stale = nodes.family(session.inode());
        stale.retain(|inode| {
            let record = nodes.record(*inode);
            if !record.node.is_session(session) {
                return false;
            }
            if change.overwrites {
                record.pages.release_blobs();
            }
            if cached == Some(*inode) {
                return false;
            }
            record.pages.mark_stale(change.from, change.size_before);
            record.pages.are_in_use()
        });
        (is_separated, stale)
    }

    /// Records that a handle of `inode` wrote up to `end` (`None`: appended) to `session`. Returns true if the inode
    /// shows an older version, whose length the kernel is about to get wrong.
    pub(crate) fn note_foreign_write(&self, inode: Inode, session: &WriteSession, end: Option<u64>) -> bool {
        let mut nodes = self.nodes.lock();
        let Some(record) = nodes.by_inode.get_mut(&inode).filter(|record| !record.node.is_session(session)) else {
            return false;
        };
        let size_bytes = record.size_bytes();
        let extends = end.is_none_or(|end| end > size_bytes);
        if extends {
            record.pages.set_foreign_length(true);
            record.pages.mark_stale(size_bytes, size_bytes);
        }
        extends
    }

    /// Checks whether the thread `caller` writes a newer version through `inode`. If so, marks the inode so that the
    /// kernel discards the attributes that this thread is about to get, and returns true.
    pub(crate) fn mark_for_foreign_writer(&self, inode: Inode, caller: u32) -> bool {
        let mut nodes = self.nodes.lock();
        let Some(record) = nodes.by_inode.get_mut(&inode) else { return false };
        let reads = record.pages.readers().iter().any(|reader| reader.is_opened_by(caller));
        let writes = !reads && record.pages.has_writer_opened_by(caller);
        if writes {
            let size_bytes = record.size_bytes();
            record.pages.mark_stale(size_bytes, size_bytes);
        }
        writes
    }

    /// Returns whether the inodes that show `session` have any readers, and whether any of those readers is pinned.
    pub(crate) fn readers_of(&self, session: &WriteSession) -> (bool, bool) {
        let nodes = self.nodes.lock();
        let family = nodes.family(session.inode());
        let shown =
            || family.iter().map(|inode| &nodes.by_inode[inode]).filter(|record| record.node.is_session(session));
        (
            shown().any(|record| !record.pages.readers().is_empty()),
            shown().any(|record| record.pages.pinned().is_some()),
        )
    }

    /// Makes the readers of `session` use `blob`, the session's last commit.
    pub(crate) fn set_reader_blob(&self, session: &WriteSession, blob: &Arc<dyn Blob>) {
        let mut nodes = self.nodes.lock();
        for inode in nodes.family(session.inode()) {
            let record = nodes.record(inode);
            if record.node.is_session(session) {
                record.set_reader_blob(blob);
            }
        }
    }

    /// Switches the inodes of an ended session to its last commit. `left` holds that commit, and whether the session
    /// committed everything and only appended. Returns the file's inodes that still show older versions.
    pub(crate) fn end_session(&self, session: &WriteSession, left: Option<(KeyEntry, bool)>) -> Vec<Inode> {
        let mut nodes = self.nodes.lock();
        let mut older = nodes.family(session.inode());
        older.retain(|inode| {
            let record = nodes.record(*inode);
            let is_shown = record.node.is_session(session);
            let is_behind = !is_shown || !record.end_session(session.key(), left);
            if let Some((entry, _)) = left.filter(|_| is_behind) {
                record.latest = Some(Box::new(entry));
            }
            if is_shown {
                nodes.remove_if_unused(*inode);
            }
            is_behind
        });
        older
    }
}

impl InodeRecords {
    /// Unpins the readers of a file that share their pages with a lock holder.
    fn unpin_for_lock_holders(&self, member: Inode) {
        for inode in self.family(member) {
            let pages = &self.by_inode[&inode].pages;
            if pages.has_lock_holder() {
                pages.unpin_readers();
            }
        }
    }

    /// Shows `session` on the file's other inodes that a lock holder reads. Reads of cached or mapped pages send no
    /// request that could do so later.
    fn attach_lock_holders(&mut self, session: &Arc<WriteSession>, overwrites: bool) {
        for inode in self.family(session.inode()) {
            let record = self.record(inode);
            if record.node.is_session(session) || session.has_ended() {
                continue;
            }
            let is_current = record.shown_commit_of(session).is_some();
            if (overwrites || is_current) && record.pages.has_lock_holder() && record.accepts(None) {
                record.switch(InodeFile::Session(Arc::clone(session)), None, None);
            } else {
                record.misses_writes |= overwrites;
            }
        }
    }

    fn separate(&mut self, session: &Arc<WriteSession>) -> bool {
        let mut is_separated = false;
        for inode in self.family(session.inode()) {
            let record = self.record(inode);
            if !record.node.is_session(session) || !record.revert_to_pinned() {
                continue;
            }
            is_separated = true;
            if inode == session.inode() {
                let (home, new) = (record.home, self.allocate_local());
                self.insert(new, home, InodeFile::Session(Arc::clone(session)));
                self.move_session(session, new);
            }
        }
        is_separated
    }

    /// Makes lookups of `session` resolve to `inode`, which must already show the session.
    fn move_session(&mut self, session: &WriteSession, inode: Inode) {
        let (old, key) = (session.inode(), session.key());
        session.set_inode(inode);
        if self.by_key.get(&key) == Some(&old) {
            self.set_key(inode, &key);
        }
        self.remove_if_unused(old);
    }
}
