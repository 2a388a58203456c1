//! Quotas on key prefixes.

use std::time::Duration;

use cairn_proto::records::{Key, Usage, saturated};
use cairn_proto::wire;
use cairn_proto::wire::get_quotas_request::Target;
use cairn_proto::wire::quotas_client::QuotasClient;
use tokio::time::Instant;

use crate::client::Client;
use crate::connection::Connection;
use crate::error::ClientError;
use crate::master_calls::{Call, CallKind};

const READ: &str = "read the quotas";
/// Timeout of the check during a write. It is short, because the write can continue without the masters.
const CHECK_DEADLINE: Duration = Duration::from_secs(1);
/// Interval between checks whether a new quota applies.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

impl Client {
    /// Sets the limits for the keys under `prefix`, or removes the quota if `limits` is `None`. Returns whether the
    /// quota existed. A new quota applies once it is [`wire::Quota::counted`]. Needs an administrator.
    pub async fn set_quota(&self, prefix: &str, limits: Option<wire::QuotaLimits>) -> Result<bool, ClientError> {
        const OPERATION: &str = "change the quota";
        let request = |id| wire::SetQuotaRequest { request: Some(id), prefix: prefix.to_owned(), limits };
        let response = self.connection.mutate(OPERATION, QuotasClient::SET_QUOTA, request).await?;
        self.connection.open_segments.observe_index(response.applied_index);
        Ok(response.existed)
    }

    /// Lists the quotas whose prefixes this client may list.
    pub async fn quotas(&self) -> Result<Vec<wire::Quota>, ClientError> {
        let request = wire::ListQuotasRequest { min_applied_index: self.observed_index() };
        Ok(self.connection.overview(READ, QuotasClient::LIST_QUOTAS, request).await?.quotas)
    }

    /// Waits until every responsive mount checks its writes against the quotas that this client has set. The masters
    /// enforce them at each commit even before that.
    pub async fn wait_until_mounts_know_quotas(&self) -> Result<(), ClientError> {
        let request = wire::ListQuotasRequest { min_applied_index: self.observed_index() };
        loop {
            let response = self.connection.overview(READ, QuotasClient::LIST_QUOTAS, request).await?;
            if response.known_to_mounts_index.is_none_or(|known| known >= request.min_applied_index) {
                return Ok(());
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Waits until the masters have counted the keys under `prefix`, and the mounts know its quota. Returns that quota,
    /// unless it was removed.
    #[doc(hidden)]
    pub async fn wait_until_quota_applies(&self, prefix: &str) -> Result<Vec<wire::Quota>, ClientError> {
        loop {
            let mut quotas = self.quotas_over(prefix).await?;
            quotas.retain(|quota| quota.prefix == prefix);
            if quotas.iter().all(|quota| quota.counted) {
                return self.wait_until_mounts_know_quotas().await.map(|()| quotas);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Returns the quotas that apply to all keys under `prefix`, shortest prefix first.
    pub async fn quotas_over(&self, prefix: &str) -> Result<Vec<wire::Quota>, ClientError> {
        let connection = &self.connection;
        let request = connection.quotas_request(Target::Prefix(prefix.to_owned()));
        Ok(connection.overview(READ, QuotasClient::GET_QUOTAS, request).await?.quotas)
    }

    /// Fails if a file of `size_bytes` under `key` would exceed a quota. Sends no request if the cluster has no quotas.
    #[doc(hidden)]
    pub async fn check_quotas(&self, key: &Key, size_bytes: u64) -> Result<(), ClientError> {
        let connection = &self.connection;
        let has_quotas = connection.session().await?.cluster().has_quotas;
        if has_quotas { connection.check_quotas(key, size_bytes).await } else { Ok(()) }
    }

    /// Returns a number that changes with the limits, or `None` if none is known to apply to the key `prefix` + `name`.
    #[doc(hidden)]
    pub fn limits_generation(&self, prefix: &str, name: &Key) -> Option<u64> {
        self.connection.sessions.limits.generation(prefix, name.as_str())
    }

    /// Fetches the quotas over `key`, its usage, and the state of the masters' disks.
    #[doc(hidden)]
    pub async fn limits_of(&self, key: &Key) -> Result<wire::GetQuotasResponse, ClientError> {
        let request = self.connection.quotas_request(Target::Key(key.to_string()));
        self.connection.send_idempotent(READ, QuotasClient::GET_QUOTAS, request).await
    }

    /// Returns whether any node is nearly full.
    #[doc(hidden)]
    pub fn has_low_nodes(&self) -> bool {
        self.connection.nodes.space.has_low_nodes()
    }
}

impl Connection {
    fn quotas_request(&self, target: Target) -> wire::GetQuotasRequest {
        wire::GetQuotasRequest { target: Some(target), min_applied_index: self.open_segments.applied_index() }
    }

    /// Fails if a file of `size_bytes` under `key` would exceed a quota. Passes if the masters do not respond, because
    /// the commit checks again.
    pub(crate) async fn check_quotas(&self, key: &Key, size_bytes: u64) -> Result<(), ClientError> {
        let call = Call { what: READ, deadline: Instant::now() + CHECK_DEADLINE, kind: CallKind::Idempotent };
        match self.masters.call(call, QuotasClient::GET_QUOTAS, self.quotas_request(Target::Key(key.to_string()))).await
        {
            Ok(response) => {
                let growth = Usage { bytes: saturated(size_bytes) - saturated(response.key_bytes), keys: 0 };
                let checked = response.quotas.iter().try_for_each(|quota| quota.check(growth));
                checked.map_err(|refusal| ClientError::from_refusal(READ, refusal))
            }
            Err(error) => {
                tracing::debug!(error = %error.into_client_error(READ), "continuing the write without a quota check");
                Ok(())
            }
        }
    }
}
