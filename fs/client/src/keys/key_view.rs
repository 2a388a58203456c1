use std::time::{Duration, SystemTime};

use cairn_proto::records::{Key, StampedEntry, UserAttributes};
use cairn_proto::wire;
use cairn_proto::wire::history_client::HistoryClient;
use cairn_proto::wire::resolve_point_request::Point as WirePoint;

use crate::error::ClientError;
use crate::keys::{StampedPage, checked_entry};
use crate::reading::FoundBlob;
use crate::shared::Client;

/// A point in the history of a cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Point {
    /// A time, which is compared with the elected master's clock to the millisecond.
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

/// Read access to the keys, either as they are now or as they were at one point.
///
/// A past state stays readable until the history drops it. Reads then fail with [`ClientError::Refused`].
#[derive(Debug, Clone)]
pub struct KeyView {
    pub(super) client: Client,
    /// The log index of the state, or `None` for the present.
    pub(super) index: Option<u64>,
}

impl Client {
    /// Returns a view that follows the current keys.
    pub fn view(&self) -> KeyView {
        KeyView { client: self.clone(), index: None }
    }

    /// Returns a view of the keys as they were at `point`.
    pub async fn view_at(&self, point: &Point) -> Result<KeyView, HistoryError> {
        const OPERATION: &str = "read the history";
        self.connection.require_history(OPERATION).await?;
        let whole_ms = |span: Duration| u64::try_from(span.as_millis()).unwrap_or(u64::MAX);
        let wire_point = match point {
            Point::Time(time) => WirePoint::AtMs(time.duration_since(SystemTime::UNIX_EPOCH).map_or(0, whole_ms)),
            Point::Ago(span) => WirePoint::AgoMs(whole_ms(*span)),
            Point::Snapshot(name) => WirePoint::Snapshot(name.clone()),
            Point::Yesterday => match self.snapshots().await?.into_iter().find(|one| one.name == "yesterday") {
                Some(snapshot) => WirePoint::Snapshot(snapshot.name),
                None => WirePoint::AgoMs(whole_ms(Duration::from_hours(24))),
            },
            Point::Index(index) | Point::State(index) => WirePoint::Index((*index).max(1)),
        };
        let request = wire::ResolvePointRequest { point: Some(wire_point), min_applied_index: self.observed_index() };
        let response = self.connection.send_idempotent(OPERATION, HistoryClient::RESOLVE_POINT, request).await?;
        match (response.index, point, response.oldest_ms) {
            (0, Point::Snapshot(name), _) => Err(HistoryError::NoSnapshot(name.clone())),
            (0, _, None) => Err(HistoryError::Off),
            (0, _, Some(oldest_ms)) => Err(HistoryError::TooEarly { oldest_ms }),
            (index, ..) => Ok(KeyView { client: self.clone(), index: Some(index) }),
        }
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

    /// Like [`Client::stamped_entry`].
    pub async fn entry(&self, key: &Key) -> Result<Option<StampedEntry>, ClientError> {
        let Some(index) = self.index else { return self.client.stamped_entry(key).await };
        let response = self.client.connection.look_up_entry(key, index).await?;
        response.map(|response| Ok(checked_entry(key.as_str(), response.entry)?.1)).transpose()
    }

    /// Like [`Client::user_attributes`].
    pub async fn user_attributes(&self, key: &Key) -> Result<Option<(StampedEntry, UserAttributes)>, ClientError> {
        self.client.connection.user_attributes(key, self.index.unwrap_or(0)).await
    }

    /// Like [`Client::look_up`].
    pub async fn look_up(&self, key: &Key) -> Result<Option<FoundBlob>, ClientError> {
        match self.index {
            Some(index) => self.client.connection.look_up_at(key, index).await,
            None => self.client.look_up(key).await,
        }
    }

    /// Like [`Client::list_stamped`].
    pub async fn list(&self, pattern: &str, start_after: Option<&Key>, limit: u32) -> Result<StampedPage, ClientError> {
        let Some(at_index) = self.index else { return self.client.list_stamped(pattern, start_after, limit).await };
        let connection = &self.client.connection;
        let request = wire::ListRequest { at_index, ..connection.list_request(pattern, start_after, limit) };
        Ok(connection.list_page(request).await?.0)
    }
}
