//! Opening, reading and closing directories.

use std::sync::Arc;
use std::time::Instant;

use super::FileSystem;
use crate::filesystem::names::{DirectoryEntry, DirectoryReader, ListingUse};
use crate::filesystem::open_files::Handle;
use crate::filesystem::posix::{FsError, Inode, read_process_file};

/// The programs that list a directory for its names, or else examine each name as they read it.
const PLAIN_LISTERS: [&str; 7] = ["ls", "sh", "bash", "dash", "zsh", "fish", "busybox"];

/// The result of opening a directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct OpenedDirectory {
    /// The directory handle.
    pub(crate) handle: u64,
    /// Whether the kernel may cache the listing that is read through this handle.
    pub(crate) caches: bool,
    /// Whether the listing that the kernel cached earlier is still valid.
    pub(crate) keeps: bool,
}

impl FileSystem {
    /// Returns the expected use of a listing of `directory` that `thread` opens with `opendir`.
    /// After an earlier listing, the kernel has the entries that programs use.
    pub(crate) fn expected_use(&self, directory: Inode, thread: u32) -> ListingUse {
        let program = self.names.is_unlisted(directory).then(|| read_process_file(thread, "comm")).flatten();
        let may_look_up = program.is_some_and(|program| !PLAIN_LISTERS.contains(&program.trim_end()));
        if may_look_up { ListingUse::MayLookUp } else { ListingUse::Unknown }
    }

    /// Opens a directory. Unless `may_cache`, the kernel neither uses nor fills its copy of the listing.
    pub(crate) fn open_listing(&self, inode: Inode, may_cache: bool, usage: ListingUse) -> OpenedDirectory {
        let listing = self.kernel.begin_listing(inode, Instant::now(), !may_cache || self.sessions.has_live());
        let cached = self.kernel.kept_keys(listing);
        let keeps = cached.is_some();
        if keeps {
            self.names.record_listing(inode);
        }
        let reader = DirectoryReader::new(&self.names, inode, listing, usage, cached);
        OpenedDirectory { handle: self.handles.add(Handle::Directory(Box::new(reader))), caches: listing.caches, keeps }
    }

    /// Returns the next entries from `position` on, in key order, or none at the end of the directory.
    /// `with_attributes` is true for a READDIRPLUS request.
    pub(crate) async fn read_entries(
        &self,
        handle: u64,
        position: u64,
        with_attributes: bool,
    ) -> Result<Vec<Arc<DirectoryEntry>>, FsError> {
        let opened = self.handles.get(handle)?;
        let Handle::Directory(reader) = opened.as_ref() else { return Err(FsError::NotDirectory) };
        let entries = reader.read(&self.names, position, with_attributes).await?;
        self.prefetcher.record_listing(handle, position, &entries);
        Ok(entries)
    }

    /// Closes a directory.
    pub(crate) fn release_directory(&self, handle: u64) -> Result<(), FsError> {
        let handle = self.handles.remove(handle)?;
        let Handle::Directory(reader) = handle.as_ref() else { return Err(FsError::NotDirectory) };
        self.kernel.end_listing(reader.listing);
        Ok(())
    }
}
