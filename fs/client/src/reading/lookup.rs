use std::collections::HashSet;

use cairn_proto::ids::{BlobId, PageId, SegmentId};
use cairn_proto::records::{Key, KeyEntry, PAGES_LIMIT, StampedEntry, Trim, UserAttributes, VersionId};
use cairn_proto::wire;
use cairn_proto::wire::metadata_client::MetadataClient;

use super::blob_reader::BlobReader;
use super::found_blob::{FetchedMetadata, FoundBlob};
use super::version_lookup::VersionLookup;
use crate::client::Client;
use crate::connection::Connection;
use crate::error::ClientError;
use crate::responses::{entry_with_attributes, none_if_not_found};

/// Maximum number of requests in one lookup. Each response has at least one new page, and the rest of the limit is for
/// a key that changes meanwhile.
const LOOKUP_REQUESTS_LIMIT: usize = 4 * PAGES_LIMIT;

impl Client {
    /// Looks up the blob of `key` for reading with [`Client::reader`]. Returns `None` if the key does not exist. The
    /// blob stays readable until the result is dropped, even if the key is deleted or overwritten.
    pub async fn look_up(&self, key: &Key) -> Result<Option<FoundBlob>, ClientError> {
        none_if_not_found(self.connection.look_up_key(key, FetchedMetadata::default()).await)
    }

    /// Like [`Client::look_up`], but opens no session, so nothing keeps the blob's chunks from being collected.
    #[doc(hidden)]
    pub async fn look_up_unprotected(&self, key: &Key) -> Result<Option<FoundBlob>, ClientError> {
        let request = self.connection.lookup_request(wire::look_up_request::Target::Key(key.to_string()));
        let found = self.connection.fetch_blob_or_marker(request, None, FetchedMetadata::default()).await;
        none_if_not_found(found)?.map(|(found, _)| found.into_contents()).transpose()
    }

    /// Like [`Client::look_up`], for a client that only reads. It opens its first session only for data on the nodes,
    /// which then costs a second lookup.
    #[doc(hidden)]
    pub async fn look_up_for_reading(&self, key: &Key) -> Result<Option<FoundBlob>, ClientError> {
        let has_no_session = self.session_ids().borrow().is_none();
        if has_no_session {
            let found = self.look_up_unprotected(key).await?;
            if found.iter().flat_map(FoundBlob::segments).all(|segment| segment.contents.is_some()) {
                return Ok(found);
            }
        }
        self.look_up(key).await
    }

    /// Like [`Client::look_up`], but does not fetch the extent pages that the blob shares with the blob of `earlier`.
    /// The chunk locations and states of those pages may be outdated; readers refresh them on demand.
    pub async fn look_up_after(&self, key: &Key, earlier: &BlobReader) -> Result<Option<FoundBlob>, ClientError> {
        none_if_not_found(self.connection.look_up_key(key, earlier.found().reusable_metadata()).await)
    }

    /// Looks up the blob of `entry`, whether or not a key points to it. Returns `None` once it has been collected.
    #[doc(hidden)]
    pub async fn look_up_blob(&self, entry: KeyEntry) -> Result<Option<FoundBlob>, ClientError> {
        match self.connection.look_up_by_id(entry.into()).await {
            Ok(found) => Ok(Some(found)),
            Err(ClientError::BlobNotFound { .. }) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Like [`Client::look_up`], for `version` or else the latest one.
    #[doc(hidden)]
    pub async fn look_up_object_version(
        &self,
        key: &Key,
        version: Option<VersionId>,
    ) -> Result<VersionLookup<FoundBlob>, ClientError> {
        let request = self.connection.version_request(key, version);
        let found = self.connection.look_up_blob_or_marker(request, None, FetchedMetadata::default()).await;
        Ok(none_if_not_found(found)?.map_or(VersionLookup::Missing, |(found, _)| found))
    }

    /// Returns the entry and the extended attributes of `version`, or else of the latest one.
    #[doc(hidden)]
    pub async fn version_attributes(
        &self,
        key: &Key,
        version: Option<VersionId>,
    ) -> Result<VersionLookup<(StampedEntry, UserAttributes)>, ClientError> {
        let request = self.connection.version_request(key, version);
        let request = wire::LookUpRequest { entry_only: true, with_user_attributes: true, ..request };
        let response = self.connection.send_idempotent("look up the version", MetadataClient::LOOK_UP, request).await;
        let Some(response) = none_if_not_found(response)? else { return Ok(VersionLookup::Missing) };
        self.connection.open_segments.observe_index(response.applied_index);
        Ok(match response.version {
            Some(marker) if marker.is_delete_marker => VersionLookup::DeleteMarker(marker),
            found => VersionLookup::Found(entry_with_attributes(key, response.entry)?, found),
        })
    }
}

impl Connection {
    /// Looks up the blob of `key` and caches its entry.
    async fn look_up_key(&self, key: &Key, fetched: FetchedMetadata) -> Result<FoundBlob, ClientError> {
        let target = wire::look_up_request::Target::Key(key.as_str().to_owned());
        let seen_index = self.open_segments.applied_index();
        let found = self.look_up(self.lookup_request(target), None, fetched).await;
        if matches!(found, Err(ClientError::KeyNotFound { .. })) {
            self.record_missing_key(key, seen_index);
        }
        let (found, applied_index) = self.invalidate_on_error(&[key], found)?;
        self.key_cache.insert(key, applied_index, found.stamped_entry());
        Ok(found)
    }

    /// Looks up the blob that `key` pointed at, at log index `at_index`.
    pub(crate) async fn look_up_at(&self, key: &Key, at_index: u64) -> Result<Option<FoundBlob>, ClientError> {
        let target = wire::look_up_request::Target::Key(key.as_str().to_owned());
        let request = wire::LookUpRequest { at_index, ..self.lookup_request(target) };
        Ok(none_if_not_found(self.look_up(request, None, FetchedMetadata::default()).await)?.map(|(found, _)| found))
    }

    /// Looks up a blob and returns it with the log index of the response.
    async fn look_up(
        &self,
        request: wire::LookUpRequest,
        known: Option<StampedEntry>,
        fetched: FetchedMetadata,
    ) -> Result<(FoundBlob, u64), ClientError> {
        let (found, applied_index) = self.look_up_blob_or_marker(request, known, fetched).await?;
        Ok((found.into_contents()?, applied_index))
    }

    /// Sends the requests of a lookup. A session is opened first, so that its next heartbeat reports the blob.
    async fn look_up_blob_or_marker(
        &self,
        request: wire::LookUpRequest,
        known: Option<StampedEntry>,
        fetched: FetchedMetadata,
    ) -> Result<(VersionLookup<FoundBlob>, u64), ClientError> {
        // Register the lookup first, so that a session that expires from now on is replaced.
        let _in_flight = self.open_segments.start_lookup();
        self.session().await?;
        self.fetch_blob_or_marker(request, known, fetched).await
    }

    async fn fetch_blob_or_marker(
        &self,
        request: wire::LookUpRequest,
        known: Option<StampedEntry>,
        mut fetched: FetchedMetadata,
    ) -> Result<(VersionLookup<FoundBlob>, u64), ClientError> {
        for _ in 0..LOOKUP_REQUESTS_LIMIT {
            // The response must not be older than the session, because the masters assume that nothing was open before
            // it.
            let (known_pages, min_applied_index) = (fetched.known_pages(), self.open_segments.applied_index());
            let request = wire::LookUpRequest { known_pages, min_applied_index, ..request.clone() };
            let mut response = self.send_idempotent("look up the blob", MetadataClient::LOOK_UP, request).await?;
            let (applied_index, version) = (response.applied_index, response.version);
            self.open_segments.observe_index(applied_index);
            if let Some(marker) = version.filter(|version| version.is_delete_marker) {
                return Ok((VersionLookup::DeleteMarker(marker), applied_index));
            }
            self.keep_response(&response);
            fetched.add(&mut response).map_err(ClientError::invalid_response)?;
            if response.blob.as_ref().is_none_or(|blob| fetched.has_pages_of(blob)) {
                let found = FoundBlob::from_wire(response, fetched, known, &self.open_segments)?;
                return Ok((VersionLookup::Found(found, version), applied_index));
            }
        }
        Err(ClientError::invalid_response(format!("{LOOKUP_REQUESTS_LIMIT} responses did not complete the lookup")))
    }

    /// Returns the blob of a single response, or `None` if it needs further ones for its extent pages.
    pub(crate) fn complete_blob(&self, response: wire::LookUpResponse) -> Result<Option<FoundBlob>, ClientError> {
        self.open_segments.observe_index(response.applied_index);
        self.keep_response(&response);
        self.open_response(response)
    }

    /// Works like [`Self::complete_blob`], for a response that has been received earlier.
    pub(crate) fn open_response(&self, mut response: wire::LookUpResponse) -> Result<Option<FoundBlob>, ClientError> {
        let mut fetched = FetchedMetadata::default();
        fetched.add(&mut response).map_err(ClientError::invalid_response)?;
        let is_complete = response.blob.as_ref().is_none_or(|blob| fetched.has_pages_of(blob));
        is_complete.then(|| FoundBlob::from_wire(response, fetched, None, &self.open_segments)).transpose()
    }

    pub(crate) fn lookup_request(&self, target: wire::look_up_request::Target) -> wire::LookUpRequest {
        let min_applied_index = self.open_segments.applied_index();
        wire::LookUpRequest { target: Some(target), min_applied_index, reads_pages: true, ..Default::default() }
    }

    fn version_request(&self, key: &Key, version: Option<VersionId>) -> wire::LookUpRequest {
        let request = self.lookup_request(wire::look_up_request::Target::Key(key.to_string()));
        wire::LookUpRequest { version_id: version.map_or(0, VersionId::to_wire), with_version: true, ..request }
    }

    /// Returns the ids of a blob's extent pages, or none if the blob is gone or this client may not read it.
    pub(crate) async fn page_ids(&self, blob: BlobId) -> Result<HashSet<PageId>, ClientError> {
        let target = wire::look_up_request::Target::Blob(blob.to_wire());
        let request = wire::LookUpRequest { omits_pages: true, ..self.lookup_request(target) };
        let blob = match self.send_idempotent("look up the blob", MetadataClient::LOOK_UP, request).await {
            Err(ClientError::BlobNotFound { .. } | ClientError::AccessDenied { .. }) => None,
            response => response?.blob,
        };
        let ids = blob.iter().flat_map(|blob| &blob.pages).map(|id| PageId::from_wire(id));
        ids.collect::<Result<_, _>>().map_err(ClientError::invalid_response)
    }

    /// Returns the trim of one of a blob's segments, or `None` if the segment is whole.
    pub(crate) async fn trim_of(&self, blob: BlobId, segment: SegmentId) -> Result<Option<Trim>, ClientError> {
        let request = self.lookup_request(wire::look_up_request::Target::Blob(blob.to_wire()));
        let request = wire::LookUpRequest { omits_pages: true, trim_of: segment.to_wire(), ..request };
        let response = self.send_idempotent("look up the blob", MetadataClient::LOOK_UP, request).await?;
        response.trim.map(Trim::try_from).transpose().map_err(ClientError::invalid_response)
    }

    /// Looks up the blob of `known` by its id, regardless of later changes to its key.
    pub(crate) async fn look_up_by_id(&self, known: StampedEntry) -> Result<FoundBlob, ClientError> {
        let request = self.lookup_request(wire::look_up_request::Target::Blob(known.entry.blob.to_wire()));
        Ok(self.look_up(request, Some(known), FetchedMetadata::default()).await?.0)
    }
}
