//! Serves lookups and opens from the caches under a lease, and fetches the pages of directories that programs examine.

use std::time::Duration;

use cairn_proto::records::{Key, StampedEntry};
use cairn_proto::wire;
use prost::Message;
use tokio::time::timeout;

use crate::cache::WantedPage;
use crate::client::Client;
use crate::error::ClientError;
use crate::leases::LEASED_LOOKUPS;
use crate::name_page::PageDetail;
use crate::reading::FoundBlob;
use crate::uptime::uptime;

/// The time after which a lookup stops waiting for a page, and sends its own request.
const PAGE_WAIT: Duration = Duration::from_secs(1);

impl Client {
    /// Returns what [`Client::look_up`] would, if a lease shows that an earlier response is still current.
    #[doc(hidden)]
    pub async fn look_up_leased(&self, key: &Key) -> Result<Option<FoundBlob>, ClientError> {
        let connection = &self.connection;
        let cached = || {
            let stamped = connection.key_cache.get(key)?;
            Some((stamped, connection.blob_responses.lock().get(stamped.entry.blob, uptime())?))
        };
        if cached().is_none() {
            return Ok(None);
        }
        connection.demand_lease(key.as_str());
        // The blob is current after these two steps, so the heartbeats protect it as they do that of a response.
        let _in_flight = connection.open_segments.start_lookup();
        connection.session().await?;
        let Some((stamped, encoded)) = connection.is_leased(key.as_str()).then(cached).flatten() else {
            return Ok(None);
        };
        let response = wire::LookUpResponse::decode(encoded).map_err(ClientError::invalid_response)?;
        if response.applied_index < connection.read_leases.lock().blobs_since() {
            return Ok(None);
        }
        let found = connection.open_response(response)?.filter(|found| found.stamped_entry() == stamped);
        Ok(found.inspect(|_| LEASED_LOOKUPS.inc()))
    }

    /// Returns true if a lease shows that `key` does not exist. Serves the lookups of a flat mount, and may cache the
    /// entries around `key`.
    #[doc(hidden)]
    pub async fn is_known_missing(&self, key: &Key) -> bool {
        self.read_leased(key, true, || self.connection.key_cache.find(key)).await == Some(None)
    }

    /// Returns the entries of the file and of the directory that `marker` names, if a lease shows them to be current.
    pub(super) async fn find_leased(&self, marker: &Key) -> Option<[Option<StampedEntry>; 2]> {
        let connection = &self.connection;
        if let Some(entries) = connection.own_entries(marker) {
            return Some(entries);
        }
        let file = Key::try_from(marker.as_str().strip_suffix('/')?).ok()?;
        // A lease that covers the file covers the directory too, unless that is among the keys of uploads.
        connection.read_leases.lock().directory_of(marker.as_str())?;
        let cache = &connection.key_cache;
        self.read_leased(&file, false, || Some([cache.find(&file)?, cache.find(marker)?])).await
    }

    /// Returns the result of `read` if a lease covers `key`. Fetches a page of its directory first if one is due.
    async fn read_leased<T>(&self, key: &Key, is_flat: bool, read: impl Fn() -> Option<T>) -> Option<T> {
        let connection = &self.connection;
        let directory = connection.read_leases.lock().directory_of(key.as_str())?;
        let is_leased = connection.is_leased(key.as_str());
        if let Some(known) = read() {
            connection.demand_lease(key.as_str());
            return is_leased.then_some(known).inspect(|_| LEASED_LOOKUPS.inc());
        }
        let page = connection.examined.lock().due(directory, is_flat, uptime())?;
        connection.demand_lease(key.as_str());
        if !is_leased {
            return None;
        }
        connection.examined.lock().begin_page(directory, uptime());
        let fetching = cairn_proto::spawn(self.clone().fetch_page(directory.to_owned(), page));
        if !matches!(timeout(PAGE_WAIT, fetching).await, Ok(Ok(()))) {
            return None;
        }
        connection.is_leased(key.as_str()).then(read).flatten()
    }

    async fn fetch_page(self, directory: String, page: WantedPage) {
        let (view, detail) = (self.view(), PageDetail::NeededEntries);
        match view.list_directory_names(&directory, page.after.as_ref(), page.entries, detail).await {
            Ok(listed) => self.connection.examined.lock().end_page(&directory, &page, listed.entries.continue_after),
            // Each lookup sends its own request, and gets its own error.
            Err(error) => tracing::debug!(directory, %error, "cannot fetch the attributes of an examined directory"),
        }
    }
}
