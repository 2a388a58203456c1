//! Points in the history: their states, and the changes that led to them.

use std::time::{Duration, SystemTime};

use cairn_proto::records::{VersionedPoint, bucket_of};
use cairn_proto::wire;
use cairn_proto::wire::history_client::HistoryClient;
use cairn_proto::wire::resolve_point_request::Point as WirePoint;

use crate::client::Client;
use crate::error::ClientError;
use crate::keys::KeyView;
use crate::master_calls::CallKind;

const OPERATION: &str = "read the history";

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
    /// The object versions at a time, also if the history includes that time.
    #[doc(hidden)]
    Versioned(Box<Point>),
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

impl Client {
    /// Lists one page of the commands up to `through_index` that changed keys under `prefix`, newest first.
    #[doc(hidden)]
    pub async fn changes(&self, prefix: &str, through_index: u64) -> Result<wire::ListChangesResponse, ClientError> {
        let (connection, what, min_applied_index) = (&self.connection, "list the changes", self.observed_index());
        let request = wire::ListChangesRequest { prefix: prefix.to_owned(), through_index, min_applied_index };
        connection.send_as(CallKind::Scan, what, HistoryClient::LIST_CHANGES, request).await
    }

    /// Returns a view of the keys as they were at `point`.
    ///
    /// A read fails with [`ClientError::Refused`] if the history no longer has the exact state of a key that it covers.
    /// [`KeyView::accepting_inexact`] overrides that.
    pub async fn view_at(&self, point: &Point) -> Result<KeyView, HistoryError> {
        Ok(KeyView { refuses_gaps: true, ..self.view_under("", point).await? })
    }

    /// Like [`Self::view_at`], for the keys that begin with `start`. In a bucket with versioning, a time that the history
    /// lacks selects the object versions. The caller checks the [`KeyView::gaps`] once for all its reads.
    #[doc(hidden)]
    pub async fn view_under(&self, start: &str, point: &Point) -> Result<KeyView, HistoryError> {
        let wire_point = self.wire_point(point).await?;
        let may_have_versions =
            bucket_of(start).is_some() && matches!(wire_point, WirePoint::AtMs(_) | WirePoint::AgoMs(_));
        let missing = if matches!(point, Point::Versioned(_)) {
            let why = if bucket_of(start).is_some() {
                "versioned:TIME needs a bucket with versioning (see cairn versioning)"
            } else {
                "versioned:TIME needs a bucket with versioning; name a key or a pattern that begins with BUCKET/"
            };
            ClientError::Refused { what: "read the versions", why: why.to_owned() }.into()
        } else {
            let response = self.resolve(&wire_point, "").await?;
            match (response.index, &wire_point, response.oldest_ms) {
                (0, WirePoint::Snapshot(name), _) => HistoryError::NoSnapshot(name.clone()),
                (0, _, None) => HistoryError::Off,
                (0, _, Some(oldest_ms)) => HistoryError::TooEarly { oldest_ms },
                (index, WirePoint::Snapshot(name), _) => {
                    return Ok(KeyView { prefix: self.snapshot_prefix(name).await?, ..self.view_at_index(index) });
                }
                (index, ..) => return Ok(self.view_at_index(index)),
            }
        };
        let index = if may_have_versions { self.resolve(&wire_point, start).await?.index } else { 0 };
        VersionedPoint::of_index(index).map(|_| self.view_at_index(index)).ok_or(missing)
    }

    async fn wire_point(&self, point: &Point) -> Result<WirePoint, ClientError> {
        Ok(match point {
            Point::Time(time) => WirePoint::AtMs(time.duration_since(SystemTime::UNIX_EPOCH).map_or(0, whole_ms)),
            Point::Ago(span) => WirePoint::AgoMs(whole_ms(*span)),
            Point::Snapshot(name) => WirePoint::Snapshot(name.clone()),
            Point::Yesterday if self.has_snapshot("yesterday").await? => WirePoint::Snapshot("yesterday".to_owned()),
            Point::Yesterday => WirePoint::AgoMs(whole_ms(Duration::from_hours(24))),
            Point::SnapshotOr(name, _) if self.has_snapshot(name).await? => WirePoint::Snapshot(name.clone()),
            Point::SnapshotOr(_, other) | Point::Versioned(other) => Box::pin(self.wire_point(other)).await?,
            Point::Index(index) | Point::State(index) => WirePoint::Index((*index).max(1)),
        })
    }

    async fn has_snapshot(&self, name: &str) -> Result<bool, ClientError> {
        Ok(self.snapshots().await?.iter().any(|one| one.name == name))
    }

    async fn resolve(
        &self,
        point: &WirePoint,
        versions_under: &str,
    ) -> Result<wire::ResolvePointResponse, ClientError> {
        let request = wire::ResolvePointRequest {
            point: Some(point.clone()),
            client_ms: SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).ok().map(whole_ms),
            min_applied_index: self.observed_index(),
            versions_under: versions_under.to_owned(),
        };
        self.connection.send_idempotent(OPERATION, HistoryClient::RESOLVE_POINT, request).await
    }
}

fn whole_ms(span: Duration) -> u64 {
    u64::try_from(span.as_millis()).unwrap_or(u64::MAX)
}
