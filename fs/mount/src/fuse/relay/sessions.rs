//! The sessions of a command, and the states that they hold. A command uses no session but its own.

use cairn_proto::records::{escape_pattern, literal_start};
use cairn_proto::wire::history_client::HistoryClient;
use cairn_proto::wire::metadata_client::MetadataClient;
use cairn_proto::{Refusal, wire};

use super::connection::{Connection, denied, needs_access_key};

/// Maximum number of sessions that one connection opens. A client opens another only after one has expired.
const SESSIONS_LIMIT: usize = 8;

impl Connection {
    pub(super) async fn open_session(
        &self,
        request: wire::OpenSessionRequest,
    ) -> Result<wire::OpenSessionResponse, Refusal> {
        let request = wire::OpenSessionRequest { host: cairn_proto::host_name(), keeps_open_files: false, ..request };
        let too_many = || denied("the command has opened too many sessions; repeat it");
        if self.sessions.lock().len() >= SESSIONS_LIMIT {
            return Err(too_many());
        }
        let response = self.client.forward(MetadataClient::OPEN_SESSION, request).await?;
        self.sessions.lock().push(response.session);
        let rights = Some(self.rights_within(response.rights.as_ref()));
        Ok(wire::OpenSessionResponse { rights, own_prefixes: Vec::new(), limits: None, ..response })
    }

    pub(super) async fn heartbeat(&self, request: wire::HeartbeatRequest) -> Result<wire::HeartbeatResponse, Refusal> {
        let wire::HeartbeatRequest { session, as_of_index, .. } = request;
        self.check_session(session)?;
        let request = wire::HeartbeatRequest { session, as_of_index, ..Default::default() };
        let response = self.client.forward(MetadataClient::HEARTBEAT, request).await?;
        let rights = Some(self.rights_within(response.rights.as_ref()));
        Ok(wire::HeartbeatResponse { rights, masters: Vec::new(), limits: None, wants_reservations: false, ..response })
    }

    pub(super) async fn close_session(
        &self,
        wire::CloseSessionRequest { session, .. }: wire::CloseSessionRequest,
    ) -> Result<wire::CloseSessionResponse, Refusal> {
        self.check_session(session)?;
        let request = wire::CloseSessionRequest { session, lost_writes: None };
        let response = self.client.forward(MetadataClient::CLOSE_SESSION, request).await?;
        self.sessions.lock().retain(|open| *open != session);
        Ok(response)
    }

    /// Closes the sessions that a killed command has left.
    pub(super) async fn close_sessions(&self) {
        let sessions = self.sessions.lock().clone();
        for session in sessions {
            if let Err(error) = self.close_session(wire::CloseSessionRequest { session, lost_writes: None }).await {
                tracing::debug!(%error, session, "cannot close the session of a command; it will time out");
            }
        }
    }

    /// Creates the temporary snapshot of a session, which changes no file.
    pub(super) async fn hold_state(
        &self,
        request: wire::CreateSnapshotRequest,
    ) -> Result<wire::CreateSnapshotResponse, Refusal> {
        self.check_request(request.request)?;
        if !request.name.is_empty() {
            return Err(needs_access_key());
        }
        self.check_pattern(&request.prefix)?;
        self.client.forward_change(HistoryClient::CREATE_SNAPSHOT, request).await
    }

    pub(super) async fn release_state(
        &self,
        request: wire::DeleteSnapshotRequest,
    ) -> Result<wire::DeleteSnapshotResponse, Refusal> {
        self.check_request(request.request)?;
        if !request.name.is_empty() {
            return Err(needs_access_key());
        }
        self.client.forward_change(HistoryClient::DELETE_SNAPSHOT, request).await
    }

    /// Fails unless a mutation is in a session of this connection.
    pub(super) fn check_request(&self, id: Option<wire::RequestId>) -> Result<(), Refusal> {
        self.check_session(id.unwrap_or_default().client)
    }

    /// Fails if `pattern` makes the masters examine keys outside the scope. The filters do not depend on this check.
    pub(super) fn check_pattern(&self, pattern: &str) -> Result<(), Refusal> {
        if pattern.starts_with(literal_start(&escape_pattern(&self.scope))) { Ok(()) } else { Err(self.outside()) }
    }

    pub(super) fn outside(&self) -> Refusal {
        denied(format!("through this path, the mount reaches only the keys that begin with {:?}", self.scope))
    }

    fn check_session(&self, session: u64) -> Result<(), Refusal> {
        let is_own = self.sessions.lock().contains(&session);
        if is_own { Ok(()) } else { Err(Refusal::SessionExpired { session: session.to_string() }) }
    }

    fn rights_within(&self, of_mount: Option<&wire::Rights>) -> wire::Rights {
        let all = [wire::Grant { read: true, write: true, delete: true, list: true, ..Default::default() }];
        let grants = of_mount.map_or(all.as_slice(), |rights| &rights.grants);
        wire::Rights { grants: grants.iter().filter_map(|grant| within(grant, &self.scope)).collect() }
    }
}

/// Returns the part of the mount's `grant` that a command with `scope` can use. The command then behaves as it does with
/// an access key for one directory.
fn within(grant: &wire::Grant, scope: &str) -> Option<wire::Grant> {
    let prefix = match grant.prefix.as_str() {
        wider if scope.starts_with(wider) => scope,
        narrower if narrower.starts_with(scope) => narrower,
        _ => return None,
    };
    Some(wire::Grant { prefix: prefix.to_owned(), publish: false, manage_versions: false, ..grant.clone() })
}

#[test]
fn grants_end_at_the_scope() {
    let prefix_of = |prefix: &str| {
        let grant = wire::Grant { prefix: prefix.to_owned(), read: true, publish: true, ..Default::default() };
        within(&grant, "home/ann/").inspect(|part| assert!(part.read && !part.publish)).map(|part| part.prefix)
    };
    let expected = [Some("home/ann/"), Some("home/ann/"), Some("home/ann/mail/"), None];
    assert_eq!(["", "home/", "home/ann/mail/", "home/bob/"].map(prefix_of), expected.map(|it| it.map(str::to_owned)));
}
