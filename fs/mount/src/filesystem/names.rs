//! The names of a mount: the keys that they stand for, directories, listings, and renames by other clients.

mod added_names;
mod directories;
mod directory_path;
mod directory_table;
pub mod flat_names;
mod guards;
mod keys;
mod listed_ranges;
mod listing;
mod remote_renames;
mod touch_sender;
mod unseen_markers;

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use cairn_proto::records::Attributes;
use parking_lot::Mutex;
use tokio::sync::Mutex as AsyncMutex;

use crate::filesystem::inodes::InodeTable;
use crate::filesystem::kernel::KernelCache;
use crate::filesystem::options::FileSystemOptions;
use crate::filesystem::posix::with_current_mtime;
use crate::filesystem::store::{DirectoryAttributes, Store};
use crate::filesystem::writing::SessionTable;
use added_names::AddedNames;
use directory_table::DirectoryTable;
use guards::{NameLocks, SubtreeLocks};
use listed_ranges::ListedRanges;
use remote_renames::MoveSuspects;
use touch_sender::TouchSender;
use unseen_markers::UnseenMarkers;

pub(crate) use added_names::NameChange;
pub(crate) use directories::NamedObject;
pub(crate) use directory_path::{DirectoryPath, split_key};
pub(crate) use directory_table::{DirectoryState, ExpectedName};
pub(crate) use guards::Turn;
pub(crate) use keys::NamedKeys;
pub(crate) use listing::DirectoryEntry;
pub(crate) use listing::{DirectoryReader, ListedObject, ListingUse};

/// The evictions that a new name causes above the inode limit. An eviction fails if its inode is in use or the queue of
/// invalidations is full, so with only one the excess could never shrink.
const MAX_EVICTIONS_PER_NAME: usize = 2;

/// The names and the directories of a mount.
pub(crate) struct Namespace {
    store: Arc<Store>,
    kernel: Arc<KernelCache>,
    sessions: Arc<SessionTable>,
    inodes: Arc<InodeTable>,
    /// Whether `/` separates directories. Otherwise the mount is flat.
    is_tree: bool,
    pub(crate) directories: Arc<DirectoryTable>,
    pub(crate) touches: Arc<TouchSender>,
    pub(crate) name_locks: NameLocks,
    subtrees: SubtreeLocks,
    suspects: MoveSuspects,
    listed: ListedRanges,
    pub(crate) added: Arc<AddedNames>,
    /// The attributes of a directory that has none stored.
    defaults: Attributes,
    /// The root's own attributes, which its marker restricts.
    root: Mutex<DirectoryAttributes>,
    /// Whether the root shows the owner of its marker. Otherwise only that mode applies.
    shows_root_owner: AtomicBool,
    unseen: UnseenMarkers,
    root_turn: AsyncMutex<()>,
}

impl Namespace {
    pub(crate) fn new(
        store: Arc<Store>,
        kernel: Arc<KernelCache>,
        sessions: Arc<SessionTable>,
        inodes: Arc<InodeTable>,
        options: &FileSystemOptions,
        is_tree: bool,
    ) -> Self {
        let directories = Arc::new(DirectoryTable::new(options.inode_limit));
        let undated =
            Attributes { mode: options.directory_mode, uid: options.uid, gid: options.gid, ..Attributes::default() };
        // Every mount of a past state must show the same times.
        let defaults = if store.is_past() { undated } else { with_current_mtime(undated) };
        Self {
            touches: Arc::new(TouchSender::new(Arc::clone(&store), Arc::clone(&directories))),
            store,
            kernel,
            sessions,
            inodes,
            is_tree,
            directories,
            name_locks: NameLocks::default(),
            subtrees: SubtreeLocks::default(),
            suspects: MoveSuspects::default(),
            listed: ListedRanges::default(),
            added: Arc::default(),
            defaults,
            root: Mutex::default(),
            shows_root_owner: AtomicBool::new(true),
            unseen: UnseenMarkers::default(),
            root_turn: AsyncMutex::new(()),
        }
    }
}
