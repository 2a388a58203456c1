//! Points in the history: their states, the gaps in those states, and the changes that led to them.

use std::time::{Duration, SystemTime};

use cairn_proto::records::Key;
use cairn_proto::wire;
use cairn_proto::wire::history_client::HistoryClient;
use cairn_proto::wire::resolve_point_request::Point as WirePoint;

use crate::capabilities::{Feature, MASTER_TOO_OLD};
use crate::client::Client;
use crate::error::ClientError;
use crate::keys::KeyView;
use crate::master_calls::CallKind;

/// A point in the history of a cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Point {
    /// A time, which is compared with the cluster's date to the millisecond. It is refused if a wrong clock makes it
    /// ambiguous.
    Time(SystemTime),
    /// A time span before now.
    Ago(Duration),
    /// A named snapshot.
    Snapshot(String),
    /// A log index, such as [`super::KeyVersion::since_index`].
    Index(u64),
    /// A log index that names a state of all keys, and need not be the start of any version.
    State(u64),
    /// The snapshot named `yesterday` if there is one, and otherwise 24 hours before now.
    Yesterday,
    /// The snapshot with this name if there is one, and otherwise the other point.
    #[doc(hidden)]
    SnapshotOr(String, Box<Point>),
}

/// Error of [`Client::view_at`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum HistoryError {
    /// The request failed.
    #[error(transparent)]
    Client(#[from] ClientError),
    /// No snapshot has this name.
    #[error("snapshot {0:?} not found")]
    NoSnapshot(String),
    /// The cluster setting `history` is off.
    #[error("the cluster keeps no history")]
    Off,
    /// The time is before the history begins.
    #[error("the history does not reach back that far")]
    TooEarly {
        /// The earliest time that can be read, in milliseconds since 1970.
        oldest_ms: u64,
    },
}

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
        let call = connection.call(CallKind::Overview, what);
        connection
            .masters
            .call_if_implemented(call, HistoryClient::LIST_GAPS, wire::ListGapsRequest { list, key })
            .await
    }
}

impl Client {
    /// Lists one page of the commands up to `through_index` that changed keys under `prefix`, newest first.
    #[doc(hidden)]
    pub async fn changes(&self, prefix: &str, through_index: u64) -> Result<wire::ListChangesResponse, ClientError> {
        let (connection, what, min_applied_index) = (&self.connection, "list the changes", self.observed_index());
        let request = wire::ListChangesRequest { prefix: prefix.to_owned(), through_index, min_applied_index };
        let call = connection.call(CallKind::Overview, what);
        let response = connection.masters.call_if_implemented(call, HistoryClient::LIST_CHANGES, request).await?;
        response.ok_or_else(|| ClientError::Refused { what, why: MASTER_TOO_OLD.to_owned() })
    }

    /// Returns a view of the keys as they were at `point`.
    pub async fn view_at(&self, point: &Point) -> Result<KeyView, HistoryError> {
        const OPERATION: &str = "read the history";
        self.connection.require(Feature::History, OPERATION).await?;
        let whole_ms = |span: Duration| u64::try_from(span.as_millis()).unwrap_or(u64::MAX);
        let wire_point = match point {
            Point::Time(time) => WirePoint::AtMs(time.duration_since(SystemTime::UNIX_EPOCH).map_or(0, whole_ms)),
            Point::Ago(span) => WirePoint::AgoMs(whole_ms(*span)),
            Point::Snapshot(name) => WirePoint::Snapshot(name.clone()),
            Point::Yesterday => match self.snapshots().await?.into_iter().find(|one| one.name == "yesterday") {
                Some(snapshot) => WirePoint::Snapshot(snapshot.name),
                None => WirePoint::AgoMs(whole_ms(Duration::from_hours(24))),
            },
            Point::SnapshotOr(name, _) if self.snapshots().await?.iter().any(|one| one.name == *name) => {
                WirePoint::Snapshot(name.clone())
            }
            Point::SnapshotOr(_, other) => return Box::pin(self.view_at(other)).await,
            Point::Index(index) | Point::State(index) => WirePoint::Index((*index).max(1)),
        };
        let prefix = if let WirePoint::Snapshot(name) = &wire_point { self.snapshot_prefix(name).await? } else { None };
        let client_ms = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).ok().map(whole_ms);
        let request =
            wire::ResolvePointRequest { point: Some(wire_point), client_ms, min_applied_index: self.observed_index() };
        let response = self.connection.send_idempotent(OPERATION, HistoryClient::RESOLVE_POINT, request).await?;
        match (response.index, point, response.oldest_ms) {
            (0, Point::Snapshot(name) | Point::SnapshotOr(name, _), _) => Err(HistoryError::NoSnapshot(name.clone())),
            (0, _, None) => Err(HistoryError::Off),
            (0, _, Some(oldest_ms)) => Err(HistoryError::TooEarly { oldest_ms }),
            (index, ..) => Ok(KeyView { client: self.clone(), index: Some(index), prefix }),
        }
    }
}
