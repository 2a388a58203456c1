//! The directory listing of one handle, fetched page by page.

mod scope;

use std::marker::PhantomData;
use std::sync::Arc;
use std::time::{Duration, Instant};

use cairn_client::{ClientError, DirectoryPage, FoundDirectory};
use cairn_proto::records::Key;
use tokio::sync::Mutex as AsyncMutex;
use tokio_util::task::AbortOnDropHandle;

use super::Namespace;
use super::directory_path::DirectoryPath;
use super::directory_table::DirectoryStamp;
use super::guards::Turn;
use crate::filesystem::inodes::InodeFile;
use crate::filesystem::kernel::{ChangeStamp, ListingCachePolicy, ListingStats};
use crate::filesystem::posix::{FileAttributes, FsError, Inode};
use crate::filesystem::store::{BlobStore, ClientStore};
use scope::ListingScope;

/// The number of positions taken by `.` and `..`, which are listed first.
const DOT_ENTRIES: u64 = 2;
/// The age after which a prefetched page is fetched again. It equals the cache timeout of names without a watch.
const PREFETCH_TTL: Duration = Duration::from_secs(1);

/// An entry of a directory listing.
pub struct DirectoryEntry<S: BlobStore = ClientStore> {
    /// The position of the next entry.
    pub next_position: u64,
    /// The file name.
    pub name: String,
    /// The file's attributes. For a subdirectory, only the inode is set until the entry is counted.
    pub file: FileAttributes,
    pub(crate) object: ListedObject,
    /// The listed directory, and its path when the entry was fetched.
    pub(crate) parent: (Inode, DirectoryPath),
    /// The change counter from before the entry was fetched, or `None` if the name must not be cached for long.
    pub(crate) stamp: Option<ChangeStamp>,
    pub(crate) directory_stamp: DirectoryStamp,
    pub(crate) store_type: PhantomData<fn() -> S>,
}

/// The object to record when the kernel receives a listed entry.
#[derive(Clone)]
pub(crate) enum ListedObject {
    /// `.` or `..`, whose lookups the kernel does not count.
    Dot,
    File(InodeFile),
    Directory {
        marker: Key,
        found: FoundDirectory,
        stamp: DirectoryStamp,
    },
}

impl<S: BlobStore> DirectoryEntry<S> {
    /// Returns true for a file, and false for a directory, including `.` and `..`.
    #[must_use]
    pub const fn is_file(&self) -> bool {
        matches!(self.object, ListedObject::File(_))
    }

    /// Returns true for `.` and `..`.
    #[must_use]
    pub const fn is_dot(&self) -> bool {
        matches!(self.object, ListedObject::Dot)
    }
}

/// One page of a directory listing, in key order.
struct EntryPage {
    first_position: u64,
    entries: Vec<Arc<DirectoryEntry>>,
    continue_after: Option<Cursor>,
}

/// The last key of a page without the path of its directory, so that it stays valid if the directory is renamed.
#[derive(Debug, Clone)]
struct Cursor(String);

/// The listing of one directory handle. Positions count entries of this listing, so they are not valid for other
/// handles.
struct Listing {
    /// The first position and the start of each page fetched so far.
    starts: Vec<(u64, Option<Cursor>)>,
    page: Option<EntryPage>,
    prefetched: Option<(PrefetchedPage, DirectoryStamp)>,
}

impl Listing {
    const fn new() -> Self {
        Self { starts: Vec::new(), page: None, prefetched: None }
    }

    /// Returns the entries from `position` to the end of their page, or none at the end of the directory.
    async fn read(&mut self, scope: &ListingScope<'_>, position: u64) -> Result<Vec<Arc<DirectoryEntry>>, FsError> {
        let position = position.max(DOT_ENTRIES);
        if position == DOT_ENTRIES {
            // A rewind starts a fresh listing.
            *self = Self::new();
        }
        let mut page = match self.page.take() {
            Some(page) if page.first_position <= position => page,
            _ => self.fetch_around(scope, position).await?,
        };
        loop {
            let skipped = usize::try_from(position - page.first_position).unwrap_or(usize::MAX);
            let end = page.first_position + page.entries.len() as u64;
            if let Some(entries) = page.entries.get(skipped..).filter(|entries| !entries.is_empty()) {
                let entries = entries.to_vec();
                self.page = Some(page);
                return Ok(entries);
            }
            let Some(after) = page.continue_after.clone() else {
                self.page = Some(page);
                return Ok(Vec::new());
            };
            page = self.fetch(scope, end, Some(after)).await?;
        }
    }

    async fn fetch_around(&mut self, scope: &ListingScope<'_>, position: u64) -> Result<EntryPage, FsError> {
        let behind = self.starts.partition_point(|(start, _)| *start <= position);
        self.starts.truncate(behind);
        let (start, after) = self.starts.pop().unwrap_or((DOT_ENTRIES, None));
        self.fetch(scope, start, after).await
    }

    async fn fetch(
        &mut self,
        scope: &ListingScope<'_>,
        first_position: u64,
        cursor: Option<Cursor>,
    ) -> Result<EntryPage, FsError> {
        let after = cursor.as_ref().map(|Cursor(rest)| Key::try_from(format!("{}{rest}", scope.path)));
        let after = after.transpose().map_err(|error| FsError::InvalidName { why: error.to_string() })?;
        let written = scope.written_keys(after.as_ref());
        let (listed, stamps) = self.list(scope, after.as_ref()).await?;
        let rest = |key: &Key| Cursor(key.as_str()[scope.path.as_str().len()..].to_owned());
        let continue_after = listed.continue_after.as_ref().map(rest);
        let entries = scope.entries(listed, written, after.as_ref(), first_position, stamps).await?;
        self.starts.push((first_position, cursor));
        Ok(EntryPage { first_position, entries, continue_after })
    }

    /// Returns the page of committed keys after `after`, with the change counters from before the request. Also starts
    /// prefetching the next page.
    async fn list(
        &mut self,
        scope: &ListingScope<'_>,
        after: Option<&Key>,
    ) -> Result<(DirectoryPage, (ChangeStamp, DirectoryStamp)), FsError> {
        let prefetched = match (self.prefetched.take(), after) {
            (Some((prefetched, of_directories)), Some(after)) => {
                let page = prefetched.take(after, || scope.stamps().0).await;
                page.map(|(page, stamp)| (page, (stamp, of_directories)))
            }
            _ => None,
        };
        let (listed, stamps) = if let Some(found) = prefetched {
            found
        } else {
            let stamps = scope.stamps();
            (scope.page_after(after.cloned()).await?, stamps)
        };
        if let Some(after) = listed.continue_after.clone() {
            let (stamp, of_directories) = scope.stamps();
            let fetch = scope.page_after(Some(after.clone()));
            self.prefetched = Some((PrefetchedPage::start(after, stamp, fetch), of_directories));
            // A spawned task does not run until this thread yields. The prefetch should be sent before this page is
            // processed.
            tokio::task::yield_now().await;
        }
        Ok((listed, stamps))
    }
}

/// The state of an open directory handle.
pub(crate) struct DirectoryReader {
    directory: Inode,
    pub(crate) listing: ListingCachePolicy,
    state: AsyncMutex<(Listing, ListingStats)>,
}

impl DirectoryReader {
    pub(crate) fn new(directory: Inode, listing: ListingCachePolicy) -> Self {
        Self { directory, listing, state: AsyncMutex::new((Listing::new(), ListingStats::default())) }
    }

    /// Returns the entries from `position` to the end of their page, or none at the end of the directory.
    pub(crate) async fn read(
        &self,
        names: &Namespace,
        position: u64,
        with_attributes: bool,
    ) -> Result<Vec<Arc<DirectoryEntry>>, FsError> {
        let inode = self.directory;
        names.update_path(inode).await?;
        let _held = names.hold_inode(inode, Turn::AfterRenames).await?;
        let path = names.directories.path(inode)?;
        let parent = path.split().and_then(|(parent, _)| names.directories.inode_at(parent)).unwrap_or(Inode::ROOT);
        let mut entries = dots(names.known_directory(inode)?, parent, position);
        let scope = ListingScope { names, directories: names.is_tree.then_some(&names.directories), inode, path };
        tracing::trace!(position, with_attributes, "reading directory entries");
        let (listing, stats) = &mut *self.state.lock().await;
        let files = listing.read(&scope, position).await?;
        if position == 0 {
            *stats = ListingStats::default();
            names.record_listing(inode);
        }
        if files.is_empty() {
            let read = ListingStats { entries: position.saturating_sub(DOT_ENTRIES), ..*stats };
            names.kernel.listing_read(self.listing, read);
        } else if with_attributes {
            stats.with_attributes += 1;
        } else {
            stats.without_attributes += 1;
        }
        entries.extend(files);
        Ok(entries)
    }
}

/// The next page of a directory listing, fetched in the background while the reader processes the current page.
struct PrefetchedPage {
    after: Key,
    stamp: ChangeStamp,
    asked_at: Instant,
    listed: AbortOnDropHandle<Result<DirectoryPage, ClientError>>,
}

impl PrefetchedPage {
    /// Starts `fetch`, which requests the page after `after`. `stamp` is the change counter from before this call.
    fn start(
        after: Key,
        stamp: ChangeStamp,
        fetch: impl Future<Output = Result<DirectoryPage, ClientError>> + Send + 'static,
    ) -> Self {
        let listed = cairn_proto::spawn(fetch);
        Self { after, stamp, asked_at: Instant::now(), listed: AbortOnDropHandle::new(listed) }
    }

    /// Returns the page and its stamp if the page starts after `after`, has not expired, and the directory has not
    /// changed since the request. `now` returns the current stamp, and is called once the page has arrived.
    async fn take(self, after: &Key, now: impl FnOnce() -> ChangeStamp) -> Option<(DirectoryPage, ChangeStamp)> {
        if *after != self.after || self.asked_at.elapsed() > PREFETCH_TTL {
            return None;
        }
        match self.listed.await {
            Ok(Ok(page)) if now() == self.stamp => Some((page, self.stamp)),
            Ok(Ok(_)) => None,
            Ok(Err(error)) => {
                tracing::debug!(%error, "cannot prefetch the next page of the directory listing");
                None
            }
            Err(panic) => std::panic::resume_unwind(panic.into_panic()),
        }
    }
}

/// Returns the entries `.` and `..` that are at or after `position`.
fn dots(directory: FileAttributes, parent: Inode, position: u64) -> Vec<Arc<DirectoryEntry>> {
    let dot = |(next_position, name, inode): (u64, &str, Inode)| {
        Arc::new(DirectoryEntry {
            next_position,
            name: name.to_owned(),
            file: FileAttributes { inode, shown_inode: inode, ..directory },
            object: ListedObject::Dot,
            parent: (directory.inode, DirectoryPath::default()),
            stamp: None,
            directory_stamp: DirectoryStamp::default(),
            store_type: PhantomData,
        })
    };
    let dots = [(1, ".", directory.inode), (DOT_ENTRIES, "..", parent)];
    dots.into_iter().filter(|(next, ..)| *next > position).map(dot).collect()
}
