//! The directories that the kernel knows, with their paths and attributes. The table does no I/O.
//!
//! A directory's inode stays with it through renames. If the store no longer has a directory's marker under its path,
//! the inode is *detached*, and cannot be used until the marker is found elsewhere.

mod expected_names;
mod record;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::num::NonZeroUsize;
use std::ops::Bound;

use cairn_client::{DirectoryTouch, FoundDirectory};
use cairn_proto::records::{ChangeTime, Key, StampedEntry};
use lru::LruCache;
use parking_lot::Mutex;

use super::directory_path::DirectoryPath;
use crate::filesystem::posix::{FsError, Inode};
use expected_names::ExpectedNames;

pub(crate) use expected_names::ExpectedName;
pub(crate) use record::{DirectoryRecord, DirectoryState};

/// The number of files that keep the name that they had beside a directory after that directory is gone.
const SHADOWED_LIMIT: NonZeroUsize = NonZeroUsize::new(4096).unwrap();

/// The number of the table's changes at the time of a request to the store.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub(crate) struct DirectoryStamp(u64);

/// The directories of a mount. A flat mount has only the root.
pub(crate) struct DirectoryTable {
    limit: usize,
    records: Mutex<Records>,
    /// The files that were shown beside a directory with the same component.
    shadowed: Mutex<LruCache<Key, ()>>,
}

#[derive(Default)]
struct Records {
    by_inode: HashMap<Inode, DirectoryRecord>,
    /// The directories that are neither removed nor detached.
    by_path: BTreeMap<DirectoryPath, Inode>,
    /// The directories by the file numbers of their markers.
    by_marker: HashMap<u64, Inode>,
    /// The subdirectories in insertion order. May still contain inodes that have been forgotten.
    order: VecDeque<Inode>,
    /// The directories whose modification time has not been sent to the store.
    touched: BTreeSet<Inode>,
    /// The directories that show a later modification time than they store.
    inexact: BTreeSet<Inode>,
    expected: ExpectedNames<DirectoryStamp>,
    now: DirectoryStamp,
}

impl DirectoryTable {
    pub(crate) fn new(limit: usize) -> Self {
        let mut records = Records::default();
        let root = DirectoryRecord { lookups: 1, ..DirectoryRecord::new(DirectoryPath::default(), records.now) };
        records.by_path.insert(root.path.clone(), Inode::ROOT);
        records.by_inode.insert(Inode::ROOT, root);
        Self { limit, records: Mutex::new(records), shadowed: Mutex::new(LruCache::new(SHADOWED_LIMIT)) }
    }

    /// Returns the stamp to pass along with the response to a request that is sent after this call.
    pub(crate) fn stamp(&self) -> DirectoryStamp {
        self.records.lock().now
    }

    pub(crate) fn get(&self, inode: Inode) -> Result<DirectoryRecord, FsError> {
        let unknown = if inode.is_directory() { FsError::LookAgain } else { FsError::NotDirectory };
        self.records.lock().by_inode.get(&inode).cloned().ok_or(unknown)
    }

    /// Returns the path of a directory in which names can be looked up and changed.
    pub(crate) fn path(&self, inode: Inode) -> Result<DirectoryPath, FsError> {
        let record = self.get(inode)?;
        match record.state {
            DirectoryState::Removed => Err(FsError::NotFound),
            DirectoryState::Detached => Err(FsError::LookAgain),
            _ => Ok(record.path),
        }
    }

    /// Returns the directory at `path`.
    pub(crate) fn at(&self, path: &str) -> Option<(Inode, DirectoryRecord)> {
        let records = self.records.lock();
        records.by_path.get(path).map(|inode| (*inode, records.by_inode[inode].clone()))
    }

    /// Returns the inode of the directory at `path`.
    pub(crate) fn inode_at(&self, path: &str) -> Option<Inode> {
        self.records.lock().by_path.get(path).copied()
    }

    /// Returns the inode that [`DirectoryTable::count_found`] would most likely choose for a directory whose marker has
    /// the file number `marker`.
    pub(super) fn expected_inode(&self, path: &DirectoryPath, marker: Option<u64>) -> Inode {
        let records = self.records.lock();
        let known = records.by_path.get(path).filter(|inode| !records.by_inode[inode].has_other_marker(marker));
        known.copied().unwrap_or_else(|| records.unused_inode(path, marker))
    }

    /// Increments the lookup count of the directory at `path` if `accepts` is true for it.
    pub(super) fn count_known(
        &self,
        path: &str,
        accepts: impl FnOnce(&DirectoryRecord) -> bool,
    ) -> Option<(Inode, DirectoryRecord)> {
        let mut records = self.records.lock();
        let inode = *records.by_path.get(path)?;
        let record = Some(records.record(inode)).filter(|record| accepts(record))?;
        record.lookups += 1;
        Some((inode, record.clone()))
    }

    /// Records a directory that the store has reported, and increments its lookup count. One without a marker gets the
    /// time `now`: any earlier time could hide a change from a program, or let a cleanup by age delete new files.
    pub(super) fn count_found(
        &self,
        path: &DirectoryPath,
        found: FoundDirectory,
        stamp: DirectoryStamp,
        now: ChangeTime,
    ) -> (Inode, DirectoryRecord) {
        let mut records = self.records.lock();
        records.apply(path, Some(found), stamp);
        let inode = records.by_path.get(path).copied().unwrap_or_else(|| records.insert(path, found, stamp));
        let record = records.record(inode);
        if record.marker.is_none() && record.lookups == 0 {
            record.noticed = Some(now);
        }
        record.lookups += 1;
        (inode, record.clone())
    }

    /// Records the store's response about `path`. `None` means that no key has that prefix.
    pub(crate) fn apply(&self, path: &DirectoryPath, found: Option<FoundDirectory>, stamp: DirectoryStamp) {
        self.records.lock().apply(path, found, stamp);
    }

    /// Records a directory that this mount has created, and counts a lookup of it. `stamp` precedes the creation.
    pub(crate) fn count_created(
        &self,
        path: &DirectoryPath,
        marker: StampedEntry,
        stamp: DirectoryStamp,
    ) -> (Inode, DirectoryRecord) {
        let mut records = self.records.lock();
        records.unlink(path, DirectoryState::Detached);
        let inode = records.insert(path, FoundDirectory { marker: Some(marker) }, stamp);
        let record = records.change(inode);
        record.lookups += 1;
        (inode, record.clone())
    }

    /// Records that this mount has written the marker of a directory, including its modification time.
    pub(crate) fn set_marker(&self, inode: Inode, marker: StampedEntry) {
        let mut records = self.records.lock();
        if records.by_inode.contains_key(&inode) {
            records.unindex(inode);
            records.change(inode).set_own_marker(marker);
            records.index(inode);
        }
    }

    /// Records that this mount has deleted or renamed only the marker of a directory.
    pub(super) fn clear_marker(&self, inode: Inode) {
        let mut records = self.records.lock();
        if records.by_inode.contains_key(&inode) {
            records.unindex(inode);
            records.change(inode).marker = None;
        }
    }

    /// Keeps a directory without a marker visible on this mount even if no key lies below it.
    pub(crate) fn keep(&self, inode: Inode) {
        if let Some(record) = self.records.lock().by_inode.get_mut(&inode) {
            record.is_kept = true;
        }
    }

    /// Records that the name of the directory at `path` is gone, or now belongs to something else.
    pub(crate) fn unlink(&self, path: &DirectoryPath, state: DirectoryState) {
        self.records.lock().unlink(path, state);
    }

    /// Records that this mount has moved the directory `from` over `to`. Returns the inodes that moved.
    pub(crate) fn rename(&self, from: &DirectoryPath, to: &DirectoryPath) -> Vec<Inode> {
        let mut records = self.records.lock();
        records.unlink(to, DirectoryState::Removed);
        for (replaced, _) in records.below(to.as_str()) {
            records.unlink(&replaced, DirectoryState::Detached);
        }
        let moved = records.below(from.as_str());
        records.move_all(moved, from, to)
    }

    /// Returns the directory whose marker has the number `file`, unless it is at `path`.
    pub(super) fn known_elsewhere(&self, path: &str, file: u64) -> Option<Inode> {
        let records = self.records.lock();
        records.by_marker.get(&file).filter(|inode| records.by_path.get(path) != Some(inode)).copied()
    }

    /// Records that the store has reported the marker of a directory at `to`. Returns its former path and the inodes
    /// that moved, or `None` if the table already has that or a later state.
    pub(crate) fn relocate(
        &self,
        inode: Inode,
        to: &DirectoryPath,
        stamp: DirectoryStamp,
    ) -> Option<(DirectoryPath, Vec<Inode>)> {
        let mut records = self.records.lock();
        let record = records.by_inode.get(&inode).filter(|record| record.state != DirectoryState::Removed)?;
        if stamp < record.changed_here_at.max(record.verified_at) || records.by_path.get(to) == Some(&inode) {
            return None;
        }
        let from = record.path.clone();
        // The paths below a detached directory may belong to its successor.
        let is_detached = record.state == DirectoryState::Detached;
        let moved = if is_detached { vec![(from.clone(), inode)] } else { records.below(from.as_str()) };
        records.record(inode).state = DirectoryState::Stored;
        let inodes = records.move_all(moved, &from, to);
        Some((from, inodes))
    }

    /// Records that another client has removed a directory.
    pub(super) fn mark_removed(&self, inode: Inode) {
        let mut records = self.records.lock();
        if let Some(path) = records.by_inode.get(&inode).map(|record| record.path.clone()) {
            records.vacate(&path, inode);
            records.change(inode).state = DirectoryState::Removed;
        }
    }

    /// Marks the directory at `path` as outdated if `is_affected` is true for it, and returns it. Also makes the
    /// responses in flight outdated for directories that are not in the table yet.
    pub(crate) fn outdate(&self, path: &str, is_affected: impl FnOnce(&DirectoryRecord) -> bool) -> Option<Inode> {
        let mut records = self.records.lock();
        let now = records.advance();
        records.expected.outdate(path, now);
        let inode = *records.by_path.get(path)?;
        Some(records.record(inode)).filter(|record| is_affected(record))?.outdated_at = now;
        Some(inode)
    }

    /// Marks all directories as outdated, and returns those that have a path.
    pub(crate) fn outdate_all(&self) -> Vec<(DirectoryPath, Inode)> {
        let mut records = self.records.lock();
        let now = records.advance();
        records.expected.outdate_all(now);
        records.by_inode.values_mut().for_each(|record| record.outdated_at = now);
        records.below("")
    }

    /// Records that `command` added or removed a name in a directory. Returns true if the time must be sent.
    pub(super) fn touch(&self, inode: Inode, now: ChangeTime, command: u64) -> bool {
        self.records.lock().change_times(inode, |record| record.modify(now, command))
    }

    pub(crate) fn set_creator(&self, inode: Inode, command: u64) {
        self.records.lock().change_times(inode, |record| record.created_by = Some(command));
    }

    /// Makes the next batch store the exact modification time of a directory, or of all directories for the root.
    pub(crate) fn publish_time(&self, inode: Inode) {
        let mut records = self.records.lock();
        for inode in if inode == Inode::ROOT { std::mem::take(&mut records.inexact) } else { [inode].into() } {
            records.change_times(inode, |record| record.published = record.modified);
        }
    }

    /// Discards the modification time that [`DirectoryTable::touch`] has set.
    pub(crate) fn untouch(&self, inode: Inode) {
        self.records.lock().change_times(inode, |record| (record.modified, record.published) = (None, None));
    }

    /// See [`DirectoryRecord::record_listing`].
    pub(super) fn record_listing(&self, inode: Inode, index: u64) {
        self.records.lock().change_times(inode, |record| record.record_listing(index));
    }

    /// See [`DirectoryRecord::notice`].
    pub(super) fn notice(&self, inode: Inode, index: u64, now: ChangeTime) -> bool {
        self.records.lock().by_inode.get_mut(&inode).is_some_and(|record| record.notice(index, now))
    }

    /// Returns up to `limit` modification times that must be sent to the store, and regards them as sent.
    pub(super) fn take_touches(&self, limit: usize) -> Vec<DirectoryTouch> {
        let mut records = self.records.lock();
        let mut touches = Vec::new();
        while touches.len() < limit
            && let Some(inode) = records.touched.pop_first()
        {
            touches.extend(records.record(inode).touch());
            records.remove_if_unused(inode);
        }
        touches
    }

    /// Records the object that the store had under `name` at `stamp`, so that the next lookup needs no request.
    pub(crate) fn expect_lookup(&self, name: &Key, object: ExpectedName, stamp: DirectoryStamp) {
        self.records.lock().expected.add(name, object, stamp);
    }

    /// Returns the object of [`DirectoryTable::expect_lookup`] once, with a stamp at which it is current. Returns
    /// `None` if the directory `marker` may have changed.
    pub(super) fn take_expected(&self, name: &Key, marker: &Key) -> Option<(ExpectedName, DirectoryStamp)> {
        let mut records = self.records.lock();
        let object = records.expected.take(name).filter(|_| !records.by_path.contains_key(marker.as_str()))?;
        Some((object, records.now))
    }

    /// Records that the file `key` is shown beside a directory with the same component.
    pub(super) fn note_shadowed(&self, key: &Key) {
        self.shadowed.lock().put(key.clone(), ());
    }

    /// Returns true if [`DirectoryTable::note_shadowed`] has recently recorded `key`.
    pub(super) fn was_shadowed(&self, key: &Key) -> bool {
        self.shadowed.lock().contains(key)
    }

    /// Returns true if the kernel has not forgotten all lookups of `inode`.
    pub(crate) fn is_counted(&self, inode: Inode) -> bool {
        self.records.lock().by_inode.get(&inode).is_some_and(|record| record.lookups > 0)
    }

    /// Subtracts lookups that the kernel has forgotten.
    pub(crate) fn forget(&self, inode: Inode, lookups: u64) {
        let mut records = self.records.lock();
        if let Some(record) = records.by_inode.get_mut(&inode).filter(|_| inode != Inode::ROOT) {
            record.lookups = record.lookups.saturating_sub(lookups);
            records.remove_if_unused(inode);
        }
    }

    /// Returns the number of subdirectories in the table.
    #[cfg(test)]
    pub(crate) fn count(&self) -> usize {
        self.records.lock().by_inode.len() - 1
    }

    /// Returns the number of directories above the limit.
    pub(crate) fn excess(&self) -> usize {
        self.records.lock().by_path.len().saturating_sub(self.limit)
    }

    /// Returns the path of an old directory, so that the caller can have the kernel evict it. Directories with known
    /// subdirectories are spared, because they are more likely to be in use.
    pub(crate) fn eviction_candidate(&self) -> Option<DirectoryPath> {
        let mut records = self.records.lock();
        for _ in 0..records.order.len() {
            let oldest = records.order.pop_front()?;
            let Some(path) = records.by_inode.get(&oldest).map(|record| record.path.clone()) else { continue };
            records.order.push_back(oldest);
            let mut from_here = records.by_path.range::<str, _>((Bound::Included(path.as_str()), Bound::Unbounded));
            let is_attached = from_here.next().is_some_and(|(_, inode)| *inode == oldest);
            if is_attached && from_here.next().is_none_or(|(next, _)| !next.as_str().starts_with(path.as_str())) {
                return Some(path);
            }
        }
        None
    }
}

impl Records {
    const fn advance(&mut self) -> DirectoryStamp {
        self.now.0 += 1;
        self.now
    }

    fn record(&mut self, inode: Inode) -> &mut DirectoryRecord {
        self.by_inode.get_mut(&inode).expect("the inode was found under the same lock")
    }

    /// Applies `change` to a directory. Returns true if that gives it another time to send.
    fn change_times(&mut self, inode: Inode, change: impl FnOnce(&mut DirectoryRecord)) -> bool {
        let Some(record) = self.by_inode.get_mut(&inode) else { return false };
        let before = record.published;
        change(record);
        let is_due = record.published != before && record.touch().is_some();
        if record.published == record.modified {
            self.inexact.remove(&inode);
        } else {
            self.inexact.insert(inode);
        }
        if is_due {
            self.touched.insert(inode);
        }
        is_due
    }

    /// Returns a record for a change by this mount, which responses to earlier requests must not undo.
    fn change(&mut self, inode: Inode) -> &mut DirectoryRecord {
        let now = self.advance();
        self.expected.outdate(self.by_inode[&inode].path.as_str(), now);
        let record = self.record(inode);
        record.changed_here_at = now;
        record
    }

    fn apply(&mut self, path: &DirectoryPath, found: Option<FoundDirectory>, stamp: DirectoryStamp) {
        let Some(inode) = self.by_path.get(path).copied() else { return };
        let record = self.record(inode);
        if stamp < record.changed_here_at.max(record.verified_at) {
            return;
        }
        if record.is_replaced_by(found) {
            self.unlink(path, DirectoryState::Detached);
        } else {
            record.update(found, stamp);
            self.index(inode);
        }
    }

    fn insert(&mut self, path: &DirectoryPath, found: FoundDirectory, stamp: DirectoryStamp) -> Inode {
        let inode = self.unused_inode(path, found.marker.map(|marker| marker.entry.file));
        let mut record = DirectoryRecord::new(path.clone(), self.now);
        record.update(Some(found), stamp);
        // Compact the queue once most of its inodes have been forgotten.
        if self.order.len() > 2 * self.by_inode.len() + 64 {
            let by_inode = &self.by_inode;
            self.order.retain(|inode| by_inode.contains_key(inode));
        }
        self.order.push_back(inode);
        self.by_path.insert(path.clone(), inode);
        self.by_inode.insert(inode, record);
        self.index(inode);
        inode
    }

    /// Chooses the inode that other mounts choose too, unless another record has it.
    fn unused_inode(&self, path: &DirectoryPath, marker: Option<u64>) -> Inode {
        let hashes = || {
            let hash = blake3::hash(path.as_str().as_bytes());
            let first = u64::from_le_bytes(*hash.as_bytes().first_chunk().expect("a hash has 32 bytes"));
            (0..).map(move |step| Inode::of_path_hash(first.wrapping_add(step)))
        };
        let is_unused = |inode: &Inode| !self.by_inode.contains_key(inode);
        let numbered = marker.map(Inode::of_marker).filter(is_unused);
        numbered.or_else(|| hashes().find(is_unused)).expect("the sequence of hashes is endless")
    }

    fn unlink(&mut self, path: &DirectoryPath, state: DirectoryState) {
        if let Some(inode) = self.by_path.remove(path) {
            self.change(inode).state = state;
        }
    }

    /// Gives the directories `moved`, which are at or below `from`, their paths at `to`. Returns their inodes.
    fn move_all(&mut self, moved: Vec<(DirectoryPath, Inode)>, from: &DirectoryPath, to: &DirectoryPath) -> Vec<Inode> {
        let now = self.advance();
        self.expected.outdate_all(now);
        for (old, inode) in &moved {
            self.vacate(old, *inode);
        }
        for (old, inode) in &moved {
            let new = from.moved_path(old, to);
            self.unlink(&new, DirectoryState::Detached);
            self.by_path.insert(new.clone(), *inode);
            let record = self.change(*inode);
            // The watch may still report changes under the old path.
            (record.path, record.outdated_at) = (new, record.changed_here_at);
            if record.touch().is_some() {
                self.touched.insert(*inode);
            }
        }
        moved.into_iter().map(|(_, inode)| inode).collect()
    }

    fn vacate(&mut self, path: &DirectoryPath, inode: Inode) {
        if self.by_path.get(path) == Some(&inode) {
            self.by_path.remove(path);
        }
    }

    /// Adds a directory to `by_marker`. A second record of one marker comes from a late response, and is left out.
    fn index(&mut self, inode: Inode) {
        if let Some(marker) = self.record(inode).marker {
            self.by_marker.entry(marker.entry.file).or_insert(inode);
        }
    }

    fn unindex(&mut self, inode: Inode) {
        if let Some(marker) = self.record(inode).marker
            && self.by_marker.get(&marker.entry.file) == Some(&inode)
        {
            self.by_marker.remove(&marker.entry.file);
        }
    }

    /// Returns the directories whose paths start with `prefix`.
    fn below(&self, prefix: &str) -> Vec<(DirectoryPath, Inode)> {
        let from_here = self.by_path.range::<str, _>((Bound::Included(prefix), Bound::Unbounded));
        let below = from_here.take_while(|(path, _)| path.as_str().starts_with(prefix));
        below.map(|(path, inode)| (path.clone(), *inode)).collect()
    }

    fn remove_if_unused(&mut self, inode: Inode) {
        if self.record(inode).lookups > 0 || self.touched.contains(&inode) {
            return;
        }
        self.unindex(inode);
        self.inexact.remove(&inode);
        let removed = self.by_inode.remove(&inode).filter(|record| self.by_path.get(&record.path) == Some(&inode));
        if let Some(record) = removed {
            self.by_path.remove(&record.path);
            // The record may have had a later state than a listing.
            let now = self.advance();
            self.expected.outdate(record.path.as_str(), now);
        }
    }
}
