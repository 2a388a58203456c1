use std::sync::Arc;

use tokio::sync::Mutex as AsyncMutex;

use super::listing::{DOT_ENTRIES, DirectoryEntry, Listing, ListingScope};
use crate::filesystem::kernel::{ListingCachePolicy, ListingStats};
use crate::filesystem::posix::{FsError, Inode};
use crate::filesystem::store::BlobStore;

/// The state of an open directory handle.
pub(crate) struct DirectoryReader<S: BlobStore> {
    directory: Inode,
    listing: ListingCachePolicy,
    state: AsyncMutex<ListingState<S>>,
}

struct ListingState<S: BlobStore> {
    entries: Listing<S>,
    read: ListingStats,
}

impl<S: BlobStore> DirectoryReader<S> {
    pub(crate) fn new(directory: Inode, listing: ListingCachePolicy) -> Self {
        Self {
            directory,
            listing,
            state: AsyncMutex::new(ListingState { entries: Listing::new(), read: ListingStats::default() }),
        }
    }

    pub(crate) const fn directory(&self) -> Inode {
        self.directory
    }

    /// Returns how this handle may use the kernel's listing cache.
    pub(crate) const fn listing(&self) -> ListingCachePolicy {
        self.listing
    }

    /// Returns the entries from `position` to the end of their page. At the end of the directory, returns no entries
    /// and the statistics of the listing.
    pub(crate) async fn read(
        &self,
        scope: &ListingScope<'_, S>,
        position: u64,
        with_attributes: bool,
    ) -> Result<(Vec<Arc<DirectoryEntry<S>>>, Option<ListingStats>), FsError> {
        tracing::trace!(position, with_attributes, "reading directory entries");
        let mut state = self.state.lock().await;
        let entries = state.entries.read(scope, position).await?;
        if position == 0 {
            state.read = ListingStats::default();
        }
        if entries.is_empty() {
            return Ok((entries, Some(ListingStats { entries: position.saturating_sub(DOT_ENTRIES), ..state.read })));
        }
        if with_attributes {
            state.read.with_attributes += 1;
        } else {
            state.read.without_attributes += 1;
        }
        Ok((entries, None))
    }
}
