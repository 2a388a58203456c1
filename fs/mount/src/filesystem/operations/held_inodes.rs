//! Background work for the inodes that the kernel holds without looking them up: open files and bind mounts.

use std::collections::HashSet;
use std::time::Duration;

use cairn_client::Anchor;
use cairn_proto::records::KeyEntry;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::FileSystem;
use crate::filesystem::inodes::SwitchCause;
use crate::filesystem::kernel::Invalidation;
use crate::filesystem::names::Turn;
use crate::filesystem::posix::{FsError, Inode};

/// The interval at which nameless files are checked. Two of them are well below the masters' `collection_grace`.
const NAMELESS_INTERVAL: Duration = Duration::from_secs(2);

/// The open inodes whose files another client has changed. Each is in the set at most once.
#[derive(Default)]
pub(super) struct ChangedInodes {
    pending: Mutex<HashSet<Inode>>,
    added: Notify,
}

impl ChangedInodes {
    pub(super) fn add(&self, inodes: Vec<Inode>) {
        if !inodes.is_empty() {
            self.pending.lock().extend(inodes);
            self.added.notify_one();
        }
    }
}

impl FileSystem {
    /// Moves open inodes to new versions before a program asks. The kernel would discard the length in a reply that has
    /// to drop pages first. Each inode has at most one update, which waits only for its own file. Runs until dropped.
    pub(super) async fn update_changed_inodes(&self) {
        let (mut updates, mut started) = (FuturesUnordered::new(), HashSet::new());
        loop {
            tokio::select! {
                Some(inode) = updates.next() => {
                    started.remove(&inode);
                }
                () = self.changed_inodes.added.notified() => {}
            }
            let due: Vec<Inode> = self.changed_inodes.pending.lock().extract_if(|it| started.insert(*it)).collect();
            updates.extend(due.into_iter().map(|inode| async move {
                if let Err(error) = self.update_inode(inode).await {
                    tracing::debug!(%inode, %error, "cannot update an open file; its next use retries");
                }
                inode
            }));
        }
    }

    async fn update_inode(&self, inode: Inode) -> Result<(), FsError> {
        let held = self.names.hold_inode(inode, Turn::AfterRenames).await?;
        if let Some(session) = self.files.session_of_inode(inode) {
            self.update_for_stat(&session).await;
        }
        self.files.refresh(inode, SwitchCause::Access).await?;
        drop(held);
        self.files.update_pages_and_length(inode).await;
        Ok(())
    }

    /// Follows renamed files, and keeps the data of deleted ones while the kernel can open them. Runs until dropped.
    pub(super) async fn keep_nameless_files(&self) {
        loop {
            tokio::time::sleep(NAMELESS_INTERVAL).await;
            // The expired names in a renamed directory would keep all its files, and each costs a request.
            self.kernel.prune(self.inodes.new_nameless()).await;
            for (inode, entry) in self.inodes.lasting_nameless() {
                match self.follow_or_keep(inode, entry).await {
                    Ok(()) => {}
                    Err(error) if error.is_temporary() => break,
                    Err(error) => {
                        tracing::debug!(%inode, %error, "cannot keep the data of a deleted file");
                        self.inodes.keep_nameless(inode, None);
                    }
                }
            }
        }
    }

    /// Gives `inode` the new key of its file, or else keeps `last`, the last version.
    async fn follow_or_keep(&self, inode: Inode, last: KeyEntry) -> Result<(), FsError> {
        let _held = self.names.hold_inode(inode, Turn::AfterRenames).await?;
        let Some(key) = self.inodes.key(inode) else { return Ok(()) };
        let followed = self.store.follow_key(&key, Anchor::File(last.file)).await?;
        match followed.key.filter(|_| followed.exists) {
            Some(current) => {
                if self.inodes.rename_nameless(inode, &current) {
                    self.kernel.invalidate(Invalidation::Attributes(inode)).await;
                }
            }
            None => self.inodes.keep_nameless(inode, self.store.open_former(last).await?),
        }
        Ok(())
    }
}
