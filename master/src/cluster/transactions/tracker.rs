use std::sync::Arc;
use std::time::Duration;

use cairn_proto::ids::{NodeId, SegmentId, SessionId, TransactionId};
use cairn_proto::records::Key;
use cairn_proto::{Refusal, wire};

use super::abort::NODES_LIMIT;
use super::{OpenTransaction, SegmentNodes, TransactionTable};
use crate::clock::Clock;
use crate::cluster::context::Context;
use crate::state::State;
use crate::state::failure::Failure;
use crate::state::keys;

/// Time after which a transaction that heartbeats do not report loses its space reservation and key lock. Longer than
/// the response to its open request can be in flight.
const UNREPORTED_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum number of transactions in one heartbeat.
const MAX_REPORTED_TRANSACTIONS: usize = 16_384;

/// A client's report of one open transaction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct TransactionReport {
    pub(super) id: TransactionId,
    pub(super) segment: SegmentId,
    pub(super) nodes: Vec<NodeId>,
    pub(super) roles: Option<Arc<SegmentNodes>>,
    code_chunks: Option<usize>,
    pub(super) sent_bytes: u64,
    key: Key,
    exclusive: bool,
}

impl TransactionReport {
    /// Validates the transactions in a heartbeat of `session`.
    pub(crate) fn parse_all(session: SessionId, named: Vec<wire::OpenTransactionState>) -> Result<Vec<Self>, Refusal> {
        if named.len() > MAX_REPORTED_TRANSACTIONS {
            return Err(Refusal::invalid("the heartbeat reports too many open transactions"));
        }
        let named = named.into_iter().map(Self::try_from).collect::<Result<Vec<_>, _>>()?;
        match named.iter().find(|named| named.id.session != session) {
            Some(other) => Err(Refusal::invalid(format!("transaction {} belongs to another session", other.id))),
            None => Ok(named),
        }
    }
}

impl TryFrom<wire::OpenTransactionState> for TransactionReport {
    type Error = Refusal;

    fn try_from(named: wire::OpenTransactionState) -> Result<Self, Refusal> {
        let missing = || Refusal::invalid("the transaction id is missing");
        if named.nodes.len() > NODES_LIMIT {
            return Err(Refusal::invalid(format!("a transaction lists more than {NODES_LIMIT} nodes")));
        }
        let nodes = named.nodes.iter().filter(|id| !id.is_empty()).map(|id| NodeId::from_wire(id));
        Ok(Self {
            id: named.transaction.ok_or_else(missing)?.into(),
            segment: SegmentId::from_wire(&named.segment)?,
            nodes: nodes.collect::<Result<_, _>>()?,
            roles: SegmentNodes::from_report(&named)?.map(Arc::new),
            code_chunks: named.code_chunks.map(|count| count as usize),
            sent_bytes: named.sent_bytes_per_node,
            key: named.key.try_into()?,
            exclusive: named.exclusive,
        })
    }
}

/// Updates the transaction table from client reports. This also rebuilds the table after an election.
pub(crate) struct TransactionTracker {
    context: Context,
    table: Arc<TransactionTable>,
}

impl TransactionTracker {
    /// Creates the tracker for one election.
    pub(crate) fn new(context: Context, table: Arc<TransactionTable>) -> Self {
        Self { context, table }
    }

    /// Applies a heartbeat's reports, and drops the session's transactions that have gone unreported for too long.
    pub(crate) fn apply_heartbeat(&self, session: SessionId, named: &[TransactionReport]) -> Result<(), Failure> {
        let now = self.context.clock.now();
        for named in named {
            self.apply_report(named)?;
        }
        self.table.remove_unreported(session, now, UNREPORTED_TIMEOUT);
        Ok(())
    }

    /// Applies the report of one transaction. Restores the transaction if it is missing from the table but still open.
    pub(crate) fn apply_report(&self, named: &TransactionReport) -> Result<(), Failure> {
        let now = self.context.clock.now();
        if self.table.mark_reported(named.id, named.segment, named.sent_bytes, now) {
            self.table.set_nodes(named.id, named.roles.clone());
        } else if self.is_open(named)? {
            self.table.insert(named.id, self.restore_transaction(named)?);
        }
        Ok(())
    }

    /// Returns whether the records show no end of the transaction. A delayed heartbeat may report a committed
    /// transaction.
    fn is_open(&self, named: &TransactionReport) -> Result<bool, Failure> {
        let view = self.context.ledger.view()?;
        let state = State(view.as_ref());
        let ended = state.exists(&keys::segment(named.segment))?
            || state.exists(&keys::aborted(named.id.session, named.segment))?
            || (named.exclusive && state.entry(&named.key)?.is_some());
        Ok(!ended)
    }

    fn restore_transaction(&self, named: &TransactionReport) -> Result<OpenTransaction, Failure> {
        let layout = State(self.context.ledger.view()?.as_ref()).cluster_settings()?.layout;
        let members = named.nodes.iter().filter_map(|node| self.context.nodes.table().get(*node));
        Ok(OpenTransaction {
            segment: named.segment,
            key: named.key.clone(),
            exclusive: named.exclusive,
            places: members.map(|member| member.place()).collect(),
            first_chunks: Vec::new(),
            nodes: named.roles.clone(),
            code_chunks: named.code_chunks.unwrap_or(layout.code()),
            sent_bytes: named.sent_bytes,
            cell_size_bytes: layout.cell_size_bytes() as u64,
            response: None,
            rules_index: 0,
            last_reported: self.context.clock.now(),
        })
    }
}
