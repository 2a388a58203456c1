//! The directory listing of one handle, fetched page by page.

mod scope;

use std::sync::Arc;
use std::time::{Duration, Instant};

use cairn_client::{ClientError, FoundDirectory, NamePage, PageDetail};
use cairn_proto::records::Key;
use tokio::sync::Mutex as AsyncMutex;
use tokio_util::task::AbortOnDropHandle;

use super::Namespace;
use super::added_names::AddedSince;
use super::directory_path::DirectoryPath;
use super::directory_table::DirectoryStamp;
use super::guards::Turn;
use super::listed_ranges::ListedRange;
use crate::filesystem::inodes::InodeFile;
use crate::filesystem::kernel::{ChangeStamp, ListedKeys, ListingCachePolicy, ListingStats};
use crate::filesystem::posix::{FileAttributes, FsError, Inode};
use scope::ListingScope;

/// The number of positions taken by `.` and `..`, which are listed first.
const DOT_ENTRIES: u64 = 2;
/// The age after which a prefetched page is fetched again. It equals the cache timeout of names without a watch.
const PREFETCH_TTL: Duration = Duration::from_secs(1);
/// The number of first entries that always have attributes. A small directory then needs one request for any use, and
/// in a large one the kernel sees whether the program uses them.
const SAMPLE_ENTRIES: u32 = 64;
/// The same for a program that may read all names before it uses them. Only the first reply can then save its lookups.
const LARGE_SAMPLE_ENTRIES: u32 = 1000;

/// The expected use of a listing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ListingUse {
    /// Attributes are fetched only if the kernel requests them.
    Unknown,
    /// The same, after a large sample.
    MayLookUp,
    /// Every entry has its attributes.
    Attributes,
}

/// An entry of a directory listing.
pub(crate) struct DirectoryEntry {
    /// The position of the next entry.
    pub(crate) next_position: u64,
    /// The file name.
    pub(crate) name: String,
    /// The file's attributes. For a subdirectory, only the inode is set until the entry is counted.
    pub(crate) file: FileAttributes,
    pub(crate) object: ListedObject,
    /// The listed directory, and its path when the entry was fetched.
    pub(crate) parent: (Inode, DirectoryPath),
    /// The change counter from before the entry was fetched, or `None` if the name must not be cached for long.
    pub(crate) stamp: Option<ChangeStamp>,
    pub(crate) directory_stamp: DirectoryStamp,
}

/// The object to record when the kernel receives a listed entry.
#[derive(Clone)]
pub(crate) enum ListedObject {
    /// `.` or `..`, whose lookups the kernel does not count.
    Dot,
    File(InodeFile),
    /// A file or a subdirectory that was listed without attributes. Only its inode, type and size are set.
    Name(Key),
    Directory {
        marker: Key,
        found: FoundDirectory,
        stamp: DirectoryStamp,
    },
}

impl DirectoryEntry {
    /// Returns true for `.` and `..`.
    #[must_use]
    pub(crate) const fn is_dot(&self) -> bool {
        matches!(self.object, ListedObject::Dot)
    }

    const fn has_attributes(&self) -> bool {
        !matches!(self.object, ListedObject::Name(_))
    }
}

/// One page of a directory listing, in key order.
struct EntryPage {
    first_position: u64,
    start: Option<Cursor>,
    entries: Vec<Arc<DirectoryEntry>>,
    /// The key of each entry at the time of the request.
    keys: Vec<Key>,
    continue_after: Option<Cursor>,
    /// Whether a READDIR request has got some of the entries.
    is_read_plainly: bool,
}

impl EntryPage {
    /// Returns the cursor from which the listing continues with the entry at `index`.
    fn cursor_before(&self, index: usize) -> Option<Cursor> {
        match index.checked_sub(1) {
            Some(previous) => Some(Cursor::new(&self.keys[previous], &self.entries[previous].parent.1)),
            None => self.start.clone(),
        }
    }

    fn range(&self) -> ListedRange {
        let text = |cursor: &Option<Cursor>| cursor.clone().map(|Cursor(rest)| rest);
        ListedRange::new(text(&self.start).unwrap_or_default(), text(&self.continue_after), self.entries.len())
    }
}

/// The last key of a page without the path of its directory, so that it stays valid if the directory is renamed.
#[derive(Debug, Clone)]
struct Cursor(String);

impl Cursor {
    fn new(key: &Key, path: &DirectoryPath) -> Self {
        Self(key.as_str()[path.as_str().len()..].to_owned())
    }

    fn key(&self, path: &DirectoryPath) -> Result<Key, FsError> {
        Key::try_from(format!("{path}{}", self.0)).map_err(|error| FsError::InvalidName { why: error.to_string() })
    }
}

/// The listing of one directory handle. Positions count entries of this listing, so they are not valid for other
/// handles.
struct Listing {
    usage: ListingUse,
    /// The first position and the start of each page fetched so far.
    starts: Vec<(u64, Option<Cursor>)>,
    page: Option<EntryPage>,
    prefetched: Option<(PrefetchedPage, DirectoryStamp)>,
    /// The names to omit. Present from the start of the listing until the end of the directory is returned.
    added: Option<AddedSince>,
    /// The keys of the listing that the kernel had when the handle was opened.
    cached: Option<Arc<ListedKeys>>,
    /// The keys fetched so far, if the kernel may cache them.
    fetched: Option<ListedKeys>,
}

impl Listing {
    const fn new(usage: ListingUse) -> Self {
        Self { usage, starts: Vec::new(), page: None, prefetched: None, added: None, cached: None, fetched: None }
    }

    /// Returns the entries from `position` to the end of their page, or none at the end of the directory. If they must
    /// have attributes, they end before the first one without.
    async fn read(
        &mut self,
        scope: &ListingScope<'_>,
        position: u64,
        with_attributes: bool,
    ) -> Result<Vec<Arc<DirectoryEntry>>, FsError> {
        let position = position.max(DOT_ENTRIES);
        let mut page = match self.page.take() {
            Some(page) if page.first_position <= position => page,
            _ => self.fetch_around(scope, position, with_attributes).await?,
        };
        loop {
            let skipped = usize::try_from(position - page.first_position).unwrap_or(usize::MAX);
            let rest = page.entries.get(skipped..).unwrap_or_default();
            let usable = rest.iter().take_while(|entry| !with_attributes || entry.has_attributes());
            let entries: Vec<_> = usable.cloned().collect();
            if !entries.is_empty() {
                if !with_attributes && !std::mem::replace(&mut page.is_read_plainly, true) {
                    self.expect_plain_reads(scope, &page)?;
                }
                self.page = Some(page);
                return Ok(entries);
            }
            page = if !rest.is_empty() {
                // The program uses attributes, so a page with them replaces the remaining names.
                self.fetch(scope, position, page.cursor_before(skipped), PageDetail::Entries).await?
            } else if let Some(after) = page.continue_after.clone() {
                let end = page.first_position + page.entries.len() as u64;
                self.fetch(scope, end, Some(after), self.detail(scope, with_attributes)).await?
            } else {
                (self.page, self.added) = (Some(page), None);
                return Ok(Vec::new());
            };
        }
    }

    /// Returns the detail of the pages that follow the first.
    fn detail(&self, scope: &ListingScope<'_>, with_attributes: bool) -> PageDetail {
        let defers = !with_attributes && self.usage != ListingUse::Attributes && scope.names.can_defer_attributes();
        if defers { PageDetail::NamesAfter(0) } else { PageDetail::Entries }
    }

    /// Prepares for the lookups and the next page of a program that gets `page` without attributes.
    fn expect_plain_reads(&mut self, scope: &ListingScope<'_>, page: &EntryPage) -> Result<(), FsError> {
        if scope.names.can_defer_attributes() {
            scope.names.listed.add(scope.inode, page.range());
        }
        if let Some(after) = page.continue_after.as_ref().filter(|_| self.prefetched.is_none()) {
            self.prefetch(scope, after.key(&scope.path)?, self.detail(scope, false));
        }
        Ok(())
    }

    async fn fetch_around(
        &mut self,
        scope: &ListingScope<'_>,
        position: u64,
        with_attributes: bool,
    ) -> Result<EntryPage, FsError> {
        let behind = self.starts.partition_point(|(start, _)| *start <= position);
        self.starts.truncate(behind);
        let (start, after) = self.starts.pop().or_else(|| self.cached_start(position)).unwrap_or((DOT_ENTRIES, None));
        // The kernel requests attributes at the start of every listing.
        let sample = if self.usage == ListingUse::MayLookUp { LARGE_SAMPLE_ENTRIES } else { SAMPLE_ENTRIES };
        let detail = match self.detail(scope, with_attributes && after.is_some()) {
            PageDetail::NamesAfter(_) if after.is_none() => PageDetail::NamesAfter(sample),
            detail => detail,
        };
        self.fetch(scope, start, after, detail).await
    }

    /// Returns the start of a page that continues the kernel's listing at `position`.
    fn cached_start(&self, position: u64) -> Option<(u64, Option<Cursor>)> {
        let previous = self.cached.as_ref()?.get(index_of(position).checked_sub(1)?)?;
        Some((position, Some(Cursor(previous.to_owned()))))
    }

    async fn fetch(
        &mut self,
        scope: &ListingScope<'_>,
        first_position: u64,
        start: Option<Cursor>,
        detail: PageDetail,
    ) -> Result<EntryPage, FsError> {
        let after = start.as_ref().map(|start| start.key(&scope.path)).transpose()?;
        self.added.get_or_insert_with(|| scope.names.added.begin(scope.inode));
        let written = scope.written_keys(after.as_ref());
        let (mut listed, mut stamps) = self.list(scope, after.as_ref(), detail).await?;
        if scope.has_many_escaped(&listed) {
            self.usage = ListingUse::Attributes;
            (listed, stamps) = self.list(scope, after.as_ref(), PageDetail::Entries).await?;
        }
        let continue_after = listed.entries.continue_after.as_ref().map(|last| Cursor::new(last, &scope.path));
        let added = self.added.as_ref().filter(|added| !added.is_empty());
        let (keys, entries) = scope.entries(listed, written, added, after.as_ref(), first_position, stamps).await?;
        self.starts.push((first_position, start.clone()));
        let rests = keys.iter().map(|key| &key.as_str()[scope.path.as_str().len()..]);
        self.fetched = self.fetched.take().and_then(|fetched| fetched.continued(index_of(first_position), rests));
        Ok(EntryPage { first_position, start, entries, keys, continue_after, is_read_plainly: false })
    }

    /// Returns the page of committed keys after `after`, with the change counters from before the request. Also starts
    /// prefetching the next page, unless the use of the listing is still unknown.
    async fn list(
        &mut self,
        scope: &ListingScope<'_>,
        after: Option<&Key>,
        detail: PageDetail,
    ) -> Result<(NamePage, (ChangeStamp, DirectoryStamp)), FsError> {
        let prefetched = match (self.prefetched.take(), after) {
            (Some((prefetched, of_directories)), Some(after)) => {
                let page = prefetched.take(after, detail, || scope.stamps().0).await;
                page.map(|(page, stamp)| (page, (stamp, of_directories)))
            }
            _ => None,
        };
        let (listed, stamps) = if let Some(found) = prefetched {
            found
        } else {
            let stamps = scope.stamps();
            (scope.page_after(after.cloned(), detail).await?, stamps)
        };
        let is_sample = matches!(detail, PageDetail::NamesAfter(1..));
        if let Some(after) = listed.entries.continue_after.clone().filter(|_| !is_sample) {
            self.prefetch(scope, after, detail);
            // A spawned task does not run until this thread yields. The prefetch should be sent before this page is
            // processed.
            tokio::task::yield_now().await;
        }
        Ok((listed, stamps))
    }

    fn prefetch(&mut self, scope: &ListingScope<'_>, after: Key, detail: PageDetail) {
        let (stamp, of_directories) = scope.stamps();
        let fetch = scope.page_after(Some(after.clone()), detail);
        self.prefetched = Some((PrefetchedPage::start(after, detail, stamp, fetch), of_directories));
    }
}

/// The state of an open directory handle.
pub(crate) struct DirectoryReader {
    directory: Inode,
    pub(crate) listing: ListingCachePolicy,
    state: AsyncMutex<(Listing, ListingStats)>,
}

impl DirectoryReader {
    /// Creates the state. With `cached` keys, the program may read any part of the listing without a request.
    pub(crate) fn new(
        names: &Namespace,
        directory: Inode,
        listing: ListingCachePolicy,
        usage: ListingUse,
        cached: Option<Arc<ListedKeys>>,
    ) -> Self {
        let state =
            Listing { added: cached.is_some().then(|| names.added.begin(directory)), cached, ..Listing::new(usage) };
        Self { directory, listing, state: AsyncMutex::new((state, ListingStats::default())) }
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
        if position <= DOT_ENTRIES {
            // A rewind starts a fresh listing.
            *listing =
                Listing { fetched: self.listing.caches.then(ListedKeys::default), ..Listing::new(listing.usage) };
        }
        let files = listing.read(&scope, position, with_attributes).await?;
        if position == 0 {
            *stats = ListingStats::default();
            names.record_listing(inode);
        }
        if files.is_empty() {
            let read = ListingStats { entries: position.saturating_sub(DOT_ENTRIES), ..*stats };
            names.kernel.listing_read(self.listing, read);
            names.kernel.drop_listing_if_outdated(self.listing);
            if let Some(keys) = listing.fetched.take() {
                names.kernel.keep_keys(self.listing, keys);
            }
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
    detail: PageDetail,
    stamp: ChangeStamp,
    asked_at: Instant,
    listed: AbortOnDropHandle<Result<NamePage, ClientError>>,
}

impl PrefetchedPage {
    /// Starts `fetch`, which requests the page after `after`. `stamp` is the change counter from before this call.
    fn start(
        after: Key,
        detail: PageDetail,
        stamp: ChangeStamp,
        fetch: impl Future<Output = Result<NamePage, ClientError>> + Send + 'static,
    ) -> Self {
        let listed = cairn_proto::spawn(fetch);
        Self { after, detail, stamp, asked_at: Instant::now(), listed: AbortOnDropHandle::new(listed) }
    }

    /// Returns the page and its stamp if the page starts after `after`, has at least `detail`, has not expired, and the
    /// directory has not changed since the request. `now` returns the current stamp, and is called once the page has
    /// arrived.
    async fn take(
        self,
        after: &Key,
        detail: PageDetail,
        now: impl FnOnce() -> ChangeStamp,
    ) -> Option<(NamePage, ChangeStamp)> {
        let has_detail = self.detail == detail || self.detail == PageDetail::Entries;
        if *after != self.after || !has_detail || self.asked_at.elapsed() > PREFETCH_TTL {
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

/// Returns the number of files and subdirectories before `position`.
fn index_of(position: u64) -> usize {
    usize::try_from(position.saturating_sub(DOT_ENTRIES)).unwrap_or(usize::MAX)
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
        })
    };
    let dots = [(1, ".", directory.inode), (DOT_ENTRIES, "..", parent)];
    dots.into_iter().filter(|(next, ..)| *next > position).map(dot).collect()
}
