//! Read-only handles in the inode table.

use std::cmp::Reverse;
use std::ops::Range;
use std::sync::Arc;

use cairn_proto::records::Key;

use super::record::{InodeFile, SwitchCause, VersionSwitch};
use super::{InodeRecords, InodeTable};
use crate::filesystem::inodes::reader::Reader;
use crate::filesystem::posix::Inode;
use crate::filesystem::store::Blob;
use crate::filesystem::writing::WriteSession;

/// The source of the data for a READ request.
pub(crate) enum ReadSource {
    Blob(Arc<dyn Blob>),
    Session(Arc<WriteSession>),
    /// No blob is open for the inode. None of its readers is pinned.
    Unopened,
    /// The request must fail: a result would be outdated, or the kernel would pad it with zeros.
    Stale(Key),
}

impl InodeTable {
    /// Makes `inode` show `blob`, and adds `reader`, which is pinned to it. The reader is added only if the result is
    /// [`VersionSwitch::Done`]. `session` is the write session whose last commit `blob` is.
    pub(crate) fn add_pinned_reader(
        &self,
        inode: Inode,
        (key, blob): (&Key, &Arc<dyn Blob>),
        reader: &Arc<Reader>,
        session: Option<&WriteSession>,
    ) -> VersionSwitch {
        let mut nodes = self.nodes.lock();
        let Some(record) = nodes.by_inode.get_mut(&inode) else { return VersionSwitch::Occupied };
        let switch = match session.filter(|session| record.node.is_session(session) && !session.has_ended()) {
            // A writer counts itself before it looks for pinned readers, so one of the two sees the other.
            Some(session) if session.is_written() || !record.set_reader_blob(blob) => VersionSwitch::Occupied,
            Some(_) => VersionSwitch::Done { has_shrunk: false },
            None => record.show(key, blob.entry(), Some(blob), SwitchCause::Access),
        };
        if matches!(switch, VersionSwitch::Done { .. }) {
            record.pages.add_reader(Arc::clone(reader));
            if record.pages.blob().is_none() {
                record.pages.set_blob(Some(Arc::clone(blob)));
            }
            nodes.renumber_if_superseding(inode, reader);
        }
        switch
    }

    /// Adds `reader`, which is pinned to `blob`, to a new inode of the file of `host`, and returns that inode. The
    /// kernel does not know it.
    pub(crate) fn add_reader_beside(
        &self,
        host: Inode,
        (key, blob): (&Key, &Arc<dyn Blob>),
        reader: &Arc<Reader>,
    ) -> Option<Inode> {
        let mut nodes = self.nodes.lock();
        let (home, inode) = (nodes.by_inode.get(&host)?.home, nodes.allocate_local());
        nodes.insert(inode, home, InodeFile::Committed { key: key.clone(), entry: blob.entry() });
        let pages = &mut nodes.record(inode).pages;
        pages.add_reader(Arc::clone(reader));
        pages.set_blob(Some(Arc::clone(blob)));
        Some(inode)
    }

    /// Lists the threads that have opened `inode` for reading, latest first, each with the inode that it reads.
    /// The list is empty unless one is a guest.
    pub(crate) fn openers_with_guests(&self, inode: Inode) -> Vec<(u32, Inode)> {
        let nodes = self.nodes.lock();
        let mut readers = nodes.guests_of(inode);
        if !readers.is_empty() {
            readers.extend(nodes.by_inode[&inode].pages.readers().iter().map(|reader| (reader.as_ref(), inode)));
        }
        readers.sort_unstable_by_key(|(reader, _)| Reverse(reader.number()));
        readers.into_iter().map(|(reader, shown)| (reader.caller(), shown)).collect()
    }

    /// Returns whether the thread `caller` has opened `inode` for reading, and whether it has for writing.
    pub(crate) fn handles_opened_by(&self, inode: Inode, caller: u32) -> (bool, bool) {
        self.nodes.lock().by_inode.get(&inode).map_or((false, false), |record| {
            let reads = record.pages.readers().iter().any(|reader| reader.is_opened_by(caller));
            (reads, record.pages.has_writer_opened_by(caller))
        })
    }

    /// Adds a reader of the overwritten version that other readers of `inode` are pinned to. Returns `None` if there is
    /// no such version.
    pub(crate) fn join_pinned_readers(&self, inode: Inode, caller: u32) -> Option<Arc<Reader>> {
        let mut nodes = self.nodes.lock();
        let record = nodes.by_inode.get_mut(&inode)?;
        record.node.entry().and(record.pages.pinned())?;
        let reader = Reader::pinned(Arc::clone(record.pages.blob()?), caller);
        record.pages.add_reader(Arc::clone(&reader));
        Some(reader)
    }

    /// Adds a reader that follows `session`. Returns false if `inode` no longer shows that session.
    pub(crate) fn add_following_reader(&self, inode: Inode, session: &WriteSession, reader: &Arc<Reader>) -> bool {
        let mut nodes = self.nodes.lock();
        let Some(record) = nodes.by_inode.get_mut(&inode).filter(|record| record.node.is_session(session)) else {
            return false;
        };
        record.pages.add_reader(Arc::clone(reader));
        nodes.renumber_if_superseding(inode, reader);
        true
    }

    /// Removes a reader. Returns true if it was the last pinned reader and other readers remain, which may now move to
    /// a newer version.
    pub(crate) fn remove_reader(&self, inode: Inode, reader: &Arc<Reader>) -> bool {
        let mut nodes = self.nodes.lock();
        let Some(record) = nodes.by_inode.get_mut(&inode) else { return false };
        record.pages.remove_reader(reader);
        let frees_others = reader.is_pinned() && !record.pages.readers().is_empty() && record.pages.pinned().is_none();
        nodes.remove_if_unused(inode);
        frees_others
    }

    /// Returns the source of the bytes up to `end` that `reader` requests.
    pub(crate) fn read_source(&self, inode: Inode, reader: &Reader, end: u64) -> ReadSource {
        let nodes = self.nodes.lock();
        let Some(record) = nodes.by_inode.get(&inode) else { return ReadSource::Unopened };
        let blob = record.pages.blob();
        let is_in_blob = blob.is_some_and(|blob| end <= blob.entry().size_bytes);
        if reader.is_stale() || (record.pages.has_foreign_length() && !is_in_blob) {
            return ReadSource::Stale(record.node.key());
        }
        match (&record.node, blob) {
            (InodeFile::Session(session), _) if !is_in_blob && !session.has_failed() => {
                ReadSource::Session(Arc::clone(session))
            }
            (_, Some(blob)) => ReadSource::Blob(reader.own_blob_or(blob, end)),
            (_, None) => ReadSource::Unopened,
        }
    }

    /// Returns the open blob of `inode` if the inode shows a committed version.
    pub(crate) fn shown_blob(&self, inode: Inode) -> Option<Arc<dyn Blob>> {
        let nodes = self.nodes.lock();
        let record = nodes.by_inode.get(&inode)?;
        record.node.entry().and(record.pages.blob().cloned())
    }

    /// Unpins the readers of `inode` that the thread `caller` opened.
    pub(crate) fn unpin_readers_of(&self, inode: Inode, caller: u32) {
        if let Some(record) = self.nodes.lock().by_inode.get(&inode) {
            let own = record.pages.readers().iter().filter(|reader| reader.is_opened_by(caller));
            own.for_each(|reader| reader.unpin());
        }
    }

    /// Unpins the readers of `inode` if this mount has overwritten their version. Returns true if it has.
    pub(crate) fn unpin_if_overwritten_here(&self, inode: Inode) -> bool {
        let nodes = self.nodes.lock();
        let overwritten = nodes.by_inode.get(&inode).filter(|record| record.misses_writes);
        overwritten.inspect(|record| record.pages.unpin_readers()).is_some()
    }

    /// Pins the readers of `session` to `last_commit`, which another client has overwritten. Without that blob, their
    /// reads fail. Skips readers that follow appends, and those that share their pages with a writer.
    pub(crate) fn pin_readers_of(&self, session: &WriteSession, last_commit: Option<&Arc<dyn Blob>>) {
        let mut nodes = self.nodes.lock();
        for inode in nodes.family(session.inode()) {
            let record = nodes.record(inode);
            if !record.node.is_session(session) || record.pages.has_cached_writers() {
                continue;
            }
            if let Some(blob) = last_commit {
                record.set_reader_blob(blob);
            }
            for reader in record.pages.readers() {
                reader.keep_version(record.pages.blob().map(Arc::as_ref));
            }
        }
    }

    /// Makes the reads of `reader` fail until `inode` shows another version.
    pub(crate) fn mark_reader_stale(&self, inode: Inode, reader: &Reader) {
        if let Some(record) = self.nodes.lock().by_inode.get_mut(&inode) {
            reader.set_stale(true);
            // Cached pages would serve its reads without a request.
            let size_bytes = record.size_bytes();
            record.pages.mark_stale(0, size_bytes);
        }
    }

    /// Records that `reader` has got uncommitted appends, whose offsets may still change.
    pub(crate) fn record_provisional_read(&self, inode: Inode, reader: &Reader, range: Range<u64>) {
        reader.record_provisional_read(range.end);
        if let Some(record) = self.nodes.lock().by_inode.get_mut(&inode) {
            // Each other reader must send a request of its own for them.
            let size_bytes = record.size_bytes();
            record.pages.mark_stale(range.start, size_bytes);
        }
    }

    /// Fails the readers that have got the bytes of `session` which have moved from the offset `from` on. Returns true if
    /// there is one.
    pub(crate) fn fail_readers_of_moved_bytes(&self, session: &WriteSession, from: u64) -> bool {
        let nodes = self.nodes.lock();
        let records = nodes.family(session.inode()).into_iter().map(|inode| &nodes.by_inode[&inode]);
        let readers =
            records.filter(|record| record.node.is_session(session)).flat_map(|record| record.pages.readers());
        readers.filter(|reader| reader.record_move(from)).count() > 0
    }

    pub(crate) fn mark_locked(&self, inode: Inode) {
        if let Some(record) = self.nodes.lock().by_inode.get_mut(&inode) {
            record.was_locked = true;
        }
    }

    /// Returns true if a lock was requested through any inode of the file.
    pub(crate) fn was_locked(&self, inode: Inode) -> bool {
        let nodes = self.nodes.lock();
        nodes.family(inode).iter().any(|member| nodes.by_inode[member].was_locked)
    }

    /// Returns true if `fstat` by the thread `caller` must report the number of `inode` instead of the file's number.
    pub(crate) fn is_renumbered_for(&self, inode: Inode, caller: u32) -> bool {
        let nodes = self.nodes.lock();
        let readers = nodes.by_inode.get(&inode).map_or(&[][..], |record| record.pages.readers());
        readers.iter().any(|reader| reader.is_opened_by(caller) && reader.is_renumbered())
    }
}

impl InodeRecords {
    /// Returns the guests of `host`, each with the inode whose version it reads.
    pub(super) fn guests_of(&self, host: Inode) -> Vec<(&Reader, Inode)> {
        if !self.by_inode.get(&host).is_some_and(|record| self.extra_inodes.contains_key(&record.home)) {
            return Vec::new();
        }
        let readers_of =
            |member: Inode| self.by_inode[&member].pages.readers().iter().map(move |it| (it.as_ref(), member));
        self.family(host).into_iter().flat_map(readers_of).filter(|(reader, _)| reader.is_guest_of(host)).collect()
    }

    /// Gives `reader` a different inode number if its thread also has an overwritten version of the file open, so that
    /// `tail -F` notices the new version. Files that have been locked keep their number, because databases identify
    /// locks by inode number.
    fn renumber_if_superseding(&self, inode: Inode, reader: &Reader) {
        let record = &self.by_inode[&inode];
        if !self.extra_inodes.contains_key(&record.home) {
            return;
        }
        let family = self.family(inode);
        let has_overwritten_version = |member: &Inode| {
            let pages = &self.by_inode[member].pages;
            pages.readers().iter().any(|other| other.is_opened_by(reader.caller()))
                && pages.retained_version().is_some_and(|kept| !record.node.extends(&kept))
                && self.by_inode[member].node.entry().is_some()
        };
        let was_locked = family.iter().any(|member| self.by_inode[member].was_locked);
        if !was_locked && family.iter().filter(|member| **member != inode).any(has_overwritten_version) {
            reader.renumber();
        }
    }
}
