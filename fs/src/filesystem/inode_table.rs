//! The inodes that the kernel knows, and the version of a file that each one shows.
//!
//! A file normally has one kernel inode, its *home*, whose number is the file's. While a reader is pinned to an overwritten
//! version there, the new version gets another inode. All inodes of a file form its *family*.
//!
//! The table only decides. Each change of the bytes that an inode shows marks its pages as stale, and the file system
//! drops them before the kernel gets the new length or a new handle.

mod readers;
mod record;
mod sessions;

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

use cairn_proto::records::{ChangeTime, Key, KeyEntry};
use parking_lot::Mutex;
use tokio::sync::Mutex as AsyncMutex;

use super::attributes::FileAttributes;
use super::blob_store::BlobStore;
use super::kernel_cache::Forgotten;
use super::kernel_pages::{StalePages, extends};
use super::{FsError, Inode};
use record::InodeRecord;

pub(super) use readers::ReadSource;
pub(super) use record::{Cause, InodeFile, VersionSwitch};

/// The inodes of a mount.
pub(super) struct InodeTable<S: BlobStore> {
    limit: usize,
    nodes: Mutex<InodeRecords<S>>,
}

struct InodeRecords<S: BlobStore> {
    by_inode: HashMap<Inode, InodeRecord<S>>,
    /// The inode last shown under a key.
    by_key: HashMap<Key, Inode>,
    /// For each home, the other inodes of its family.
    extra_inodes: HashMap<Inode, Vec<Inode>>,
    /// Inodes in the order in which they became known; some may be forgotten since.
    order: VecDeque<Inode>,
    next_own: u64,
}

impl<S: BlobStore> InodeTable<S> {
    pub(super) fn new(limit: usize) -> Self {
        let nodes = InodeRecords {
            by_inode: HashMap::new(),
            by_key: HashMap::new(),
            extra_inodes: HashMap::new(),
            order: VecDeque::new(),
            next_own: 0,
        };
        Self { limit, nodes: Mutex::new(nodes) }
    }

    /// Allocates an inode number that only this mount knows.
    pub(super) fn own(&self) -> Inode {
        self.nodes.lock().own()
    }

    pub(super) fn get(&self, inode: Inode) -> Option<InodeFile<S>> {
        self.nodes.lock().by_inode.get(&inode).map(|record| record.node.clone())
    }

    /// Returns the attributes of the version that `inode` shows.
    pub(super) fn attributes(&self, inode: Inode) -> Result<FileAttributes, FsError> {
        self.nodes.lock().by_inode.get(&inode).ok_or(FsError::LookAgain)?.file_attributes(inode)
    }

    /// Records a change time of the file that `inode` shows, and returns the latest one. Late responses change nothing.
    pub(super) fn stamp(&self, inode: Inode, changed: ChangeTime) -> ChangeTime {
        let mut nodes = self.nodes.lock();
        let Some(record) = nodes.by_inode.get_mut(&inode) else { return changed };
        record.changed = record.changed.max(changed);
        record.changed
    }

    /// Returns the home of the file, which identifies it for locks.
    pub(super) fn home(&self, inode: Inode) -> Inode {
        self.nodes.lock().by_inode.get(&inode).map_or(inode, |record| record.home)
    }

    /// Makes `inode` show `entry`, a version of its file, if no pinned reader prevents it. `blob` is that version.
    pub(super) fn show(
        &self,
        inode: Inode,
        key: &Key,
        entry: KeyEntry,
        blob: Option<&Arc<S::Blob>>,
        cause: Cause,
    ) -> VersionSwitch {
        let mut nodes = self.nodes.lock();
        nodes.by_inode.get_mut(&inode).map_or(VersionSwitch::Occupied, |record| record.show(key, entry, blob, cause))
    }

    /// Chooses the inode for a committed file and counts a lookup of it. Returns `None` if the inode has readers and
    /// `blob` is needed to move them to `entry`.
    pub(super) fn count_committed(
        &self,
        key: &Key,
        entry: KeyEntry,
        blob: Option<&Arc<S::Blob>>,
    ) -> Result<Option<FileAttributes>, FsError> {
        self.nodes.lock().count_committed(key, entry, blob)
    }

    /// Counts a listed file as a lookup. A listing cannot wait for pages to be dropped, so for a file that is open or
    /// known in a later version it repeats what the kernel knows, marked as not to be cached.
    pub(super) fn count_listed(&self, key: &Key, entry: KeyEntry) -> Result<FileAttributes, FsError> {
        let home = Inode::of_file(entry.file)?;
        let mut nodes = self.nodes.lock();
        for inode in nodes.candidates(key, home) {
            if let Some(record) = nodes.by_inode.get_mut(&inode).filter(|record| record.ignores_listed(&entry)) {
                record.lookups += 1;
                return record.settled_attributes(inode);
            }
        }
        let counted = nodes.count_committed(key, entry, None)?;
        counted.ok_or_else(|| FsError::Internal { why: format!("listed key {key} has readers of another version") })
    }

    /// Returns what the kernel must forget after another client committed `entry` under `key`.
    pub(super) fn outdated_by(&self, key: &Key, name: Option<Forgotten>, entry: &KeyEntry) -> Vec<Forgotten> {
        let nodes = self.nodes.lock();
        let Some(named) = nodes.by_key.get(key).copied() else { return name.into_iter().collect() };
        let (mut keeps_name, mut outdated) = (false, Vec::new());
        for inode in nodes.family(named) {
            let record = &nodes.by_inode[&inode];
            let known = record.node.entry().filter(|known| known.file == entry.file);
            let stays = known.is_some() && record.pages.kept().is_some_and(|kept| !extends(entry, &kept));
            keeps_name |= inode == named && known.is_some() && !stays;
            // A needless invalidation makes the kernel discard a length that is on its way to it.
            if !stays && known != Some(*entry) {
                outdated.push(Forgotten::Attributes(inode));
            }
        }
        name.filter(|_| !keeps_name).into_iter().chain(outdated).collect()
    }

    /// Returns the lock to hold while the stale pages of `inode` are dropped; `None` if there is nothing to drop.
    /// `if_in_use` leaves pages that no open handle can read to the next open.
    pub(super) fn drop_turn(&self, inode: Inode, if_in_use: bool) -> Option<Arc<AsyncMutex<()>>> {
        let mut nodes = self.nodes.lock();
        let pages = &mut nodes.by_inode.get_mut(&inode)?.pages;
        if if_in_use && !pages.are_in_use() { None } else { pages.drop_turn() }
    }

    /// Returns the stale pages of `inode`, and its length unless a session is overwriting it: a truncation could overtake
    /// that length on its way to the kernel.
    pub(super) fn stale_pages(&self, inode: Inode) -> Option<(StalePages, Option<u64>)> {
        let nodes = self.nodes.lock();
        let record = nodes.by_inode.get(&inode)?;
        let is_overwritten = matches!(&record.node, InodeFile::Session(session) if session.extended_commit().is_none());
        Some((record.pages.stale()?, (!is_overwritten).then(|| record.size_bytes())))
    }

    pub(super) fn mark_dropped(&self, inode: Inode, dropped: StalePages) {
        if let Some(record) = self.nodes.lock().by_inode.get_mut(&inode) {
            record.pages.mark_dropped(dropped);
        }
    }

    /// Records a rename by this mount.
    pub(super) fn rename(&self, from: &Key, to: &Key) {
        let mut nodes = self.nodes.lock();
        if let Some(inode) = nodes.by_key.get(from).copied() {
            nodes.set_key(inode, to);
        }
    }

    /// Subtracts lookups that the kernel has forgotten.
    pub(super) fn forget(&self, inode: Inode, lookups: u64) {
        let mut nodes = self.nodes.lock();
        if let Some(record) = nodes.by_inode.get_mut(&inode) {
            record.lookups = record.lookups.saturating_sub(lookups);
            nodes.remove_if_unused(inode);
        }
    }

    /// Returns the inode last shown under `key`.
    pub(super) fn of_key(&self, key: &Key) -> Option<Inode> {
        self.nodes.lock().by_key.get(key).copied()
    }

    /// Returns every key under which a file was shown.
    pub(super) fn keys(&self) -> Vec<Key> {
        self.nodes.lock().by_key.keys().cloned().collect()
    }

    /// Returns the inodes that have a reader.
    pub(super) fn with_readers(&self) -> Vec<Inode> {
        let nodes = self.nodes.lock();
        let read = nodes.by_inode.iter().filter(|(_, record)| !record.pages.readers().is_empty());
        read.map(|(inode, _)| *inode).collect()
    }

    pub(super) fn count(&self) -> usize {
        self.nodes.lock().by_inode.len()
    }

    /// Returns the key of the oldest inode if there are more than the limit. The kernel is to forget it.
    pub(super) fn surplus(&self) -> Option<Key> {
        let mut nodes = self.nodes.lock();
        while nodes.by_inode.len() > self.limit {
            let oldest = nodes.order.pop_front()?;
            if let Some(record) = nodes.by_inode.get(&oldest) {
                let key = record.node.key();
                nodes.order.push_back(oldest);
                return Some(key);
            }
        }
        None
    }
}

impl<S: BlobStore> InodeRecords<S> {
    const fn own(&mut self) -> Inode {
        self.next_own += 1;
        Inode::own(self.next_own)
    }

    /// Returns the known inodes that may show the file whose number is that of `home`, the preferred one first.
    fn candidates(&self, key: &Key, home: Inode) -> impl Iterator<Item = Inode> + use<S> {
        let is_of_file = |inode: &Inode| self.by_inode.get(inode).is_some_and(|record| record.node.is_of(home));
        let named = self.by_key.get(key).copied().filter(|named| *named != home);
        [named.filter(is_of_file), Some(home).filter(is_of_file)].into_iter().flatten()
    }

    /// Chooses an unused inode for a file that no candidate can show. Returns it with the home of its family.
    fn unused_inode(&mut self, key: &Key, home: Inode) -> (Inode, Inode) {
        let family = self.candidates(key, home).next().map_or(home, |known| self.by_inode[&known].home);
        (if self.by_inode.contains_key(&home) { self.own() } else { home }, family)
    }

    /// Returns the known inodes of the file that `inode` shows.
    fn family(&self, inode: Inode) -> Vec<Inode> {
        let Some(home) = self.by_inode.get(&inode).map(|record| record.home) else { return Vec::new() };
        let extra = self.extra_inodes.get(&home).into_iter().flatten().copied();
        Some(home).filter(|home| self.by_inode.contains_key(home)).into_iter().chain(extra).collect()
    }

    fn count_committed(
        &mut self,
        key: &Key,
        entry: KeyEntry,
        blob: Option<&Arc<S::Blob>>,
    ) -> Result<Option<FileAttributes>, FsError> {
        let home = Inode::of_file(entry.file)?;
        let mut shown = None;
        for inode in self.candidates(key, home) {
            match self.record(inode).show(key, entry, blob, Cause::Access) {
                VersionSwitch::Done { .. } => {
                    shown = Some(inode);
                    break;
                }
                VersionSwitch::NeedsBlob => return Ok(None),
                VersionSwitch::Occupied => {}
            }
        }
        let inode = shown.unwrap_or_else(|| {
            let (inode, family) = self.unused_inode(key, home);
            self.insert(inode, family, InodeFile::Committed { key: key.clone(), entry });
            inode
        });
        self.set_key(inode, key);
        let record = self.record(inode);
        record.lookups += 1;
        record.file_attributes(inode).map(Some)
    }

    fn record(&mut self, inode: Inode) -> &mut InodeRecord<S> {
        self.by_inode.get_mut(&inode).expect("the inode was found under the same lock")
    }

    /// Makes `key` lead to `inode`. The whole family gets the key, so that older versions still find the file.
    fn set_key(&mut self, inode: Inode, key: &Key) {
        if self.by_key.get(key) == Some(&inode) && self.record(inode).has_key(key) {
            return;
        }
        for member in self.family(inode) {
            let old = self.record(member).set_key(key);
            if let Some(old) = old.filter(|old| self.by_key.get(old) == Some(&member)) {
                self.by_key.remove(&old);
            }
        }
        self.by_key.insert(key.clone(), inode);
        self.record(inode).named = Some(key.clone());
    }

    fn insert(&mut self, inode: Inode, home: Inode, node: InodeFile<S>) {
        // Forgotten inodes leave the order once they make up most of it.
        if self.order.len() > 2 * self.by_inode.len() + 64 {
            let by_inode = &self.by_inode;
            self.order.retain(|inode| by_inode.contains_key(inode));
        }
        self.order.push_back(inode);
        if inode != home {
            self.extra_inodes.entry(home).or_default().push(inode);
        }
        self.by_inode.insert(inode, InodeRecord::new(home, node));
    }

    fn remove_if_unused(&mut self, inode: Inode) {
        if !self.by_inode.get(&inode).is_some_and(|record| record.is_unused(inode)) {
            return;
        }
        let Some(record) = self.by_inode.remove(&inode) else { return };
        if let Some(key) = record.named.filter(|key| self.by_key.get(key) == Some(&inode)) {
            self.by_key.remove(&key);
        }
        if let Some(extra) = self.extra_inodes.get_mut(&record.home) {
            extra.retain(|member| *member != inode);
            if extra.is_empty() {
                self.extra_inodes.remove(&record.home);
            }
        }
    }
}
