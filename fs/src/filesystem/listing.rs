//! The directory listing of one handle, fetched page by page.

use std::sync::Arc;

use cairn_proto::records::Key;

use super::FsError;
use super::attributes::FileAttributes;
use super::blob_store::BlobStore;
use super::file_name::{is_escaped, name_of};
use super::inode_table::InodeFile;
use super::kernel_cache::ChangeStamp;
use super::listing_prefetch::PrefetchedPage;
use super::session_table::SessionTable;
use crate::client::StampedPage;

/// The number of keys fetched per request.
const PAGE_KEYS: u32 = 1000;
/// The number of positions taken by `.` and `..`, which are listed first.
pub(super) const DOT_ENTRIES: u64 = 2;

/// An entry of a directory listing.
pub struct DirectoryEntry<S: BlobStore> {
    /// The position of the next entry.
    pub next_position: u64,
    /// The file name.
    pub name: String,
    /// The file's attributes.
    pub file: FileAttributes,
    /// The version to record in the inode table when the kernel receives the entry. `None` for `.` and `..`.
    pub(super) node: Option<InodeFile<S>>,
    /// The directory's change counter from before the entry was fetched.
    pub(super) stamp: ChangeStamp,
}

impl<S: BlobStore> DirectoryEntry<S> {
    /// Returns true for a file, and false for `.` and `..`.
    #[must_use]
    pub const fn is_file(&self) -> bool {
        self.node.is_some()
    }
}

/// One page of a directory listing, in key order.
struct DirectoryPage<S: BlobStore> {
    first_position: u64,
    entries: Vec<Arc<DirectoryEntry<S>>>,
    continue_after: Option<Key>,
}

/// The listing of one directory handle. Positions count entries of this listing, so they are not valid for other
/// handles.
pub(super) struct Listing<S: BlobStore> {
    /// The first position and the `start_after` key of each page fetched so far.
    starts: Vec<(u64, Option<Key>)>,
    page: Option<DirectoryPage<S>>,
    prefetched: Option<PrefetchedPage>,
}

impl<S: BlobStore> Listing<S> {
    pub(super) const fn new() -> Self {
        Self { starts: Vec::new(), page: None, prefetched: None }
    }

    /// Returns the entries from `position` to the end of their page, or none at the end of the directory.
    pub(super) async fn read(
        &mut self,
        store: &Arc<S>,
        sessions: &SessionTable<S>,
        position: u64,
    ) -> Result<Vec<Arc<DirectoryEntry<S>>>, FsError> {
        let position = position.max(DOT_ENTRIES);
        if position == DOT_ENTRIES {
            // A rewind starts a fresh listing.
            *self = Self::new();
        }
        let mut page = match self.page.take() {
            Some(page) if page.first_position <= position => page,
            _ => self.fetch_around(store, sessions, position).await?,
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
            page = self.fetch(store, sessions, end, Some(after)).await?;
        }
    }

    async fn fetch_around(
        &mut self,
        store: &Arc<S>,
        sessions: &SessionTable<S>,
        position: u64,
    ) -> Result<DirectoryPage<S>, FsError> {
        let behind = self.starts.partition_point(|(start, _)| *start <= position);
        self.starts.truncate(behind);
        let (start, after) = self.starts.pop().unwrap_or((DOT_ENTRIES, None));
        self.fetch(store, sessions, start, after).await
    }

    async fn fetch(
        &mut self,
        store: &Arc<S>,
        sessions: &SessionTable<S>,
        first_position: u64,
        after: Option<Key>,
    ) -> Result<DirectoryPage<S>, FsError> {
        let (listed, stamp) = self.list(store, sessions, after.as_ref()).await?;
        let mut files = Vec::with_capacity(listed.keys.len());
        for (key, stamped) in listed.keys {
            let node = InodeFile::Committed { key: key.clone(), entry: stamped.entry };
            files.push((key, (FileAttributes::from_stamped(&stamped)?, node)));
        }
        for (key, session) in sessions.between(after.as_ref(), listed.continue_after.as_ref()) {
            let file = (session.file_attributes(), InodeFile::Session(session));
            match files.binary_search_by(|(listed, _)| listed.cmp(&key)) {
                Ok(at) => files[at].1 = file,
                Err(at) => files.insert(at, (key, file)),
            }
        }
        let mut entries = Vec::with_capacity(files.len());
        let mut next_position = first_position;
        for (key, (file, node)) in files {
            if let Some(name) = shown_name(store.as_ref(), sessions, &key).await? {
                next_position += 1;
                entries.push(Arc::new(DirectoryEntry { next_position, name, file, node: Some(node), stamp }));
            }
        }
        self.starts.push((first_position, after));
        Ok(DirectoryPage { first_position, entries, continue_after: listed.continue_after })
    }

    /// Returns the page of committed keys after `after`, with the change counter from before the request. Also starts
    /// prefetching the next page.
    async fn list(
        &mut self,
        store: &Arc<S>,
        sessions: &SessionTable<S>,
        after: Option<&Key>,
    ) -> Result<(StampedPage, ChangeStamp), FsError> {
        let prefetched = match (self.prefetched.take(), after) {
            (Some(prefetched), Some(after)) => prefetched.take(after, || sessions.stamp()).await,
            _ => None,
        };
        let (listed, stamp) = if let Some(found) = prefetched {
            found
        } else {
            let stamp = sessions.stamp();
            (store.list_stamped(after, PAGE_KEYS).await?, stamp)
        };
        if let Some(after) = listed.continue_after.clone() {
            self.prefetched = Some(PrefetchedPage::start(store, after, PAGE_KEYS, sessions.stamp()));
            // A spawned task does not run until this thread yields. The prefetch should be sent before this page is
            // processed.
            tokio::task::yield_now().await;
        }
        Ok((listed, stamp))
    }
}

/// Returns the file name of `key`, or `None` if the name is too long or is taken by another key.
async fn shown_name<S: BlobStore>(store: &S, sessions: &SessionTable<S>, key: &Key) -> Result<Option<String>, FsError> {
    let Some(name) = name_of(key) else { return Ok(None) };
    if !is_escaped(key) {
        return Ok(Some(name));
    }
    let Ok(rival) = Key::try_from(name.as_str()) else { return Ok(None) };
    let is_taken = sessions.bound(&rival).is_some() || store.entry(&rival).await?.is_some();
    Ok((!is_taken).then_some(name))
}

/// Returns the entries `.` and `..` that are at or after `position`.
pub(super) fn dots<S: BlobStore>(
    directory: FileAttributes,
    stamp: ChangeStamp,
    position: u64,
) -> Vec<Arc<DirectoryEntry<S>>> {
    let dot = |(next_position, name): (u64, &str)| {
        Arc::new(DirectoryEntry { next_position, name: name.to_owned(), file: directory, node: None, stamp })
    };
    [(1, "."), (DOT_ENTRIES, "..")].into_iter().filter(|(next, _)| *next > position).map(dot).collect()
}
