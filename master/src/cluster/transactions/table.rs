use std::collections::{BTreeMap, HashMap};
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cairn_proto::Refusal;
use cairn_proto::ids::{BootId, NodeId, SegmentId, SessionId, TransactionId};
use cairn_proto::records::{ChunkPlace, Key};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::SegmentNodes;
use super::transaction::{OpenSegment, OpenTransaction};
use crate::cluster::nodes::{Member, Nodes};

/// Maximum number of open transactions per session.
const TRANSACTIONS_PER_SESSION_LIMIT: usize = 16_384;

#[derive(Debug, Default)]
struct Tables {
    open: BTreeMap<TransactionId, OpenTransaction>,
    /// The keys locked by exclusive transactions.
    locked_keys: HashMap<Key, TransactionId>,
    /// The total space that open transactions reserve on each node.
    reserved: HashMap<NodeId, u64>,
}

/// The open transactions of one election.
#[derive(Debug, Default)]
pub(crate) struct TransactionTable(Mutex<Tables>);

/// The result of [`TransactionTable::begin`].
#[derive(Debug)]
pub(crate) enum BeginOutcome<'a> {
    /// The transaction is already open.
    Existing(Box<OpenTransaction>),
    /// The transaction is new. If it is exclusive, the guard holds the lock on its key.
    New(KeyLockGuard<'a>),
}

/// A guard that locks the key of an exclusive transaction while it is being opened. Dropping the guard releases the
/// lock, unless opening succeeded.
#[derive(Debug)]
pub(crate) struct KeyLockGuard<'a> {
    table: &'a TransactionTable,
    id: TransactionId,
    key: Option<Key>,
}

impl KeyLockGuard<'_> {
    /// Adds the opened transaction to the table, which takes over the key lock.
    pub(crate) fn finish(mut self, transaction: OpenTransaction) {
        self.key = None;
        self.table.insert(self.id, transaction);
    }
}

impl Drop for KeyLockGuard<'_> {
    fn drop(&mut self) {
        if let Some(key) = self.key.take() {
            self.table.0.lock().unlock_key(&key, self.id);
        }
    }
}

impl Tables {
    fn unlock_key(&mut self, key: &Key, id: TransactionId) {
        if self.locked_keys.get(key) == Some(&id) {
            self.locked_keys.remove(key);
        }
    }

    fn add_reservation(&mut self, transaction: &OpenTransaction) {
        for place in &transaction.places {
            *self.reserved.entry(place.node).or_default() += transaction.reserved_bytes();
        }
    }

    fn subtract_reservation(&mut self, transaction: &OpenTransaction) {
        for place in &transaction.places {
            if let Some(reserved) = self.reserved.get_mut(&place.node) {
                *reserved = reserved.saturating_sub(transaction.reserved_bytes());
                if *reserved == 0 {
                    self.reserved.remove(&place.node);
                }
            }
        }
    }

    fn insert(&mut self, id: TransactionId, transaction: OpenTransaction) {
        self.remove(id);
        if transaction.exclusive {
            self.locked_keys.entry(transaction.key.clone()).or_insert(id);
        }
        self.add_reservation(&transaction);
        self.open.insert(id, transaction);
    }

    fn remove(&mut self, id: TransactionId) -> Option<OpenTransaction> {
        let transaction = self.open.remove(&id)?;
        self.unlock_key(&transaction.key, id);
        self.subtract_reservation(&transaction);
        Some(transaction)
    }
}

fn session_range(session: SessionId) -> RangeInclusive<TransactionId> {
    TransactionId { session, sequence: 0 }..=TransactionId { session, sequence: u64::MAX }
}

impl TransactionTable {
    /// Starts opening a transaction. Returns the existing transaction for a retry. Otherwise locks `key` if `exclusive`
    /// is set, and fails with `KeyExists` if another transaction holds the lock.
    pub(crate) fn begin(&self, id: TransactionId, key: &Key, exclusive: bool) -> Result<BeginOutcome<'_>, Refusal> {
        let mut tables = self.0.lock();
        if let Some(open) = tables.open.get(&id) {
            return Ok(BeginOutcome::Existing(Box::new(open.clone())));
        }
        if tables.open.range(session_range(id.session)).count() >= TRANSACTIONS_PER_SESSION_LIMIT {
            let why = format!(
                "session {} has reached the limit of {TRANSACTIONS_PER_SESSION_LIMIT} files open for writing",
                id.session
            );
            return Err(Refusal::NotReady { why });
        }
        let mut claimed = None;
        if exclusive {
            if tables.locked_keys.get(key).is_some_and(|holder| *holder != id) {
                return Err(Refusal::KeyExists { key: key.to_string() });
            }
            tables.locked_keys.insert(key.clone(), id);
            claimed = Some(key.clone());
        }
        Ok(BeginOutcome::New(KeyLockGuard { table: self, id, key: claimed }))
    }

    /// Inserts or replaces an open transaction.
    pub(crate) fn insert(&self, id: TransactionId, transaction: OpenTransaction) {
        self.0.lock().insert(id, transaction);
    }

    /// Returns a copy of an open transaction.
    pub(crate) fn get(&self, id: TransactionId) -> Option<OpenTransaction> {
        self.0.lock().open.get(&id).cloned()
    }

    /// Returns the exclusive transaction that holds the lock on `key`.
    pub(crate) fn holder(&self, key: &Key) -> Option<TransactionId> {
        self.0.lock().locked_keys.get(key).copied()
    }

    /// Removes a transaction, and releases its space reservation and key lock.
    pub(crate) fn remove(&self, id: TransactionId) -> Option<OpenTransaction> {
        self.0.lock().remove(id)
    }

    /// Removes all transactions of a session.
    pub(crate) fn remove_session(&self, session: SessionId) {
        let mut tables = self.0.lock();
        let ids: Vec<TransactionId> = tables.open.range(session_range(session)).map(|(id, _)| *id).collect();
        for id in ids {
            tables.remove(id);
        }
    }

    /// Records that a heartbeat reported the transaction, and updates its reservation. Returns false if the transaction
    /// is not in the table.
    pub(crate) fn mark_reported(&self, id: TransactionId, segment: SegmentId, sent_bytes: u64, now: Instant) -> bool {
        let mut tables = self.0.lock();
        let Some(mut transaction) = tables.open.get(&id).filter(|open| open.segment == segment).cloned() else {
            return false;
        };
        tables.subtract_reservation(&transaction);
        transaction.sent_bytes = sent_bytes;
        transaction.last_reported = now;
        tables.add_reservation(&transaction);
        tables.open.insert(id, transaction);
        true
    }

    /// Replaces the reported nodes of a transaction, if the transaction is in the table.
    pub(crate) fn set_nodes(&self, id: TransactionId, nodes: Option<Arc<SegmentNodes>>) {
        if let Some(open) = self.0.lock().open.get_mut(&id) {
            open.nodes = nodes;
        }
    }

    /// Lists the restorable segments of one session, or of all.
    pub(crate) fn open_segments(&self, session: Option<SessionId>) -> Vec<OpenSegment> {
        let tables = self.0.lock();
        let open = session.map_or_else(|| tables.open.range(..), |session| tables.open.range(session_range(session)));
        let segment = |(id, open): (&TransactionId, &OpenTransaction)| {
            let (code_chunks, reserved_bytes) = (open.code_chunks, open.reserved_bytes());
            Some(OpenSegment { id: *id, nodes: open.nodes.clone()?, code_chunks, reserved_bytes })
        };
        open.filter_map(segment).collect()
    }

    /// Adds a chunk location to a transaction and reserves space there. Returns false if the transaction is not in the
    /// table.
    pub(crate) fn add_place(&self, id: TransactionId, segment: SegmentId, place: ChunkPlace) -> bool {
        let mut tables = self.0.lock();
        let Some(mut transaction) = tables.open.get(&id).filter(|open| open.segment == segment).cloned() else {
            return false;
        };
        tables.subtract_reservation(&transaction);
        transaction.first_chunks.retain(|(node, _)| *node != place.node);
        if !transaction.places.contains(&place) {
            transaction.places.push(place);
        }
        tables.add_reservation(&transaction);
        tables.open.insert(id, transaction);
        true
    }

    /// Removes the session's transactions that have not been reported for `after`, releasing their reservations and key
    /// locks. Such a transaction can still be reported again or commit, because a commit depends only on records.
    pub(crate) fn remove_unreported(&self, session: SessionId, now: Instant, after: Duration) {
        let mut tables = self.0.lock();
        let stale: Vec<TransactionId> = tables
            .open
            .range(session_range(session))
            .filter(|(_, open)| now.saturating_duration_since(open.last_reported) >= after)
            .map(|(id, _)| *id)
            .collect();
        for id in stale {
            tracing::debug!(transaction = %id, "releasing a transaction that its session no longer reports");
            tables.remove(id);
        }
    }

    /// Returns the space reserved on a node.
    pub(crate) fn reserved_bytes(&self, node: NodeId) -> u64 {
        self.0.lock().reserved.get(&node).copied().unwrap_or(0)
    }

    /// Counts the open transactions that write to a node.
    pub(crate) fn count_on_node(&self, node: NodeId) -> usize {
        let tables = self.0.lock();
        tables.open.values().filter(|open| open.places.iter().any(|place| place.node == node)).count()
    }

    /// Returns the number of open transactions.
    pub(crate) fn len(&self) -> usize {
        self.0.lock().open.len()
    }

    /// Returns whether there are no open transactions.
    #[cfg(test)]
    pub(crate) fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

/// The nodes on which a client's requests recently failed, each with the boot that failed if the client knows it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct AvoidedNodes(Vec<(NodeId, Option<BootId>)>);

impl AvoidedNodes {
    /// Parses the fields `avoid_nodes` and `avoid_boots` of a request.
    pub(super) fn from_wire(nodes: &[Bytes], boots: &[Bytes]) -> Result<Self, Refusal> {
        let parse = |(index, node): (usize, &Bytes)| {
            let boot = boots.get(index).map_or(Ok(None), |boot| BootId::from_wire_opt(boot))?;
            Ok((NodeId::from_wire(node)?, boot))
        };
        nodes.iter().enumerate().map(parse).collect::<Result<_, Refusal>>().map(Self)
    }

    /// Returns whether `node` is listed and has not restarted since it failed. Avoiding a host that is back would
    /// spread new segments poorly.
    pub(super) fn contains(&self, node: NodeId, nodes: &Nodes) -> bool {
        let is_current = |boot: BootId| nodes.table().look(node, Member::boot) == Some(boot);
        self.0.iter().any(|(listed, boot)| *listed == node && boot.is_none_or(is_current))
    }
}

#[cfg(test)]
mod tests {
    use super::{BeginOutcome, OpenTransaction, TransactionTable};
    use cairn_proto::Refusal;
    use cairn_proto::ids::{IncarnationId, NodeId, SegmentId, SessionId, TransactionId};
    use cairn_proto::records::{ChunkPlace, Key};
    use std::time::Duration;
    use tokio::time::Instant;

    fn id(session: u64, sequence: u64) -> TransactionId {
        TransactionId { session: SessionId(session), sequence }
    }

    fn transaction(key: &str, nodes: &[NodeId], exclusive: bool) -> OpenTransaction {
        OpenTransaction {
            segment: SegmentId::generate(),
            key: Key::try_from(key).unwrap(),
            exclusive,
            first_chunks: Vec::new(),
            places: nodes
                .iter()
                .map(|&node| ChunkPlace { node, incarnation: IncarnationId::from_bytes([1; 16]) })
                .collect(),
            nodes: None,
            code_chunks: 0,
            sent_bytes: 0,
            cell_size_bytes: 100,
            response: None,
            rules_index: 0,
            last_reported: Instant::now(),
        }
    }

    #[test]
    fn key_stays_locked_until_the_transaction_ends() {
        let table = TransactionTable::default();
        let key = Key::try_from("a").unwrap();
        let BeginOutcome::New(claim) = table.begin(id(1, 1), &key, true).unwrap() else {
            panic!("expected a new transaction")
        };
        assert_eq!(table.begin(id(2, 1), &key, true).unwrap_err(), Refusal::KeyExists { key: "a".to_owned() });
        assert!(matches!(table.begin(id(2, 2), &key, false).unwrap(), BeginOutcome::New(_)));
        claim.finish(transaction("a", &[], true));
        assert!(table.begin(id(2, 1), &key, true).is_err());
        table.remove(id(1, 1));
        assert!(table.begin(id(2, 1), &key, true).is_ok());
    }

    #[test]
    fn dropping_the_guard_unlocks_the_key() {
        let table = TransactionTable::default();
        let key = Key::try_from("a").unwrap();
        drop(table.begin(id(1, 1), &key, true).unwrap());
        assert!(table.begin(id(2, 1), &key, true).is_ok());
    }

    #[test]
    fn reservations_track_sent_bytes_and_are_released() {
        let table = TransactionTable::default();
        let nodes = [NodeId::generate(), NodeId::generate()];
        let first = transaction("a", &nodes, false);
        let segment = first.segment;
        table.insert(id(1, 1), first);
        table.insert(id(1, 2), transaction("b", &nodes[..1], false));
        assert_eq!((table.reserved_bytes(nodes[0]), table.reserved_bytes(nodes[1])), (200, 100));
        assert!(table.mark_reported(id(1, 1), segment, 1000, Instant::now()));
        assert_eq!((table.reserved_bytes(nodes[0]), table.reserved_bytes(nodes[1])), (1100, 1000));
        table.remove_session(SessionId(1));
        assert_eq!((table.reserved_bytes(nodes[0]), table.reserved_bytes(nodes[1])), (0, 0));
        assert!(table.is_empty());
    }

    #[test]
    fn unreported_transaction_releases_its_reservation() {
        let table = TransactionTable::default();
        let node = NodeId::generate();
        let (named, silent) = (transaction("a", &[node], false), transaction("b", &[node], false));
        let (segment, start, grace) = (named.segment, silent.last_reported, Duration::from_secs(30));
        table.insert(id(1, 1), named);
        table.insert(id(1, 2), silent);
        let later = start + grace;
        table.mark_reported(id(1, 1), segment, 0, later);
        table.remove_unreported(SessionId(1), later, grace);
        assert!(table.get(id(1, 1)).is_some() && table.get(id(1, 2)).is_none());
        assert_eq!(table.reserved_bytes(node), 100);
    }
}
