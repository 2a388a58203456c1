//! Reads entries and listings, of the present or of a past state.

use std::sync::Arc;

use cairn_proto::records::{Key, KeyEntry, StampedEntry, UserAttributes, literal_start};
use cairn_proto::wire;
use cairn_proto::wire::metadata_client::MetadataClient;

use crate::client::Client;
use crate::connection::Connection;
use crate::error::ClientError;
use crate::key_filter::KeyFilter;
use crate::name_page::{NamePage, PageDetail};
use crate::reading::FoundBlob;
use crate::responses::{checked_entry, entry_with_attributes, none_if_not_found};

/// One page of a listing, in key order, with the change time of each file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StampedPage {
    /// The listed keys and their entries.
    pub keys: Vec<(Key, StampedEntry)>,
    /// Cursor to pass as `start_after` for the next page; `None` on the last page.
    pub continue_after: Option<Key>,
}

/// One page of a listing, in key order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListPage {
    /// The listed keys and their entries.
    pub keys: Vec<(Key, KeyEntry)>,
    /// Cursor to pass as `start_after` for the next page; `None` on the last page.
    pub continue_after: Option<Key>,
}

impl From<StampedPage> for ListPage {
    fn from(page: StampedPage) -> Self {
        let keys = page.keys.into_iter().map(|(key, stamped)| (key, stamped.entry)).collect();
        Self { keys, continue_after: page.continue_after }
    }
}

impl From<ListPage> for StampedPage {
    fn from(page: ListPage) -> Self {
        let keys = page.keys.into_iter().map(|(key, entry)| (key, entry.into())).collect();
        Self { keys, continue_after: page.continue_after }
    }
}

impl NamePage {
    /// Returns the keys of a flat listing with attributes.
    fn into_stamped(self) -> StampedPage {
        StampedPage { keys: self.entries.keys, continue_after: self.entries.continue_after }
    }
}

/// The keys that a caller reads. A single key needs no right to list.
#[derive(Debug, Clone, Copy)]
#[doc(hidden)]
pub enum Scope<'a> {
    Key(&'a Key),
    Pattern(&'a str),
    /// The keys that decide the result of [`KeyView::list_directory`] for this prefix.
    Directory(&'a str),
}

/// Read access to the keys, either as they are now or as they were at one point.
///
/// A past state stays readable until the history drops it. Reads then fail with [`ClientError::Refused`].
#[derive(Debug, Clone)]
pub struct KeyView {
    pub(crate) client: Client,
    /// The log index of the state, or `None` for the present.
    pub(crate) index: Option<u64>,
    /// The prefix of the named snapshot that the view shows, if it has one.
    pub(crate) prefix: Option<Arc<str>>,
    /// Whether each read checks that the history has the exact state of its keys.
    pub(crate) refuses_gaps: bool,
}

impl Client {
    /// Returns a view that follows the current keys.
    pub fn view(&self) -> KeyView {
        KeyView { client: self.clone(), index: None, prefix: None, refuses_gaps: false }
    }

    /// Returns the current entry of `key` (blob id, size and attributes), or `None` if the key does not exist.
    pub async fn entry(&self, key: &Key) -> Result<Option<KeyEntry>, ClientError> {
        Ok(self.stamped_entry(key).await?.map(|stamped| stamped.entry))
    }

    /// Calls [`KeyView::entry`] for the present.
    pub async fn stamped_entry(&self, key: &Key) -> Result<Option<StampedEntry>, ClientError> {
        self.view().entry(key).await
    }

    /// Like [`Client::known_stamped_entry`], without the change time.
    pub fn known_entry(&self, key: &Key) -> Option<KeyEntry> {
        self.known_stamped_entry(key).map(|stamped| stamped.entry)
    }

    /// Calls [`KeyView::known_entry`] for the present.
    pub fn known_stamped_entry(&self, key: &Key) -> Option<StampedEntry> {
        self.view().known_entry(key)
    }

    /// Like [`Client::list_stamped`], without the change times.
    pub async fn list(&self, pattern: &str, start_after: Option<&Key>, limit: u32) -> Result<ListPage, ClientError> {
        Ok(self.list_stamped(pattern, start_after, limit).await?.into())
    }

    /// Calls [`KeyView::list`] for the present.
    pub async fn list_stamped(
        &self,
        pattern: &str,
        start_after: Option<&Key>,
        limit: u32,
    ) -> Result<StampedPage, ClientError> {
        self.view().list(pattern, start_after, limit).await
    }

    /// Calls [`KeyView::user_attributes`] for the present.
    pub async fn user_attributes(&self, key: &Key) -> Result<Option<(StampedEntry, UserAttributes)>, ClientError> {
        self.view().user_attributes(key).await
    }
}

impl KeyView {
    /// Returns the client through which the view reads.
    pub fn client(&self) -> &Client {
        &self.client
    }

    /// Returns the log index of a past state, or `None` if the view follows the present.
    pub fn index(&self) -> Option<u64> {
        self.index
    }

    /// Returns the entry of `key`, or `None` if the key does not exist.
    pub async fn entry(&self, key: &Key) -> Result<Option<StampedEntry>, ClientError> {
        let connection = &self.client.connection;
        let seen_index = self.client.observed_index();
        let response = self.look_up_entry("look up the key", key, false).await?;
        self.check_key_known(key).await?;
        match (response, self.index) {
            (Some(response), None) => {
                connection.record_examination(key, true);
                connection.cache_entry(key, response.applied_index, response.entry).map(Some)
            }
            (Some(response), Some(_)) => Ok(Some(checked_entry(key.as_str(), response.entry)?.1)),
            (None, None) => {
                connection.key_cache.invalidate(key);
                connection.record_missing_key(key, seen_index);
                Ok(None)
            }
            (None, Some(_)) => Ok(None),
        }
    }

    /// Returns the cached entry of `key` without sending a request. Only the present is cached, and only while a
    /// [`crate::KeyWatch`] of all keys is connected. An entry is never older than that watch's last event.
    pub fn known_entry(&self, key: &Key) -> Option<StampedEntry> {
        self.client.connection.key_cache.get(key).filter(|_| self.index.is_none())
    }

    /// Returns the entry of `key` with its extended attributes, or `None` if the key does not exist. Needs the read
    /// right.
    pub async fn user_attributes(&self, key: &Key) -> Result<Option<(StampedEntry, UserAttributes)>, ClientError> {
        let response = self.look_up_entry("read the extended attributes", key, true).await?;
        self.check_key_known(key).await?;
        response.map(|response| entry_with_attributes(key, response.entry)).transpose()
    }

    /// Like [`Client::look_up`].
    pub async fn look_up(&self, key: &Key) -> Result<Option<FoundBlob>, ClientError> {
        self.check_covers(key.as_str())?;
        match self.index {
            Some(index) => {
                let found = self.client.connection.look_up_at(key, index).await?;
                self.check_key_known(key).await.map(|()| found)
            }
            None => self.client.look_up(key).await,
        }
    }

    /// Lists one page of at most `limit` keys after `start_after`, in key order. `pattern` is a shell pattern; an empty
    /// pattern matches all keys. [`Blobs::list`](crate::Blobs::list) returns all pages as a stream.
    pub async fn list(&self, pattern: &str, start_after: Option<&Key>, limit: u32) -> Result<StampedPage, ClientError> {
        Ok(self.list_names(pattern, start_after, limit, PageDetail::Entries).await?.into_stamped())
    }

    /// Like [`Self::list`], with only the attributes that `detail` requests.
    #[doc(hidden)]
    pub async fn list_names(
        &self,
        pattern: &str,
        start_after: Option<&Key>,
        limit: u32,
        detail: PageDetail,
    ) -> Result<NamePage, ClientError> {
        self.check_covers(literal_start(pattern))?;
        let (connection, at_index) = (&self.client.connection, self.index.unwrap_or(0));
        let request = connection.list_request(pattern, start_after, limit);
        let request = wire::ListRequest { at_index, names_after: detail.names_after(), ..request };
        let (page, applied_index) = connection.list_name_page(request).await?;
        if self.index.is_some() {
            self.check_known(Scope::Pattern(pattern), start_after, page.entries.continue_after.as_ref()).await?;
            return Ok(page);
        }
        if page.entries.continue_after.is_some() && detail == PageDetail::Entries {
            // Fill the cache in the background, so that the next page is not delayed. The cache accepts responses in
            // any order.
            let (connection, keys) = (Arc::clone(connection), page.entries.keys.clone());
            cairn_proto::spawn(async move { connection.key_cache.insert_listed(applied_index, &keys, detail) });
        } else {
            connection.key_cache.insert_listed(applied_index, &page.entries.keys, detail);
        }
        Ok(page)
    }

    pub(super) async fn look_up_entry(
        &self,
        what: &'static str,
        key: &Key,
        with_user_attributes: bool,
    ) -> Result<Option<wire::LookUpResponse>, ClientError> {
        self.check_covers(key.as_str())?;
        let connection = &self.client.connection;
        let request = wire::LookUpRequest {
            target: Some(wire::look_up_request::Target::Key(key.to_string())),
            min_applied_index: self.client.observed_index(),
            entry_only: true,
            with_user_attributes,
            at_index: self.index.unwrap_or(0),
            ..Default::default()
        };
        let response = none_if_not_found(connection.send_idempotent(what, MetadataClient::LOOK_UP, request).await)?;
        Ok(response.inspect(|response| connection.open_segments.observe_index(response.applied_index)))
    }
}

impl Client {
    /// Like [`Self::list`], but omits the files that `cairn status` does not report as exposed. Any page may be empty.
    #[doc(hidden)]
    pub async fn list_exposed(
        &self,
        pattern: &str,
        start_after: Option<&Key>,
        limit: u32,
    ) -> Result<StampedPage, ClientError> {
        let request =
            wire::ListRequest { only_exposed: true, ..self.connection.list_request(pattern, start_after, limit) };
        Ok(self.connection.list_page(request).await?.0)
    }

    /// Like [`KeyView::list`], with the time of the version as the modification time in a bucket with versioning.
    #[doc(hidden)]
    pub async fn list_dated(
        &self,
        pattern: &str,
        start_after: Option<&Key>,
        limit: u32,
    ) -> Result<StampedPage, ClientError> {
        let request =
            wire::ListRequest { dates_versions: true, ..self.connection.list_request(pattern, start_after, limit) };
        Ok(self.connection.list_page(request).await?.0)
    }
}

impl Connection {
    /// Returns the request for one page of the current keys.
    pub(crate) fn list_request(&self, pattern: &str, start_after: Option<&Key>, limit: u32) -> wire::ListRequest {
        wire::ListRequest {
            pattern: pattern.to_owned(),
            start_after: start_after.map_or_default(|key| key.as_str().to_owned()),
            limit,
            min_applied_index: self.open_segments.applied_index(),
            ..wire::ListRequest::default()
        }
    }

    /// Lists one page, and returns it with the log index of the response.
    pub(crate) async fn list_page(&self, request: wire::ListRequest) -> Result<(StampedPage, u64), ClientError> {
        let (page, index) = self.list_name_page(request).await?;
        Ok((page.into_stamped(), index))
    }

    async fn list_name_page(&self, mut request: wire::ListRequest) -> Result<(NamePage, u64), ClientError> {
        let filter = KeyFilter::widen(&mut request.pattern)?;
        let response = self.overview("list keys", MetadataClient::LIST, request).await?;
        self.open_segments.observe_index(response.applied_index);
        let mut page = NamePage::checked(response.keys, response.names, response.continue_after)?;
        page.entries.keys.retain(|(key, _)| filter.accepts(key.as_str()));
        page.names.retain(|name| filter.accepts(name.key.as_str()));
        Ok((page, response.applied_index))
    }
}
