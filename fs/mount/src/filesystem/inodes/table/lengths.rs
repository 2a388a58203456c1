//! The stale pages of an inode, and the ways in which the kernel's length can differ from that of its version.

use std::sync::Arc;

use tokio::sync::Mutex as AsyncMutex;

use super::InodeTable;
use super::record::InodeRecord;
use crate::filesystem::inodes::pages::{StalePages, WriterRecord};
use crate::filesystem::posix::Inode;

impl InodeTable {
    /// Returns the lock to hold while dropping the stale pages of `inode` and, if `raises`, while raising its length.
    /// Returns `None` if there is nothing to do. With `if_in_use`, pages that no open handle can read are left for the
    /// next open.
    pub(crate) fn invalidation_lock(&self, inode: Inode, if_in_use: bool, raises: bool) -> Option<Arc<AsyncMutex<()>>> {
        let mut nodes = self.nodes.lock();
        let record = nodes.by_inode.get_mut(&inode)?;
        record.mark_short_if_moved();
        if if_in_use && !record.pages.are_in_use() { None } else { record.pages.invalidation_lock(raises) }
    }

    pub(crate) fn stale_pages(&self, inode: Inode) -> Option<StalePages> {
        self.nodes.lock().by_inode.get(&inode)?.pages.stale()
    }

    pub(crate) fn mark_dropped(&self, inode: Inode, dropped: StalePages) {
        self.change(inode, |record| record.pages.mark_dropped(dropped));
    }

    /// Returns the length of `inode` and its generation, if the kernel's length may be smaller.
    pub(crate) fn length_to_raise(&self, inode: Inode) -> Option<(u64, u64)> {
        let nodes = self.nodes.lock();
        let record = nodes.by_inode.get(&inode)?;
        let generation = record.pages.short_at()?;
        Some((record.size_bytes(), generation))
    }

    /// Returns true if the byte at `offset` cannot replace a newer one in the page cache. The caller must hold the
    /// invalidation lock, so that every change since it has read the byte is still marked.
    pub(crate) fn may_store(&self, inode: Inode, offset: u64) -> bool {
        self.nodes.lock().by_inode.get(&inode).is_some_and(|record| {
            !record.may_be_dirty()
                && offset < record.size_bytes()
                && record.pages.stale().is_none_or(|stale| offset < stale.from)
        })
    }

    /// Records that the pages of `inode` are right up to `size_bytes`, so that no listing reports a smaller length.
    pub(crate) fn mark_current_up_to(&self, inode: Inode, size_bytes: u64) {
        self.change(inode, |record| record.pages.mark_current_up_to(size_bytes));
    }

    pub(crate) fn mark_raised(&self, inode: Inode, generation: u64) {
        self.change(inode, |record| record.pages.mark_raised(generation));
    }

    /// Returns true if the kernel's length may be too large. Only a reply can lower it.
    pub(crate) fn may_be_too_long(&self, inode: Inode) -> bool {
        self.nodes.lock().by_inode.get(&inode).is_some_and(InodeRecord::may_be_too_long)
    }

    /// Records that the kernel has repeated an open after the stale pages were dropped, and so has accepted the length
    /// from its lookup, or else from the GETATTR that checks the permissions.
    pub(crate) fn confirm_length(&self, inode: Inode, was_looked_up: bool) {
        self.change(inode, |record| {
            if !was_looked_up {
                record.report_length();
            }
            record.confirm_length();
        });
    }

    pub(crate) fn size_bytes(&self, inode: Inode) -> Option<u64> {
        self.nodes.lock().by_inode.get(&inode).map(InodeRecord::size_bytes)
    }

    /// Records that a reply with the length of `inode` will be discarded if there are pages to drop before it.
    pub(crate) fn mark_short_if_stale(&self, inode: Inode) {
        self.change(inode, |record| {
            if record.pages.stale().is_some() {
                record.pages.mark_short();
            }
        });
    }

    /// Records that the kernel will empty `inode` for the `O_TRUNC` of `writer`, although it shows an older version.
    /// Until the length is restored, reads must reach the mount and fail, or they would end early.
    pub(crate) fn mark_emptied(&self, inode: Inode, writer: WriterRecord) {
        self.change(inode, |record| {
            let size_bytes = record.size_bytes();
            record.pages.mark_emptied(writer);
            record.pages.mark_stale(0, size_bytes);
        });
    }

    pub(crate) fn is_emptied(&self, inode: Inode) -> bool {
        self.nodes.lock().by_inode.get(&inode).is_some_and(|record| record.pages.emptied_by().is_some())
    }

    /// Returns true if `writer` has emptied `inode`, and marks the length as too small.
    pub(crate) fn mark_short_if_emptied_by(&self, inode: Inode, writer: WriterRecord) -> bool {
        let mut nodes = self.nodes.lock();
        let record = nodes.by_inode.get_mut(&inode).filter(|record| record.pages.emptied_by() == Some(writer));
        record.map(|record| record.pages.mark_short()).is_some()
    }

    pub(crate) fn end_emptiness(&self, inode: Inode, writer: WriterRecord) {
        self.change(inode, |record| record.pages.end_emptiness(writer));
    }

    /// Returns the inodes of the file `home` whose pages an open handle can read. Returns none for a file that has been
    /// locked, because its locks decide when it moves.
    pub(crate) fn with_pages_in_use(&self, home: Inode) -> Vec<Inode> {
        let nodes = self.nodes.lock();
        let mut family = nodes.family_of_home(home);
        let was_locked = family.iter().any(|member| nodes.by_inode[member].was_locked);
        family.retain(|member| !was_locked && nodes.by_inode[member].pages.are_in_use());
        family
    }

    fn change(&self, inode: Inode, change: impl FnOnce(&mut InodeRecord)) {
        if let Some(record) = self.nodes.lock().by_inode.get_mut(&inode) {
            change(record);
        }
    }
}
