//! Leases the trees that this client is filling, and answers lookups in them.

use std::sync::Arc;

use cairn_proto::records::{DELIMITER, Key, StampedEntry};
use cairn_proto::security::Right;
use cairn_proto::wire;
use tokio::time::Instant;

use crate::cache::TreeRequest;
use crate::client::Client;
use crate::connection::Connection;
use crate::error::ClientError;
use crate::leases::LEASE_DEADLINE;
use crate::uptime::uptime;

impl Client {
    /// Returns true if `key` exists although a lease reports it as missing, and then drops the lease. That happens only
    /// if the lease has just ended, or if this host's clock stood still.
    #[doc(hidden)]
    pub async fn is_hidden_by_lease(&self, key: &Key) -> Result<bool, ClientError> {
        let connection = &self.connection;
        let may_exist = connection.own_trees.lock().may_exist(key.as_str(), uptime());
        let is_missing = may_exist == Some(false)
            || (connection.is_leased(key.as_str()) && connection.key_cache.find(key) == Some(None));
        let is_hidden = is_missing && self.view().entry(key).await?.is_some();
        if is_hidden {
            connection.own_trees.lock().forget(key);
            connection.read_leases.lock().end();
        }
        Ok(is_hidden)
    }

    /// Renews the lease on the tree in which `key` is being created, in the background. If `key` is a marker outside
    /// this client's trees, registers a new tree and waits for the response.
    #[doc(hidden)]
    pub async fn lease_tree(&self, key: &Key) {
        let Some(request) = self.connection.own_trees.lock().plan(key, uptime()) else { return };
        let is_new = request.ticket.is_none();
        let sending = cairn_proto::spawn(Arc::clone(&self.connection).update_tree(request));
        if is_new && let Err(error) = sending.await {
            tracing::debug!(%key, %error, "cannot register a tree");
        }
    }
}

impl Connection {
    /// Returns the entries of the file and of the directory that `marker` names, if a lease shows them to be current.
    pub(super) fn own_entries(&self, marker: &Key) -> Option<[Option<StampedEntry>; 2]> {
        let entry = |key: &str| {
            let may_exist = self.own_trees.lock().may_exist(key, uptime())?;
            if may_exist { self.key_cache.get(&Key::try_from(key).ok()?).map(Some) } else { Some(None) }
        };
        Some([entry(marker.as_str().strip_suffix(DELIMITER)?)?, entry(marker.as_str())?])
    }

    async fn update_tree(self: Arc<Self>, request: TreeRequest) {
        let sent = uptime();
        let response = self.request_lease(&request, Instant::now() + LEASE_DEADLINE).await.unwrap_or_else(|error| {
            tracing::debug!(marker = %request.marker, %error, "cannot lease a tree; its lookups go to the masters");
            None
        });
        self.own_trees.lock().apply(&request, &response.unwrap_or_default(), sent);
    }

    async fn request_lease(
        &self,
        TreeRequest { marker, ticket, .. }: &TreeRequest,
        deadline: Instant,
    ) -> Result<Option<wire::LeaseTreeResponse>, ClientError> {
        let session = self.sessions.current(deadline).await?;
        if !(session.may(Right::List, marker) && session.may(Right::Write, marker)) {
            return Ok(None);
        }
        let request = wire::LeaseTreeRequest {
            session: session.id.0,
            marker: marker.to_string(),
            ticket: *ticket,
            number: self.read_leases.lock().next_number(),
            ..Default::default()
        };
        self.send_lease_request(request, deadline).await.map(Some)
    }
}
