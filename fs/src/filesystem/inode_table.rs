//! Inodes that the kernel knows.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use cairn_proto::records::{Key, KeyEntry};
use parking_lot::Mutex;

use super::attributes::FileAttributes;
use super::blob_store::BlobStore;
use super::kernel_pages::{KernelPages, Reader, VersionSwitch};
use super::session::WriteSession;
use super::{FsError, Inode};

/// Inodes with the number of times that each was handed to the kernel.
pub(super) struct InodeTable<S: BlobStore> {
    limit: usize,
    next_own: AtomicU64,
    nodes: Mutex<InodeRecords<S>>,
}

struct InodeRecords<S: BlobStore> {
    by_inode: HashMap<Inode, InodeRecord<S>>,
    /// The inode last shown under a key.
    by_key: HashMap<Key, Inode>,
    /// Inodes in the order in which they became known; some may be forgotten since.
    order: VecDeque<Inode>,
}

struct InodeRecord<S: BlobStore> {
    lookups: u64,
    node: InodeFile<S>,
    pages: KernelPages<S::Blob>,
}

/// What an inode stands for.
pub(super) enum InodeFile<S: BlobStore> {
    /// A committed file, as the kernel was told of it last.
    Committed {
        /// The key.
        key: Key,
        /// What the key pointed at.
        entry: KeyEntry,
    },
    /// A file being written, or one that never came to be committed, or lost its name.
    Session(Arc<WriteSession<S>>),
}

impl<S: BlobStore> Clone for InodeFile<S> {
    fn clone(&self) -> Self {
        match self {
            Self::Committed { key, entry } => Self::Committed { key: key.clone(), entry: *entry },
            Self::Session(session) => Self::Session(session.clone()),
        }
    }
}

impl<S: BlobStore> InodeFile<S> {
    /// What `stat` shows of it.
    pub(super) fn file_attributes(&self) -> Result<FileAttributes, FsError> {
        match self {
            Self::Committed { entry, .. } => FileAttributes::of_entry(entry),
            Self::Session(session) => Ok(session.file_attributes()),
        }
    }

    fn key(&self) -> Key {
        match self {
            Self::Committed { key, .. } => key.clone(),
            Self::Session(session) => session.key(),
        }
    }

    /// Whether the file whose own inode is `home` can be shown here.
    fn can_be(&self, home: Inode) -> bool {
        match self {
            Self::Committed { entry, .. } => Inode::of_file(entry.file) == Ok(home),
            // One that is being written has lost its name elsewhere, and does not know yet.
            Self::Session(session) => session.shown_inode() == home && (session.is_over() || session.has_failed()),
        }
    }
}

impl<S: BlobStore> InodeRecord<S> {
    fn prepare(&mut self, new: &KeyEntry) -> VersionSwitch {
        let change = self.pages.change_to(new);
        if let (VersionSwitch::Drops { .. }, InodeFile::Committed { entry, .. }) = (change, &mut self.node) {
            *entry = *new;
        }
        change
    }
}

impl<S: BlobStore> InodeTable<S> {
    pub(super) fn new(limit: usize) -> Self {
        let nodes = InodeRecords { by_inode: HashMap::new(), by_key: HashMap::new(), order: VecDeque::new() };
        Self { limit, next_own: AtomicU64::new(0), nodes: Mutex::new(nodes) }
    }

    /// An inode that means nothing on other mounts.
    pub(super) fn own(&self) -> Inode {
        Inode::own(self.next_own.fetch_add(1, Ordering::Relaxed))
    }

    /// The inode to show `entry` of `key` under, and what that takes: that of its file, unless somebody reads other bytes
    /// there. `overwrites`: the bytes are going to be changed, which who keeps them must not see.
    ///
    /// What is read there from now on is of `entry`, so that pages that are dropped do not come back.
    pub(super) fn place(
        &self,
        key: &Key,
        entry: &KeyEntry,
        overwrites: bool,
    ) -> Result<(Inode, VersionSwitch), FsError> {
        let home = Inode::of_file(entry.file)?;
        let mut nodes = self.nodes.lock();
        let shown = nodes.by_key.get(key).copied();
        for inode in shown.into_iter().chain([home]) {
            match nodes.by_inode.get_mut(&inode) {
                Some(known) if known.node.can_be(home) && !(overwrites && known.pages.are_kept()) => {
                    match known.prepare(entry) {
                        VersionSwitch::Occupied => {}
                        change => return Ok((inode, change)),
                    }
                }
                None if inode == home => return Ok((home, VersionSwitch::Fits)),
                _ => {}
            }
        }
        Ok((self.own(), VersionSwitch::Fits))
    }

    /// What it takes to show `entry` under an inode of its file. As with [`InodeTable::place`], it is read from now on.
    pub(super) fn change(&self, inode: Inode, entry: &KeyEntry) -> VersionSwitch {
        self.nodes.lock().by_inode.get_mut(&inode).map_or(VersionSwitch::Fits, |known| known.prepare(entry))
    }

    /// The kernel is told of `entry` from now on, unless it knows a later one. Returns what it is told.
    pub(super) fn update(&self, inode: Inode, new: KeyEntry) -> KeyEntry {
        let mut nodes = self.nodes.lock();
        let Some(known) = nodes.by_inode.get_mut(&inode) else { return new };
        let InodeFile::Committed { entry, .. } = &mut known.node else { return new };
        *entry = if entry.begins_with(&new) { entry.later(new) } else { new };
        known.pages.changed_to(entry);
        *entry
    }

    /// Counts a look-up of a committed file under an inode that it was placed at.
    pub(super) fn count_committed(&self, inode: Inode, key: &Key, entry: KeyEntry) -> Result<FileAttributes, FsError> {
        let mut nodes = self.nodes.lock();
        let known = nodes.by_inode.get(&inode).map(|known| known.node.clone());
        let entry = match &known {
            // An answer that comes late.
            Some(InodeFile::Committed { entry: known, .. }) if known.begins_with(&entry) => known.later(entry),
            _ => entry,
        };
        if let Some(other) = known.map(|known| known.key()).filter(|known| known != key)
            && nodes.by_key.get(&other) == Some(&inode)
        {
            nodes.by_key.remove(&other);
        }
        nodes.by_key.insert(key.clone(), inode);
        nodes.count(inode, InodeFile::Committed { key: key.clone(), entry }).pages.changed_to(&entry);
        Ok(FileAttributes { inode, ..FileAttributes::of_entry(&entry)? })
    }

    /// Counts a look-up of a committed file that the kernel knows; it learns nothing new of it.
    pub(super) fn count_again(&self, inode: Inode) -> Option<FileAttributes> {
        let mut nodes = self.nodes.lock();
        let known = nodes.by_inode.get_mut(&inode)?;
        let file = known.node.file_attributes().ok()?;
        known.lookups += 1;
        Some(FileAttributes { inode, is_committed: false, ..file })
    }

    /// Counts a look-up of a session.
    pub(super) fn count_session(&self, session: &Arc<WriteSession<S>>) -> FileAttributes {
        self.nodes.lock().count(session.inode(), InodeFile::Session(session.clone()));
        session.file_attributes()
    }

    /// The file under an inode is being written.
    pub(super) fn begin_session(&self, session: &Arc<WriteSession<S>>) {
        if let Some(known) = self.nodes.lock().by_inode.get_mut(&session.inode()) {
            known.node = InodeFile::Session(session.clone());
        }
    }

    /// A session is over, and left `entry` under its key. `grew`: it only added bytes. Returns whether the kernel may keep
    /// the name: it leads to where the file is shown from now on.
    pub(super) fn end_session(&self, session: &WriteSession<S>, entry: KeyEntry, grew: bool) -> bool {
        let (inode, key) = (session.inode(), session.key());
        let mut nodes = self.nodes.lock();
        let Some(known) = nodes.by_inode.get_mut(&inode) else { return true };
        if !matches!(&known.node, InodeFile::Session(current) if std::ptr::eq(Arc::as_ptr(current), session)) {
            return false;
        }
        known.node = InodeFile::Committed { key: key.clone(), entry };
        known.pages.written(&entry, grew);
        nodes.by_key.insert(key, inode);
        Inode::of_file(entry.file) == Ok(inode)
    }

    /// A handle begins to read what is `shown`, or a file that is being written. Returns whether the kernel's pages are
    /// right; `None` if somebody began to write a committed file meanwhile, without knowing of this reader.
    pub(super) fn begin_reading(
        &self,
        inode: Inode,
        reader: &Arc<Reader<S::Blob>>,
        shown: Option<KeyEntry>,
    ) -> Option<bool> {
        let mut nodes = self.nodes.lock();
        let Some(known) = nodes.by_inode.get_mut(&inode) else { return Some(false) };
        let is_written = match &known.node {
            InodeFile::Session(session) => session.has_writers() && !session.is_over() && !session.has_failed(),
            InodeFile::Committed { .. } => false,
        };
        (shown.is_none() || !is_written).then(|| known.pages.add(reader.clone(), shown))
    }

    /// Whether the kernel was told of a later version of a file than `entry`.
    pub(super) fn has_newer(&self, inode: Inode, entry: &KeyEntry) -> bool {
        self.told(inode).is_some_and(|known| known.file == entry.file && known.serial > entry.serial)
    }

    /// Whether the kernel was told of another length than that of `entry`.
    pub(super) fn has_other_length(&self, inode: Inode, entry: &KeyEntry) -> bool {
        self.told(inode).is_some_and(|known| known.size_bytes != entry.size_bytes)
    }

    /// What the kernel was told last of a committed file.
    fn told(&self, inode: Inode) -> Option<KeyEntry> {
        match &self.nodes.lock().by_inode.get(&inode)?.node {
            InodeFile::Committed { entry, .. } => Some(*entry),
            InodeFile::Session(_) => None,
        }
    }

    /// A handle that only read is closed. Returns a name that may lead to this inode again, now that nobody
    /// needs the old bytes under it.
    pub(super) fn end_reading(&self, inode: Inode, reader: &Arc<Reader<S::Blob>>) -> Option<Key> {
        let mut nodes = self.nodes.lock();
        let known = nodes.by_inode.get_mut(&inode)?;
        known.pages.remove(reader);
        let key = known.node.key();
        let is_elsewhere = !known.pages.are_kept() && nodes.by_key.get(&key).is_some_and(|shown| *shown != inode);
        is_elsewhere.then_some(key)
    }

    /// Whether a handle that only reads is open.
    pub(super) fn is_read(&self, inode: Inode) -> bool {
        self.nodes.lock().by_inode.get(&inode).is_some_and(|known| known.pages.are_read())
    }

    /// Whether somebody needs the bytes under this inode as they are.
    pub(super) fn is_kept(&self, inode: Inode) -> bool {
        self.nodes.lock().by_inode.get(&inode).is_some_and(|known| known.pages.are_kept())
    }

    /// `caller` asks for the attributes. Returns whether somebody needs the bytes under this inode as they are: he may be
    /// about to follow the file, and is to be heard when he asks again.
    pub(super) fn asked_by(&self, inode: Inode, caller: u32) -> bool {
        let nodes = self.nodes.lock();
        let Some(known) = nodes.by_inode.get(&inode) else { return false };
        known.pages.asked_by(caller);
        known.pages.are_kept()
    }

    /// Whoever reads a file under this inode sees it as it is from now on.
    pub(super) fn all_follow(&self, inode: Inode) {
        if let Some(known) = self.nodes.lock().by_inode.get(&inode) {
            known.pages.all_follow();
        }
    }

    /// What an inode stands for.
    pub(super) fn get(&self, inode: Inode) -> Option<InodeFile<S>> {
        self.nodes.lock().by_inode.get(&inode).map(|known| known.node.clone())
    }

    /// A key was renamed from this mount.
    pub(super) fn rename(&self, from: &Key, to: &Key) {
        let mut nodes = self.nodes.lock();
        let Some(inode) = nodes.by_key.remove(from) else { return };
        let Some(known) = nodes.by_inode.get_mut(&inode) else { return };
        if let InodeFile::Committed { key, .. } = &mut known.node {
            *key = to.clone();
        }
        nodes.by_key.insert(to.clone(), inode);
    }

    /// The kernel gives back some of its look-ups.
    pub(super) fn forget(&self, inode: Inode, lookups: u64) {
        self.nodes.lock().forget(inode, lookups);
    }

    /// The inode last shown under a key.
    pub(super) fn of_key(&self, key: &Key) -> Option<Inode> {
        self.nodes.lock().by_key.get(key).copied()
    }

    /// Every key under which a committed file was shown.
    pub(super) fn keys(&self) -> Vec<Key> {
        self.nodes.lock().by_key.keys().cloned().collect()
    }

    /// Inodes in the table.
    pub(super) fn count(&self) -> usize {
        self.nodes.lock().by_inode.len()
    }

    /// The key of the oldest inode, while there are more than the limit: one that the kernel is to forget.
    pub(super) fn surplus(&self) -> Option<Key> {
        let mut nodes = self.nodes.lock();
        while nodes.by_inode.len() > self.limit {
            let oldest = nodes.order.pop_front()?;
            if let Some(known) = nodes.by_inode.get(&oldest) {
                let key = known.node.key();
                nodes.order.push_back(oldest);
                return Some(key);
            }
        }
        None
    }
}

impl<S: BlobStore> InodeRecords<S> {
    fn count(&mut self, inode: Inode, node: InodeFile<S>) -> &mut InodeRecord<S> {
        // What was forgotten is dropped from the order once it makes up most of it.
        if self.order.len() > 2 * self.by_inode.len() + 64 {
            let by_inode = &self.by_inode;
            self.order.retain(|inode| by_inode.contains_key(inode));
        }
        if !self.by_inode.contains_key(&inode) {
            self.order.push_back(inode);
        }
        let known = self.by_inode.entry(inode);
        let known =
            known.or_insert_with(|| InodeRecord { lookups: 0, node: node.clone(), pages: KernelPages::default() });
        known.lookups += 1;
        known.node = node;
        known
    }

    fn forget(&mut self, inode: Inode, lookups: u64) {
        let Some(known) = self.by_inode.get_mut(&inode) else { return };
        known.lookups = known.lookups.saturating_sub(lookups);
        if known.lookups > 0 {
            return;
        }
        if let Some(known) = self.by_inode.remove(&inode) {
            let key = known.node.key();
            if self.by_key.get(&key) == Some(&inode) {
                self.by_key.remove(&key);
            }
        }
    }
}
