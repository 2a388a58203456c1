//! The kernel's page cache of one inode, and the handles that use it.
//!
//! All handles of a kernel inode share its pages and its length, and a cached read never reaches the mount. So the
//! inode, not the handle, decides which bytes a READ request gets.

use std::sync::Arc;

use cairn_proto::records::KeyEntry;
use tokio::sync::Mutex as AsyncMutex;

use super::reader::Reader;
use crate::filesystem::store::Blob;

/// The way in which a handle uses the kernel's page cache.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Pages {
    /// The handle uses the page cache. The mount has dropped all stale pages.
    Kept,
    /// The handle bypasses the page cache, so each read and write is a FUSE request.
    Bypassed,
}

/// An inode's record of one writable handle.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct WriterRecord {
    /// The thread that opened the handle, or 0.
    pub(crate) caller: u32,
    pub(crate) pages: Pages,
    /// Whether the handle may be able to change the pages through a mapping.
    pub(crate) may_map: bool,
    /// Whether the pages belonged to another version at the open, so that a mapping of the handle may show that one.
    pub(crate) is_guest: bool,
}

/// Pages that the kernel must drop before it gets a new length or a new handle.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct StalePages {
    /// The offset of the first outdated byte.
    pub(crate) from: u64,
    /// The length of the file before the change.
    pub(crate) size_before: u64,
    generation: u64,
}

/// The pages and open handles of one kernel inode.
#[derive(Default)]
pub(crate) struct KernelPages {
    /// The last commit that the pages belong to. Held only while there are readers, and always while one is pinned.
    blob: Option<Arc<dyn Blob>>,
    readers: Vec<Arc<Reader>>,
    writers: Vec<WriterRecord>,
    stale: Option<StalePages>,
    generation: u64,
    /// Held while stale pages are dropped, so that concurrent requests share one invalidation.
    invalidation_lock: Option<Arc<AsyncMutex<()>>>,
    /// Whether a writer of a newer version has raised the kernel's length beyond that of the version shown here.
    has_foreign_length: bool,
    /// The latest generation in which the file has become longer than the kernel may know.
    short_since: Option<u64>,
    /// A writer of a newer version whose `O_TRUNC` has made the kernel set the length to 0, or is about to.
    emptied_by: Option<WriterRecord>,
}

/// Returns true if `new` has all bytes of `old` at the same offsets.
pub(crate) fn extends(new: &KeyEntry, old: &KeyEntry) -> bool {
    new.blob == old.blob || new.begins_with(old)
}

impl KernelPages {
    pub(crate) const fn blob(&self) -> Option<&Arc<dyn Blob>> {
        self.blob.as_ref()
    }

    /// Sets the blob that readers read from. `None` makes the next read fetch the current version.
    pub(super) fn set_blob(&mut self, blob: Option<Arc<dyn Blob>>) {
        self.blob = blob.filter(|_| !self.readers.is_empty());
    }

    /// Releases every blob of the shown version, which was overwritten.
    pub(super) fn release_blobs(&mut self) {
        self.blob = None;
        self.readers.iter().for_each(|reader| reader.release_blob());
    }

    /// Returns the version that a reader is pinned to, with the appends that are known here.
    pub(crate) fn pinned(&self) -> Option<KeyEntry> {
        let blob = self.blob.as_ref()?;
        self.readers.iter().any(|reader| reader.is_pinned()).then(|| blob.entry())
    }

    /// Returns the version that a reader keeps when another client overwrites the file.
    pub(super) fn retained_version(&self) -> Option<KeyEntry> {
        let blob = self.blob.as_ref()?;
        self.readers.iter().any(|reader| !reader.follows_all()).then(|| blob.entry())
    }

    pub(crate) fn readers(&self) -> &[Arc<Reader>] {
        &self.readers
    }

    pub(super) fn has_lock_holder(&self) -> bool {
        self.readers.iter().any(|reader| reader.is_of_lock_holder())
    }

    /// Makes all pinned readers follow this mount's writers.
    pub(super) fn unpin_readers(&self) {
        self.readers.iter().filter(|reader| reader.is_pinned()).for_each(|reader| reader.unpin());
    }

    pub(super) fn add_reader(&mut self, reader: Arc<Reader>) {
        self.readers.push(reader);
    }

    pub(crate) fn remove_reader(&mut self, reader: &Arc<Reader>) {
        if let Some(at) = self.readers.iter().position(|known| Arc::ptr_eq(known, reader)) {
            self.readers.swap_remove(at);
        }
        if self.readers.is_empty() {
            self.blob = None;
        }
    }

    pub(crate) fn add_writer(&mut self, writer: WriterRecord) {
        self.writers.push(writer);
    }

    pub(crate) fn remove_writer(&mut self, writer: WriterRecord) {
        if let Some(at) = self.writers.iter().position(|known| *known == writer) {
            self.writers.swap_remove(at);
        }
        self.has_foreign_length &= !self.writers.is_empty();
        self.end_emptiness(writer);
    }

    pub(super) fn has_mapping_writers(&self) -> bool {
        self.writers.iter().any(|writer| writer.may_map || writer.pages == Pages::Kept)
    }

    pub(crate) fn has_writers(&self) -> bool {
        !self.writers.is_empty()
    }

    pub(super) fn has_writer_opened_by(&self, caller: u32) -> bool {
        caller != 0 && self.writers.iter().any(|writer| writer.caller == caller)
    }

    pub(super) fn has_cached_writers(&self) -> bool {
        self.writers.iter().any(|writer| writer.pages == Pages::Kept)
    }

    pub(super) fn has_handles(&self) -> bool {
        !self.readers.is_empty() || self.has_writers()
    }

    /// Returns true if an open handle can read the cached pages. Otherwise stale pages can stay until the next open.
    pub(super) fn are_in_use(&self) -> bool {
        !self.readers.is_empty() || self.has_cached_writers()
    }

    pub(super) const fn has_foreign_length(&self) -> bool {
        self.has_foreign_length
    }

    pub(super) const fn set_foreign_length(&mut self, has_foreign_length: bool) {
        self.has_foreign_length = has_foreign_length;
    }

    /// Records that the bytes at and after `from` have changed in a file that was `size_before` bytes long.
    pub(super) fn mark_stale(&mut self, from: u64, size_before: u64) {
        self.generation += 1;
        let (from, size_before) =
            self.stale.map_or((from, size_before), |earlier| (earlier.from.min(from), earlier.size_before));
        self.stale = Some(StalePages { from, size_before, generation: self.generation });
    }

    pub(crate) const fn stale(&self) -> Option<StalePages> {
        self.stale
    }

    /// Records that the kernel gets the length `size_bytes`, although a later change may have left pages marked.
    pub(super) fn mark_current_up_to(&mut self, size_bytes: u64) {
        if let Some(stale) = &mut self.stale {
            stale.size_before = stale.size_before.max(size_bytes);
        }
    }

    /// Records that the kernel's length may be too small. A reply cannot settle that, because the kernel discards it
    /// after any invalidation.
    pub(super) const fn mark_short(&mut self) {
        self.generation += 1;
        self.short_since = Some(self.generation);
    }

    /// Returns the current generation if the kernel's length may be too small.
    pub(super) fn short_at(&self) -> Option<u64> {
        self.short_since.map(|_| self.generation)
    }

    /// Records that the kernel has the length that the file had in `generation`.
    pub(super) fn mark_raised(&mut self, generation: u64) {
        self.short_since.take_if(|since| *since <= generation);
    }

    pub(super) const fn emptied_by(&self) -> Option<WriterRecord> {
        self.emptied_by
    }

    pub(super) const fn mark_emptied(&mut self, writer: WriterRecord) {
        self.emptied_by = Some(writer);
    }

    pub(super) fn end_emptiness(&mut self, writer: WriterRecord) {
        self.emptied_by.take_if(|known| *known == writer);
    }

    /// Returns the lock to hold while stale pages are dropped and, if `raises`, while the length is raised. Returns
    /// `None` if there is nothing to do.
    pub(crate) fn invalidation_lock(&mut self, raises: bool) -> Option<Arc<AsyncMutex<()>>> {
        let is_due = self.stale.is_some() || (raises && self.short_since.is_some());
        is_due.then(|| Arc::clone(self.invalidation_lock.get_or_insert_default()))
    }

    /// Records that the kernel has dropped `dropped`. Pages that became stale in the meantime remain marked.
    pub(crate) fn mark_dropped(&mut self, dropped: StalePages) {
        self.stale.take_if(|stale| stale.generation == dropped.generation);
    }
}

#[cfg(test)]
mod tests {
    use super::KernelPages;

    #[test]
    fn pages_that_become_stale_during_a_drop_stay_marked() {
        let mut pages = KernelPages::default();
        assert!(pages.invalidation_lock(true).is_none());
        pages.mark_stale(100, 100);
        let first = pages.stale().unwrap();
        pages.mark_stale(200, 200);
        pages.mark_dropped(first);
        let second = pages.stale().unwrap();
        assert_eq!((second.from, second.size_before), (100, 100));
        pages.mark_dropped(second);
        assert_eq!(pages.stale(), None);
    }

    #[test]
    fn file_that_grows_while_its_length_is_raised_stays_marked() {
        let mut pages = KernelPages::default();
        pages.mark_short();
        assert!(pages.invalidation_lock(false).is_none() && pages.invalidation_lock(true).is_some());
        let first = pages.short_at().unwrap();
        pages.mark_short();
        pages.mark_raised(first);
        pages.mark_raised(pages.short_at().unwrap());
        assert_eq!(pages.short_at(), None);
    }
}
