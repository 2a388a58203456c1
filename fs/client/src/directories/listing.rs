use cairn_proto::records::{DELIMITER, Key, StampedEntry, prefix_pattern};
use cairn_proto::transport::{Method, WireMessage};
use cairn_proto::wire;
use cairn_proto::wire::directories_client::DirectoriesClient;

use crate::cache::ListedBounds;
use crate::error::ClientError;
use crate::keys::{KeyView, Scope};
use crate::master_calls::CallKind;
use crate::name_page::{DirectoryPage, FoundDirectory, NamePage, PageDetail};
use crate::reading::FoundBlob;
use crate::responses::checked_entry;

/// Maximum number of keys that one request fetches ahead of a tree walk.
const SCAN_KEYS_LIMIT: u32 = 4096;

/// The file and the directory with one name. Both may exist.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct FoundName {
    /// The entry of the key without the final `/`.
    pub file: Option<StampedEntry>,
    /// The directory, if any key has its prefix.
    pub directory: Option<FoundDirectory>,
}

impl KeyView {
    /// Looks up the directory `marker`, which must end in `/`, and the file of the same name, in one request. The file
    /// is `None` if the access key's rights begin at the directory.
    pub async fn find_name(&self, marker: &Key) -> Result<FoundName, ClientError> {
        let (found, _) = self.request_name(marker, false).await?;
        self.check_key_known(marker).await?;
        let file = marker.as_str().strip_suffix(DELIMITER).filter(|_| self.refuses_gaps);
        let Some(Ok(file)) = file.map(Key::try_from) else { return Ok(found) };
        match self.check_key_known(&file).await {
            Ok(()) | Err(ClientError::AccessDenied { .. }) => Ok(found),
            Err(error) => Err(error),
        }
    }

    /// Works like [`KeyView::find_name`], and also returns the file's blob if the same request can open it.
    #[doc(hidden)]
    pub async fn find_name_with_blob(&self, marker: &Key) -> Result<(FoundName, Option<FoundBlob>), ClientError> {
        // As in any lookup of a blob, the session must protect the segments from before the request.
        let connection = &self.client().connection;
        let _in_flight = connection.open_segments.start_lookup();
        connection.session().await?;
        let (found, lookup) = self.request_name(marker, true).await?;
        let blob = lookup.map(|lookup| connection.complete_blob(lookup)).transpose()?.flatten();
        Ok((found, blob.filter(|blob| Some(blob.stamped_entry()) == found.file)))
    }

    async fn request_name(
        &self,
        marker: &Key,
        with_blob: bool,
    ) -> Result<(FoundName, Option<wire::LookUpResponse>), ClientError> {
        if self.index().is_none()
            && let Some([file, entry]) = self.client().find_leased(marker).await
        {
            let directory = entry.is_some().then_some(FoundDirectory { marker: entry });
            return Ok((FoundName { file, directory }, None));
        }
        let request = wire::FindNameRequest {
            with_blob,
            marker: marker.to_string(),
            min_applied_index: self.client().observed_index(),
            at_index: self.index().unwrap_or(0),
        };
        let response =
            self.send(CallKind::Idempotent, "look up the name", DirectoriesClient::FIND_NAME, request).await?;
        let connection = &self.client().connection;
        connection.open_segments.observe_index(response.applied_index);
        let file_name = marker.as_str().strip_suffix(DELIMITER).unwrap_or_default();
        let file = response.file.map(|entry| checked_entry(file_name, Some(entry))).transpose()?.map(|(_, file)| file);
        let directory = response.directory.map(checked_directory).transpose()?.map(|(_, found)| found);
        if self.index().is_none() {
            let file = Key::try_from(file_name).ok().map(|key| (key, file));
            if directory.is_none() {
                connection.key_cache.mark_directory_missing(marker, response.applied_index);
            }
            if let Some((key, entry)) = &file {
                if entry.is_none() {
                    connection.key_cache.mark_missing(key, response.applied_index);
                }
                // An open needs its request even after a page.
                if response.blob.is_none() {
                    connection.record_examination(key, entry.is_some() || directory.is_some());
                }
            }
            for (key, entry) in file.into_iter().chain([(marker.clone(), directory.and_then(|found| found.marker))]) {
                match entry {
                    Some(entry) => connection.key_cache.insert(&key, response.applied_index, entry),
                    None => connection.key_cache.invalidate(&key),
                }
            }
        }
        Ok((FoundName { file, directory }, response.blob))
    }

    /// Lists one page of at most `limit` keys and subdirectories under the literal `prefix`, which may be empty and need
    /// not end in `/`. If `start_after` is a subdirectory or a key in one, the page starts after that subdirectory.
    ///
    /// The cost follows the entries shown. A page of a past state may be empty and still have a cursor.
    pub async fn list_directory(
        &self,
        prefix: &str,
        start_after: Option<&Key>,
        limit: u32,
    ) -> Result<DirectoryPage, ClientError> {
        Ok(self.list_directory_names(prefix, start_after, limit, PageDetail::Entries).await?.entries)
    }

    /// Like [`Self::list_directory`], with only the attributes that `detail` requests.
    #[doc(hidden)]
    pub async fn list_directory_names(
        &self,
        prefix: &str,
        start_after: Option<&Key>,
        limit: u32,
        detail: PageDetail,
    ) -> Result<NamePage, ClientError> {
        let page = self.request_page(prefix, start_after, limit, detail, false).await?;
        self.check_known(Scope::Directory(prefix), start_after, page.entries.continue_after.as_ref()).await?;
        Ok(page)
    }

    /// Like [`Self::list_directory`], with the time of the version as the modification time in a bucket with versioning.
    #[doc(hidden)]
    pub async fn list_directory_dated(
        &self,
        prefix: &str,
        start_after: Option<&Key>,
        limit: u32,
    ) -> Result<DirectoryPage, ClientError> {
        Ok(self.request_page(prefix, start_after, limit, PageDetail::Entries, true).await?.entries)
    }

    async fn request_page(
        &self,
        prefix: &str,
        start_after: Option<&Key>,
        limit: u32,
        detail: PageDetail,
        dates_versions: bool,
    ) -> Result<NamePage, ClientError> {
        self.check_covers(prefix)?;
        let request = wire::ListDirectoryRequest {
            dates_versions,
            names_after: detail.names_after(),
            prefix: prefix.to_owned(),
            start_after: start_after.map_or_default(Key::to_string),
            limit,
            min_applied_index: self.client().observed_index(),
            at_index: self.index().unwrap_or(0),
        };
        let response =
            self.send(CallKind::Overview, "list the directory", DirectoriesClient::LIST_DIRECTORY, request).await?;
        let connection = &self.client().connection;
        connection.open_segments.observe_index(response.applied_index);
        let mut page = NamePage::checked(response.keys, response.names, response.continue_after)?;
        page.entries.directories = response.directories.into_iter().map(checked_directory).collect::<Result<_, _>>()?;
        if self.index().is_none() && !dates_versions {
            self.cache_entries(response.applied_index, &page.entries, detail);
            if detail == PageDetail::NeededEntries {
                let last = page.entries.continue_after.as_ref().map(Key::as_str);
                let bounds = ListedBounds { directory: prefix, after: start_after.map_or("", Key::as_str), last };
                connection.key_cache.mark_others_missing(bounds, &page.entries, response.applied_index);
            }
        }
        Ok(page)
    }

    /// Returns the first page of [`KeyView::list_directory_names`], and fetches ahead if the calls walk a tree. The page
    /// may then lack other clients' changes that the watch has not reported yet.
    #[doc(hidden)]
    pub async fn walk_directory(&self, prefix: &str, limit: u32, detail: PageDetail) -> Result<NamePage, ClientError> {
        if self.index().is_some() {
            return self.list_directory_names(prefix, None, limit, detail).await;
        }
        let connection = &self.client().connection;
        let cache = &connection.key_cache;
        if let Some(page) = self.take_prefetched(prefix, limit) {
            return Ok(page);
        }
        if let Some(scan) = cache.with_listings(prefix, |listings| listings.plan_scan(prefix)).flatten() {
            let request = connection.list_request(&prefix_pattern(scan.prefix), None, SCAN_KEYS_LIMIT);
            let request = wire::ListRequest { start_after: scan.start_after.to_owned(), ..request };
            let (listed, index) = connection.list_page(request).await?;
            let scanned = scan.split(index, &listed.keys, listed.continue_after);
            cache.with_listings(scan.prefix, |listings| listings.insert(&scan, scanned));
            if let Some(page) = self.take_prefetched(prefix, limit) {
                return Ok(page);
            }
        }
        cache.with_listings(prefix, |listings| listings.start_walk(prefix));
        self.list_directory_names(prefix, None, limit, detail).await
    }

    fn take_prefetched(&self, prefix: &str, limit: u32) -> Option<NamePage> {
        let listing = self.client().connection.key_cache.with_listings(prefix, |listings| listings.take(prefix))??;
        if listing.keys.len() + listing.directories.len() > limit as usize {
            return None;
        }
        let directories = listing.directories.into_iter().map(|(key, marker)| (key, FoundDirectory { marker }));
        let page = DirectoryPage { keys: listing.keys, directories: directories.collect(), continue_after: None };
        self.cache_entries(listing.index, &page, PageDetail::Entries);
        Some(page.into())
    }

    fn cache_entries(&self, index: u64, page: &DirectoryPage, detail: PageDetail) {
        let cache = &self.client().connection.key_cache;
        let markers = page.directories.iter().filter_map(|(key, found)| Some((key.clone(), found.marker?)));
        cache.insert_listed(index, &page.keys, detail);
        cache.insert_listed(index, &markers.collect::<Vec<_>>(), detail);
    }

    /// Sends a read. For a past state it gets the timeout of a scan, because the master may have to pass many keys that
    /// did not exist then.
    async fn send<Q: WireMessage, A: WireMessage>(
        &self,
        kind: CallKind,
        what: &'static str,
        method: Method<Q, A>,
        request: Q,
    ) -> Result<A, ClientError> {
        let (connection, kind) = (&self.client().connection, self.index().map_or(kind, |_| CallKind::Scan));
        connection.send_as(kind, what, method, request).await
    }
}

fn checked_directory(listed: wire::ListedDirectory) -> Result<(Key, FoundDirectory), ClientError> {
    let key = Key::try_from(listed.prefix).map_err(ClientError::invalid_response)?;
    let marker = listed.marker.map(|entry| checked_entry(key.as_str(), Some(entry))).transpose()?;
    Ok((key, FoundDirectory { marker: marker.map(|(_, entry)| entry) }))
}
