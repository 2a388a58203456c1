//! Reads the targets of symbolic links.
//!
//! The kernel caches the name of a link, but not its target. So each path walk sends a READLINK for each of its links,
//! and that request checks whether the name still has the link.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use cairn_client::cache::WeightedLru;
use cairn_proto::records::{Key, KeyEntry, LINK_TARGET_LIMIT_BYTES};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::FileSystem;
use crate::filesystem::inodes::InodeFile;
use crate::filesystem::names::Turn;
use crate::filesystem::posix::{FsError, Inode, is_only_examining};
use crate::filesystem::store::Blob;

/// Memory limit of the cached targets, enough for about 150,000 usual ones.
const TARGETS_LIMIT_BYTES: u64 = 24 << 20;
/// Memory used by a cached target in addition to its text.
const TARGET_BYTES: u64 = 112;
/// The maximum number of tracked path walks.
const FAILED_WALKS_LIMIT: usize = 1024;
/// The longest time between a failed path walk and the READLINK of its repetition.
const REPETITION_WINDOW: Duration = Duration::from_secs(1);

/// The mount's knowledge of symbolic links.
#[derive(Default)]
pub(super) struct Symlinks {
    /// The targets by file number. None changes, because a new link gets a new number.
    targets: Mutex<WeightedLru<u64, Bytes>>,
    /// The thread, the link and the time of the walks that have just failed with ESTALE, oldest first.
    failed_walks: Mutex<VecDeque<(u32, Key, Instant)>>,
}

impl Symlinks {
    fn cached_target(&self, link: &KeyEntry) -> Option<Bytes> {
        self.targets.lock().promote(&link.file).cloned()
    }

    async fn target(&self, link: &dyn Blob) -> Result<Bytes, FsError> {
        if let Some(target) = self.cached_target(&link.entry()) {
            return Ok(target);
        }
        // The result of the read may be a part of a larger buffer.
        let target = Bytes::copy_from_slice(&link.read(0, LINK_TARGET_LIMIT_BYTES).await?);
        let mut targets = self.targets.lock();
        targets.put(link.entry().file, target.clone(), TARGET_BYTES + target.len() as u64);
        targets.shrink_to(TARGETS_LIMIT_BYTES, drop);
        Ok(target)
    }

    fn record_failed_walk(&self, caller: u32, key: Key) {
        let mut walks = self.failed_walks.lock();
        if walks.len() == FAILED_WALKS_LIMIT {
            walks.pop_front();
        }
        walks.push_back((caller, key, Instant::now()));
    }

    /// Returns true once after a walk of `caller` has failed at `key`.
    fn take_failed_walk(&self, caller: u32, key: &Key) -> bool {
        let mut walks = self.failed_walks.lock();
        walks.retain(|(.., at)| at.elapsed() < REPETITION_WINDOW);
        let own = walks.iter().position(|(thread, link, _)| *thread == caller && link == key);
        own.and_then(|at| walks.remove(at)).is_some()
    }
}

impl FileSystem {
    /// Returns the target that the thread `caller` must use for the symbolic link `inode`. That is the target of the
    /// link which has the name now, unless the caller only examines a file. Fails with [`FsError::LookAgain`] if the
    /// kernel must look the name up again.
    pub(crate) async fn read_symlink(&self, inode: Inode, caller: u32) -> Result<Bytes, FsError> {
        let _held = self.names.hold_inode(inode, Turn::AfterRenames).await?;
        let (key, known) = match self.inodes.get(inode) {
            Some(InodeFile::Committed { key, entry }) if entry.attributes.is_symlink() => (key, entry),
            _ => return Err(FsError::InvalidArgument { why: "not a symbolic link" }),
        };
        let is_repeated = self.symlinks.take_failed_walk(caller, &key);
        let cached = self.symlinks.cached_target(&known);
        if let Some(target) = &cached {
            let is_confirmed = || self.store.known_stamped_entry(&key).is_some_and(|now| now.entry.file == known.file);
            if self.store.is_past() || (self.options.trusts_watch && is_confirmed()) || is_only_examining(caller).await
            {
                return Ok(target.clone());
            }
        }
        let current = self.store.open_for_reader(&key).await?;
        if let Some(same) = current.as_deref().filter(|current| current.entry().file == known.file) {
            return self.symlinks.target(same).await;
        }
        if cached.is_some() || !is_only_examining(caller).await {
            // The kernel repeats a walk only once, which is too little for a link that is replaced repeatedly. It has
            // checked the owner of the known link for `fs.protected_symlinks`.
            let may_stand_in =
                |new: KeyEntry| new.attributes.is_symlink() && new.attributes.uid == known.attributes.uid;
            if let Some(successor) = current.as_deref().filter(|current| may_stand_in(current.entry())) {
                return self.symlinks.target(successor).await;
            }
            if !is_repeated {
                self.symlinks.record_failed_walk(caller, key);
                return Err(FsError::LookAgain);
            }
        }
        // The call has just found the link under its name, or it has a descriptor of the link.
        if let Some(target) = cached {
            return Ok(target);
        }
        let former = self.store.open_former(known).await?.ok_or(FsError::LookAgain)?;
        self.symlinks.target(former.as_ref()).await
    }
}
