use std::collections::{BTreeMap, HashMap};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use cairn_codec::Layout;
use cairn_proto::ids::{SessionId, TransactionId};
use cairn_proto::records::{Key, Segment};
use cairn_proto::security::{Right, is_granted};
use cairn_proto::wire;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use super::open_transaction::{Aborts, OpenTransaction};
use super::prepared_writes::PreparedWrites;
use super::request_slots::RequestSlots;
use super::reserved_keys::ReservedKeys;
use super::wide_locks::WideLocks;
use crate::error::ClientError;
use crate::responses::checked_layout;

/// The cluster's settings, as of the last response to a session.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ClusterProperties {
    pub(crate) default_layout: Layout,
    /// Whether the cluster forbids overwriting keys.
    pub(crate) is_write_once: bool,
    pub(crate) has_quotas: bool,
}

/// A client's registration with the masters.
#[derive(Debug)]
pub(crate) struct ClientSession {
    pub(crate) id: SessionId,
    pub(crate) heartbeat_interval: Duration,
    cluster: Mutex<ClusterProperties>,
    /// Key prefixes on which the client had all rights when the session was opened.
    own_prefixes: Vec<String>,
    /// The client's grants; `None` if its access is unrestricted.
    rights: Mutex<Option<wire::Rights>>,
    pub(crate) requests: RequestSlots,
    last_transaction: AtomicU64,
    transactions: Mutex<BTreeMap<u64, Arc<OpenTransaction>>>,
    pub(crate) prepared_writes: Mutex<PreparedWrites>,
    /// The pool for further commits of open files. They keep their layout, which may differ from that of new files.
    pub(crate) prepared_updates: Mutex<PreparedWrites>,
    /// The pool for further commits of logs. A database alternates between its log and other files.
    pub(crate) prepared_appends: Mutex<PreparedWrites>,
    pub(crate) aborts: Aborts,
    pub(crate) reserved_keys: ReservedKeys,
    pub(crate) wide_locks: WideLocks,
    expired: CancellationToken,
}

impl ClientSession {
    pub(crate) fn from_wire(
        response: &wire::OpenSessionResponse,
        expired: CancellationToken,
    ) -> Result<Self, ClientError> {
        if response.session == 0 || response.heartbeat_interval_ms == 0 {
            return Err(ClientError::invalid_response("the session has no id or no heartbeat interval"));
        }
        let id = SessionId(response.session);
        Ok(Self {
            id,
            heartbeat_interval: Duration::from_millis(response.heartbeat_interval_ms),
            cluster: Mutex::new(ClusterProperties {
                default_layout: checked_layout(response.default_layout.as_ref())?,
                is_write_once: response.write_once,
                has_quotas: response.has_quotas,
            }),
            own_prefixes: response.own_prefixes.clone(),
            rights: Mutex::new(response.rights.clone()),
            requests: RequestSlots::new(id),
            last_transaction: AtomicU64::new(0),
            transactions: Mutex::default(),
            prepared_writes: Mutex::default(),
            prepared_updates: Mutex::default(),
            prepared_appends: Mutex::default(),
            aborts: Aborts::default(),
            reserved_keys: ReservedKeys::default(),
            wide_locks: WideLocks::default(),
            expired,
        })
    }

    pub(crate) fn cluster(&self) -> ClusterProperties {
        *self.cluster.lock()
    }

    pub(crate) fn owns(&self, key: &Key) -> bool {
        self.own_prefixes.iter().any(|prefix| key.as_str().starts_with(prefix))
    }

    /// Returns false if the masters reported that the client lacks `right` on `key`.
    pub(crate) fn may(&self, right: Right, key: &Key) -> bool {
        self.rights.lock().as_ref().is_none_or(|rights| is_granted(&rights.grants, right, key.as_str()))
    }

    /// Returns the grants that the masters reported, or `None` if the client is unrestricted.
    pub(crate) fn rights(&self) -> Option<wire::Rights> {
        self.rights.lock().clone()
    }

    /// Updates the cluster's settings from a heartbeat response.
    pub(crate) fn follow(&self, response: &wire::HeartbeatResponse) -> Result<(), ClientError> {
        let mut cluster = self.cluster.lock();
        cluster.default_layout = checked_layout(response.default_layout.as_ref())?;
        cluster.is_write_once = response.write_once();
        cluster.has_quotas = response.has_quotas;
        self.rights.lock().clone_from(&response.rights);
        Ok(())
    }

    /// Allocates `count` transaction ids, which are never reused.
    pub(crate) fn next_transactions(&self, count: u64) -> Range<TransactionId> {
        let first = self.last_transaction.fetch_add(count, Ordering::Relaxed) + 1;
        let id = |sequence| TransactionId { session: self.id, sequence };
        id(first)..id(first + count)
    }

    /// Marks the session as expired. None of its transactions can commit afterwards.
    pub(crate) fn mark_expired(&self) {
        self.expired.cancel();
    }

    pub(crate) fn check_alive(&self) -> Result<(), ClientError> {
        if self.expired.is_cancelled() { Err(ClientError::SessionLost { session: self.id }) } else { Ok(()) }
    }

    pub(crate) fn is_expired(&self) -> bool {
        self.expired.is_cancelled()
    }

    pub(crate) fn add(&self, transaction: Arc<OpenTransaction>) {
        self.transactions.lock().insert(transaction.id.sequence, transaction);
    }

    pub(crate) fn has_transaction(&self, transaction: TransactionId) -> bool {
        self.transactions.lock().contains_key(&transaction.sequence)
    }

    pub(crate) fn remove(&self, transaction: TransactionId) -> Option<Arc<OpenTransaction>> {
        self.transactions.lock().remove(&transaction.sequence)
    }

    /// Returns whether `transaction` stays open after a commit conflict, so that its writer can read the rows back.
    pub(crate) fn survives_conflict(&self, transaction: TransactionId) -> bool {
        let transactions = self.transactions.lock();
        transactions.get(&transaction.sequence).is_some_and(|open| open.survives_conflict.load(Ordering::Relaxed))
    }

    /// Returns the segments that are committed together with that of `transaction`.
    pub(crate) fn also_sealed(&self, transaction: TransactionId) -> Vec<Segment> {
        let transactions = self.transactions.lock();
        transactions.get(&transaction.sequence).map_or_default(|open| open.also_sealed.lock().clone())
    }

    /// Returns the state of every open transaction for the heartbeat.
    pub(crate) fn transactions(&self) -> Vec<wire::OpenTransactionState> {
        self.transactions.lock().values().map(|transaction| transaction.to_wire()).collect()
    }

    /// Passes the degraded segments of a heartbeat's response to their writers, and wakes the other writers too.
    pub(crate) fn notify_writers(&self, degraded: Vec<wire::DegradedSegment>) {
        let mut degraded: HashMap<u64, _> = degraded.into_iter().map(|segment| (segment.sequence, segment)).collect();
        let transactions: Vec<_> = self.transactions.lock().values().cloned().collect();
        for transaction in transactions {
            transaction.degraded.send_replace(degraded.remove(&transaction.id.sequence).unwrap_or_default());
            let restorer = transaction.restorer.lock().upgrade();
            if let Some(restorer) = restorer {
                restorer.start();
            }
        }
    }
}
