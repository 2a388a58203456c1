//! The changes that led to a past state, and the gaps in that state.

use cairn_proto::records::Key;
use cairn_proto::wire;
use cairn_proto::wire::history_client::HistoryClient;
use tonic::{Code, Response, Status};

use super::KeyView;
use crate::error::ClientError;
use crate::master::{Call, CallKind};
use crate::shared::Client;

/// The keys that a command reads. A single key needs no right to list.
#[derive(Debug, Clone, Copy)]
#[doc(hidden)]
pub enum Scope<'a> {
    Key(&'a Key),
    Pattern(&'a str),
}

impl KeyView {
    /// Lists one page of the keys whose state in this view is no longer known. Returns `None` if the elected master is
    /// too old to report them.
    #[doc(hidden)]
    pub async fn gaps(
        &self,
        scope: Scope<'_>,
        start_after: &str,
    ) -> Result<Option<wire::ListGapsResponse>, ClientError> {
        let Some(at_index) = self.index else { return Ok(Some(wire::ListGapsResponse::default())) };
        let (key, pattern) = match scope {
            Scope::Key(key) => (key.to_string(), ""),
            Scope::Pattern(pattern) => (String::new(), pattern),
        };
        let (connection, what, start_after) = (&self.client.connection, "read the history", start_after.to_owned());
        let list = Some(wire::ListRequest { start_after, at_index, ..connection.list_request(pattern, None, 0) });
        let call = Call { what, deadline: connection.deadline(), kind: CallKind::Overview };
        let response = connection.masters.call_by(call, |channel| {
            let request = wire::ListGapsRequest { list: list.clone(), key: key.clone() };
            async move { if_implemented(HistoryClient::new(channel).list_gaps(request).await) }
        });
        response.await.map_err(|error| error.into_client_error(what))
    }
}

impl Client {
    /// Lists one page of the commands up to `through_index` that changed keys under `prefix`, newest first.
    #[doc(hidden)]
    pub async fn changes(&self, prefix: &str, through_index: u64) -> Result<wire::ListChangesResponse, ClientError> {
        let (what, min_applied_index) = ("list the changes", self.observed_index());
        let call = Call { what, deadline: self.connection.deadline(), kind: CallKind::Overview };
        let response = self.connection.masters.call_by(call, |channel| {
            let request = wire::ListChangesRequest { prefix: prefix.to_owned(), through_index, min_applied_index };
            async move { if_implemented(HistoryClient::new(channel).list_changes(request).await) }
        });
        let why = "the elected master does not support it; upgrade all masters".to_owned();
        response.await.map_err(|error| error.into_client_error(what))?.ok_or(ClientError::Refused { what, why })
    }
}

/// Maps the error of a master that lacks the method to `None`, so that the call is not retried.
fn if_implemented<T>(response: Result<Response<T>, Status>) -> Result<Response<Option<T>>, Status> {
    match response {
        Err(status) if status.code() == Code::Unimplemented => Ok(Response::new(None)),
        response => response.map(|response| response.map(Some)),
    }
}
