//! Requests and releases the leases under which the key cache is current, and collects what they can serve.

use std::sync::{Arc, LazyLock};
use std::time::Duration;

use cairn_proto::records::Key;
use cairn_proto::security::{Right, is_granted};
use cairn_proto::wire;
use cairn_proto::wire::reservations_client::ReservationsClient;
use prometheus::{IntCounter, register_int_counter};
use tokio::time::{Instant, timeout};

use crate::cache::{BlobResponses, LeaseRequest};
use crate::connection::Connection;
use crate::error::ClientError;
use crate::master_calls::{Call, CallKind};
use crate::uptime::uptime;

/// Timeout of a request for a lease.
pub(crate) const LEASE_DEADLINE: Duration = Duration::from_secs(2);
/// Timeout of a release, after which the leases have expired.
const RELEASE_DEADLINE: Duration = Duration::from_millis(500);

pub(crate) static LEASED_LOOKUPS: LazyLock<IntCounter> = LazyLock::new(|| {
    register_int_counter!("cairn_mount_leased_lookups_total", "Opens and lookups that a lease served without a request")
        .expect("each metric is registered only once")
});

impl Connection {
    /// Returns true if the key cache is current for `key`. Read the cache after this call: an earlier entry may be from
    /// before the lease.
    pub(crate) fn is_leased(&self, key: &str) -> bool {
        let leases = self.read_leases.lock();
        leases.covers(key, uptime())
    }

    /// Records a lookup that a lease serves or would serve, and requests or renews that lease in the background.
    pub(crate) fn demand_lease(self: &Arc<Self>, key: &str) {
        let Some(request) = self.read_leases.lock().demand(key, uptime()) else { return };
        let connection = Arc::clone(self);
        cairn_proto::spawn(async move {
            let response = connection.request_read_lease(&request).await.unwrap_or_else(|error| {
                tracing::debug!(prefix = request.widest, %error, "cannot lease a tree; its lookups go to the masters");
                wire::LeaseTreeResponse::default()
            });
            connection.read_leases.lock().apply(&request, &response, uptime());
        });
    }

    async fn request_read_lease(&self, request: &LeaseRequest) -> Result<wire::LeaseTreeResponse, ClientError> {
        let LeaseRequest { widest, narrowest, position, number, .. } = request;
        let deadline = Instant::now() + LEASE_DEADLINE;
        let session = self.sessions.current(deadline).await?;
        let rights = session.rights();
        let is_readable = |prefix: &&str| {
            let may = |right| rights.as_ref().is_none_or(|rights| is_granted(&rights.grants, right, prefix));
            may(Right::List) && may(Right::Read)
        };
        let Some(marker) = [widest.as_str(), narrowest.as_str()].into_iter().find(is_readable) else {
            return Ok(wire::LeaseTreeResponse::default());
        };
        let request = wire::LeaseTreeRequest {
            session: session.id.0,
            marker: marker.to_owned(),
            number: *number,
            watched: Some(wire::WatchedTree { position: *position, narrowest: narrowest.clone() }),
            ..Default::default()
        };
        self.send_lease_request(request, deadline).await
    }

    pub(crate) async fn send_lease_request(
        &self,
        request: wire::LeaseTreeRequest,
        deadline: Instant,
    ) -> Result<wire::LeaseTreeResponse, ClientError> {
        let call = Call { what: "lease the directory", deadline, kind: CallKind::Idempotent };
        let request = wire::LeaseTreeRequest { holder: self.lease_holder, ..request };
        let response = self.masters.call(call, ReservationsClient::LEASE_TREE, request).await;
        response.map_err(|error| error.into_client_error(call.what))
    }

    /// Ends all leases. Returns the number of the last request for one, if there has been any.
    pub(crate) fn end_leases(&self) -> Option<u64> {
        let number = self.read_leases.lock().end();
        // A request reads the clock before it gets its number, so this ends every lease up to `number`.
        self.own_trees.lock().end_leases(uptime());
        (number > 0).then_some(number)
    }

    /// Releases the leases that [`Self::end_leases`] has ended.
    pub(crate) async fn report_release(&self, number: u64) {
        let request = wire::LeaseTreeRequest { number, releases: true, ..Default::default() };
        let sending = self.send_lease_request(request, Instant::now() + RELEASE_DEADLINE);
        match timeout(RELEASE_DEADLINE, sending).await {
            Ok(Ok(_)) => {}
            Ok(Err(error)) => tracing::debug!(%error, "cannot release the leases; they expire by themselves"),
            Err(_) => tracing::debug!("no master has confirmed the release of the leases"),
        }
    }

    /// Counts a lookup of `key` for which a page of its directory would have saved the request.
    pub(crate) fn record_examination(&self, key: &Key, is_found: bool) {
        let directory = self.read_leases.lock().directory_of(key.as_str());
        // The lease on a tree that this client is filling needs no page.
        if let Some(directory) = directory.filter(|_| !self.own_trees.lock().contains(key.as_str())) {
            self.examined.lock().record_lookup(directory, key, is_found, uptime());
        }
    }

    /// Records that a request which was sent after `index` had been seen has not found `key`.
    pub(crate) fn record_missing_key(&self, key: &Key, index: u64) {
        self.key_cache.mark_missing(key, index);
        self.record_examination(key, false);
    }

    /// Keeps the response to the lookup of a blob, if this client takes leases.
    pub(crate) fn keep_response(&self, response: &wire::LookUpResponse) {
        let is_offered = self.read_leases.lock().is_offered();
        if is_offered && let Some((blob, encoded)) = BlobResponses::encode(response) {
            self.blob_responses.lock().insert(blob, encoded, uptime());
        }
    }
}
