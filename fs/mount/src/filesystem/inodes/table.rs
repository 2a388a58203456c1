//! The inodes that the kernel knows, and the version of a file that each one shows.
//!
//! A file normally has one kernel inode, its *home*, whose number is the file's. While a reader is pinned to an
//! overwritten version there, the new version gets another inode. All inodes of a file form its *family*.
//!
//! The table does no I/O. When the bytes that an inode shows change, the table marks its pages as stale, and the file
//! system drops them before the kernel gets the new length or a new handle.

mod entries;
mod lengths;
mod nameless;
mod readers;
mod record;
mod sessions;

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::num::NonZeroUsize;
use std::sync::Arc;

use cairn_proto::records::{ChangeTime, FileKind, Key, KeyEntry, StampedEntry};
use lru::LruCache;
use parking_lot::Mutex;

use super::pages::extends;
use crate::filesystem::kernel::Invalidation;
use crate::filesystem::posix::{FileAttributes, FsError, Inode};
use crate::filesystem::store::Blob;
use crate::filesystem::writing::WriteSession;
use nameless::Nameless;
use record::InodeRecord;

pub(crate) use readers::ReadSource;
pub(crate) use record::{InodeFile, SwitchCause, VersionSwitch};

/// The maximum number of remembered keys that a file has left.
const LEFT_KEYS_LIMIT: NonZeroUsize = NonZeroUsize::new(1024).unwrap();

/// The inodes of a mount.
pub(crate) struct InodeTable {
    limit: usize,
    nodes: Mutex<InodeRecords>,
}

struct InodeRecords {
    by_inode: HashMap<Inode, InodeRecord>,
    /// The inode that each key last resolved to.
    by_key: BTreeMap<Key, Inode>,
    /// The former keys of the files that a lookup has found under another. A reply in flight may still have them.
    left_keys: LruCache<Key, Inode>,
    /// The additional inodes of each file, indexed by the file's home inode.
    extra_inodes: HashMap<Inode, Vec<Inode>>,
    /// The inodes whose file has lost its key.
    nameless: HashMap<Inode, Nameless>,
    /// The inodes in insertion order. May still contain inodes that have been removed.
    order: VecDeque<Inode>,
    next_local_number: u64,
}

impl InodeTable {
    pub(crate) fn new(limit: usize) -> Self {
        let nodes = InodeRecords {
            by_inode: HashMap::new(),
            by_key: BTreeMap::new(),
            left_keys: LruCache::new(LEFT_KEYS_LIMIT),
            extra_inodes: HashMap::new(),
            nameless: HashMap::new(),
            order: VecDeque::new(),
            next_local_number: 0,
        };
        Self { limit, nodes: Mutex::new(nodes) }
    }

    pub(crate) fn get(&self, inode: Inode) -> Option<InodeFile> {
        self.nodes.lock().by_inode.get(&inode).map(|record| record.node.clone())
    }

    pub(crate) fn key(&self, inode: Inode) -> Option<Key> {
        self.get(inode).map(|file| file.key())
    }

    pub(crate) fn shows(&self, inode: Inode, session: &WriteSession) -> bool {
        self.get(inode).is_some_and(|file| file.is_session(session))
    }

    /// Returns the attributes of the version that `inode` shows.
    pub(crate) fn attributes(&self, inode: Inode) -> Result<FileAttributes, FsError> {
        self.nodes.lock().by_inode.get(&inode).ok_or(FsError::LookAgain)?.file_attributes(inode)
    }

    /// Records the change time and the holes that the store has reported for the file of `inode`. Returns the latest
    /// known change time, so that a late response cannot lower it.
    pub(crate) fn record_stamp(&self, inode: Inode, found: &StampedEntry) -> ChangeTime {
        let mut nodes = self.nodes.lock();
        let Some(record) = nodes.by_inode.get_mut(&inode) else { return found.changed };
        if record.node.entry().is_some_and(|shown| shown.blob == found.entry.blob) {
            record.holes = Some((found.entry.blob, found.hole_bytes));
        }
        record.changed = record.changed.max(found.changed);
        record.changed
    }

    /// Works like [`InodeTable::record_stamp`], and returns `file` with what is now known.
    pub(crate) fn with_stamp(&self, file: FileAttributes, found: &StampedEntry) -> FileAttributes {
        let changed = self.record_stamp(file.inode, found);
        let shown = self.attributes(file.inode).ok().filter(|shown| shown.size_bytes == file.size_bytes);
        FileAttributes { changed, hole_bytes: shown.map_or(0, |shown| shown.hole_bytes), ..file }
    }

    /// Returns the file's home inode, which identifies the file for locking.
    pub(crate) fn home(&self, inode: Inode) -> Inode {
        self.nodes.lock().by_inode.get(&inode).map_or(inode, |record| record.home)
    }

    /// Switches `inode` to the version `entry`, unless a pinned reader prevents it. `blob` is that version, if it is
    /// open.
    pub(crate) fn show(
        &self,
        inode: Inode,
        key: &Key,
        entry: KeyEntry,
        blob: Option<&Arc<dyn Blob>>,
        cause: SwitchCause,
    ) -> VersionSwitch {
        let mut nodes = self.nodes.lock();
        nodes.by_inode.get_mut(&inode).map_or(VersionSwitch::Occupied, |record| record.show(key, entry, blob, cause))
    }

    /// Chooses the inode for a committed file and counts a lookup of it. Returns `None` if the inode has readers and
    /// `blob` is needed to move them to `entry`.
    pub(crate) fn count_committed(
        &self,
        key: &Key,
        entry: KeyEntry,
        blob: Option<&Arc<dyn Blob>>,
    ) -> Result<Option<FileAttributes>, FsError> {
        self.nodes.lock().count_committed(key, entry, blob)
    }

    /// Increments the lookup count of a listed file. A listing cannot wait for pages to be dropped, so if the file is
    /// open or known in a later version, this returns the attributes that the kernel already has, marked as
    /// uncacheable.
    pub(crate) fn count_listed(&self, key: &Key, entry: KeyEntry) -> Result<FileAttributes, FsError> {
        let home = Inode::of_file(entry.file)?;
        let mut nodes = self.nodes.lock();
        for inode in nodes.candidates(key, home) {
            if let Some(record) = nodes.by_inode.get_mut(&inode).filter(|record| record.ignores_listed(&entry)) {
                record.lookups += 1;
                return record.uncached_attributes(inode);
            }
        }
        let counted = nodes.count_committed(key, entry, None)?;
        counted.ok_or_else(|| FsError::Internal {
            why: format!("cannot list {key}: its inode is pinned to an older version of the file"),
        })
    }

    /// Increments the lookup count of the file that `key` last resolved to, and returns uncacheable attributes. Skips a
    /// symbolic link, which the kernel would follow without another request.
    pub(crate) fn count_last_known(&self, key: &Key) -> Option<FileAttributes> {
        let mut nodes = self.nodes.lock();
        let inode = nodes.by_key.get(key).copied().filter(|inode| !nodes.nameless.contains_key(inode))?;
        let record = nodes.record(inode);
        record.node.entry().filter(|entry| entry.attributes.kind() != FileKind::Symlink)?;
        let file = record.uncached_attributes(inode).ok()?;
        record.lookups += 1;
        Some(file)
    }

    /// Returns the invalidations that are required after another client committed `entry` under `key`.
    pub(crate) fn invalidations_for_commit(
        &self,
        key: &Key,
        name: Option<Invalidation>,
        entry: &KeyEntry,
    ) -> Vec<Invalidation> {
        let nodes = self.nodes.lock();
        let Some(named) = nodes.by_key.get(key).copied() else { return name.into_iter().collect() };
        let (mut keeps_name, mut outdated) = (false, Vec::new());
        for inode in nodes.family(named) {
            let record = &nodes.by_inode[&inode];
            let known = record.node.entry().filter(|known| known.file == entry.file);
            let stays = known.is_some() && record.pages.retained_version().is_some_and(|kept| !extends(entry, &kept));
            keeps_name |= inode == named && known.is_some() && !stays;
            // An unnecessary invalidation would make the kernel discard the length in a reply that is in flight.
            // An inode that stays is included, because a bind mount shows the new attributes through it.
            if known != Some(*entry) {
                outdated.push(Invalidation::Attributes(inode));
            }
        }
        name.filter(|_| !keeps_name).into_iter().chain(outdated).collect()
    }

    /// Records a rename by this mount.
    pub(crate) fn rename(&self, from: &Key, to: &Key) {
        let mut nodes = self.nodes.lock();
        if let Some(inode) = nodes.by_key.get(from).copied() {
            nodes.set_key(inode, to);
        }
    }

    /// Records that this mount has renamed the keys that start with `from`. `moved` returns the new key of each. Returns
    /// the new keys, each with its inode and whether a handle has that open.
    pub(crate) fn rename_below(&self, from: &Key, moved: impl Fn(&Key) -> Option<Key>) -> Vec<(Key, Inode, bool)> {
        let mut nodes = self.nodes.lock();
        let below = nodes.by_key.range(from..).take_while(|(key, _)| key.as_str().starts_with(from.as_str()));
        let renamed: Vec<_> = below
            .filter_map(|(key, inode)| Some((moved(key)?, *inode, nodes.by_inode.get(inode)?.pages.has_handles())))
            .collect();
        for (key, inode, _) in &renamed {
            nodes.set_key(*inode, key);
        }
        renamed
    }

    /// Records that another client has renamed the file of `inode` to `to`.
    pub(crate) fn relocate(&self, inode: Inode, to: &Key) {
        let mut nodes = self.nodes.lock();
        if nodes.by_inode.contains_key(&inode) {
            nodes.set_key(inode, to);
        }
    }

    /// Records that another client has taken its name from the file of `inode`.
    pub(crate) fn mark_moved(&self, inode: Inode) {
        let mut nodes = self.nodes.lock();
        for member in nodes.family(inode) {
            nodes.record(member).has_moved = true;
        }
    }

    /// Returns true if [`InodeTable::mark_moved`] has marked `inode`, which has been open at each call since.
    pub(crate) fn has_moved_while_open(&self, inode: Inode) -> bool {
        self.nodes.lock().by_inode.get_mut(&inode).is_some_and(|record| {
            record.has_moved &= record.pages.has_handles();
            record.has_moved
        })
    }

    /// Returns the inodes of the file identified by `home` that have a handle or a session.
    pub(crate) fn in_use(&self, home: Inode) -> Vec<(Inode, InodeFile)> {
        let nodes = self.nodes.lock();
        let records = nodes.family_of_home(home).into_iter().map(|inode| (inode, &nodes.by_inode[&inode]));
        let used = records.filter(|(_, record)| record.pages.has_handles() || record.node.entry().is_none());
        used.map(|(inode, record)| (inode, record.node.clone())).collect()
    }

    /// Returns the keys in the table that start with `marker`.
    pub(crate) fn keys_below(&self, marker: &Key) -> Vec<Key> {
        let nodes = self.nodes.lock();
        let keys = nodes.by_key.range(marker..).map(|(key, _)| key);
        keys.take_while(|key| key.as_str().starts_with(marker.as_str())).cloned().collect()
    }

    /// Subtracts lookups that the kernel has forgotten.
    pub(crate) fn forget(&self, inode: Inode, lookups: u64) {
        let mut nodes = self.nodes.lock();
        if let Some(record) = nodes.by_inode.get_mut(&inode) {
            record.lookups = record.lookups.saturating_sub(lookups);
            nodes.remove_if_unused(inode);
        }
    }

    /// Returns true if the kernel has not forgotten all lookups of `inode`.
    pub(crate) fn is_counted(&self, inode: Inode) -> bool {
        self.nodes.lock().is_counted(inode)
    }

    /// Returns true if [`InodeTable::is_counted`] holds for the inode that the kernel got last for `key`.
    pub(crate) fn was_counted_under(&self, key: &Key) -> bool {
        let nodes = self.nodes.lock();
        nodes.by_key.get(key).or_else(|| nodes.left_keys.peek(key)).is_some_and(|inode| nodes.is_counted(*inode))
    }

    /// Returns the inode that `key` last resolved to.
    pub(crate) fn inode_for_key(&self, key: &Key) -> Option<Inode> {
        self.nodes.lock().by_key.get(key).copied()
    }

    /// Returns all keys in the table, each with the inode that it last resolved to.
    pub(crate) fn keys(&self) -> Vec<(Key, Inode)> {
        self.nodes.lock().by_key.iter().map(|(key, inode)| (key.clone(), *inode)).collect()
    }

    /// Returns true if the kernel may cache the attributes of `inode`. Changes are only reported to the inode that a
    /// key resolves to, and a guest needs attributes of its own.
    pub(crate) fn may_cache_attributes(&self, inode: Inode) -> bool {
        let nodes = self.nodes.lock();
        let key = nodes.by_inode.get(&inode).and_then(|record| record.named.as_ref());
        key.is_some_and(|key| nodes.by_key.get(key) == Some(&inode)) && nodes.guests_of(inode).is_empty()
    }

    /// Returns the inodes that have a reader.
    pub(crate) fn with_readers(&self) -> Vec<Inode> {
        let nodes = self.nodes.lock();
        let read = nodes.by_inode.iter().filter(|(_, record)| !record.pages.readers().is_empty());
        read.map(|(inode, _)| *inode).collect()
    }

    pub(crate) fn count(&self) -> usize {
        self.nodes.lock().by_inode.len()
    }

    /// Returns the number of inodes above the limit.
    pub(crate) fn excess(&self) -> usize {
        self.count().saturating_sub(self.limit)
    }

    /// Returns the oldest inode and its key, so that the caller can have the kernel evict it.
    pub(crate) fn eviction_candidate(&self) -> Option<(Inode, Key)> {
        let mut nodes = self.nodes.lock();
        while let Some(oldest) = nodes.order.pop_front() {
            if let Some(record) = nodes.by_inode.get(&oldest) {
                let key = record.node.key();
                nodes.order.push_back(oldest);
                return Some((oldest, key));
            }
        }
        None
    }
}

impl InodeRecords {
    const fn allocate_local(&mut self) -> Inode {
        self.next_local_number += 1;
        Inode::mount_local(self.next_local_number)
    }

    fn is_counted(&self, inode: Inode) -> bool {
        self.by_inode.get(&inode).is_some_and(|record| record.lookups > 0)
    }

    /// Returns the existing inodes that may show the file identified by `home`, in order of preference.
    fn candidates(&self, key: &Key, home: Inode) -> impl Iterator<Item = Inode> + use<> {
        let is_of_file = |inode: &Inode| self.by_inode.get(inode).is_some_and(|record| record.node.is_of(home));
        let named = self.by_key.get(key).copied().filter(|named| *named != home);
        [named.filter(is_of_file), Some(home).filter(is_of_file)].into_iter().flatten()
    }

    /// Chooses an unused inode for a file that no candidate can show. Returns it with the home of its family.
    fn unused_inode(&mut self, key: &Key, home: Inode) -> (Inode, Inode) {
        let family = self.candidates(key, home).next().map_or(home, |known| self.by_inode[&known].home);
        (if self.by_inode.contains_key(&home) { self.allocate_local() } else { home }, family)
    }

    /// Returns the known inodes of the file that `inode` shows.
    fn family(&self, inode: Inode) -> Vec<Inode> {
        self.by_inode.get(&inode).map_or_else(Vec::new, |record| self.family_of_home(record.home))
    }

    fn family_of_home(&self, home: Inode) -> Vec<Inode> {
        let extra = self.extra_inodes.get(&home).into_iter().flatten().copied();
        Some(home).filter(|home| self.by_inode.contains_key(home)).into_iter().chain(extra).collect()
    }

    fn count_committed(
        &mut self,
        key: &Key,
        entry: KeyEntry,
        blob: Option<&Arc<dyn Blob>>,
    ) -> Result<Option<FileAttributes>, FsError> {
        let home = Inode::of_file(entry.file)?;
        let mut shown = None;
        for inode in self.candidates(key, home) {
            match self.record(inode).show(key, entry, blob, SwitchCause::Access) {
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
        if let Some(left) = self.record(inode).named.as_ref().filter(|named| *named != key).cloned() {
            self.left_keys.put(left, inode);
        }
        self.set_key(inode, key);
        let record = self.record(inode);
        record.lookups += 1;
        record.file_attributes(inode).map(Some)
    }

    fn record(&mut self, inode: Inode) -> &mut InodeRecord {
        self.by_inode.get_mut(&inode).expect("the inode was found under the same lock")
    }

    /// Maps `key` to `inode`. All inodes of the file get the key, so that older versions can still find the file.
    fn set_key(&mut self, inode: Inode, key: &Key) {
        let named = self.by_key.get(key).copied();
        if named == Some(inode) && self.record(inode).has_key(key) && !self.nameless.contains_key(&inode) {
            return;
        }
        if let Some(displaced) = named {
            self.mark_nameless(displaced);
        }
        for member in self.family(inode) {
            self.nameless.remove(&member);
            let old = self.record(member).set_key(key);
            if let Some(old) = old.filter(|old| self.by_key.get(old) == Some(&member)) {
                self.by_key.remove(&old);
            }
        }
        self.by_key.insert(key.clone(), inode);
        self.record(inode).named = Some(key.clone());
    }

    fn insert(&mut self, inode: Inode, home: Inode, node: InodeFile) {
        // Compact the queue once most of its inodes have been removed.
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
        self.nameless.remove(&inode);
        if let Some(extra) = self.extra_inodes.get_mut(&record.home) {
            extra.retain(|member| *member != inode);
            if extra.is_empty() {
                self.extra_inodes.remove(&record.home);
            }
        }
        if let Some(key) = record.named.filter(|key| self.by_key.get(key) == Some(&inode)) {
            self.by_key.remove(&key);
            // A bind mount may outlast the inode that had the name, and must still learn what happens to the key.
            let is_heir = |member: &Inode| self.by_inode[member].lookups > 0 && self.by_inode[member].node.key() == key;
            if let Some(heir) = self.family_of_home(record.home).into_iter().find(is_heir) {
                self.record(heir).named = Some(key.clone());
                self.by_key.insert(key, heir);
            }
        }
    }
}
