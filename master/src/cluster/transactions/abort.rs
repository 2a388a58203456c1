use std::sync::Arc;

use cairn_proto::ids::{NodeId, SegmentId, TransactionId};
use cairn_proto::records::ChunkPlace;
use cairn_proto::{Refusal, wire};

use super::TransactionTable;
use crate::cluster::context::Context;
use crate::cluster::sessions::Sessions;
use crate::state::failure::Failure;
use crate::state::garbage::add_garbage;
use crate::state::keys;
use crate::state::records::GarbageRecord;
use crate::state::{State, encode};
use crate::store::{Expected, StoreSession};

/// Maximum number of nodes that one segment can have been written to, including replacements.
pub(super) const NODES_LIMIT: usize = 1024;

/// A request to abort a transaction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct AbortRequest {
    /// The transaction to abort.
    pub transaction: TransactionId,
    /// The segment that the transaction wrote.
    pub segment: SegmentId,
    /// The nodes that the transaction wrote to.
    pub nodes: Vec<NodeId>,
    /// Whether the transaction wrote no row.
    pub unused: bool,
}

impl TryFrom<wire::AbortTransactionRequest> for AbortRequest {
    type Error = Refusal;

    fn try_from(request: wire::AbortTransactionRequest) -> Result<Self, Refusal> {
        let invalid = |why: &str| Refusal::invalid(why.to_owned());
        if request.nodes.len() > NODES_LIMIT {
            return Err(invalid("the abort request lists too many nodes"));
        }
        Ok(Self {
            transaction: request.transaction.ok_or_else(|| invalid("the transaction id is missing"))?.into(),
            segment: SegmentId::from_wire(&request.segment)?,
            nodes: request
                .nodes
                .iter()
                .filter(|id| !id.is_empty())
                .map(|id| NodeId::from_wire(id))
                .collect::<Result<_, _>>()?,
            unused: request.unused,
        })
    }
}

/// Aborts transactions. One command both prevents the segment's commit and queues its chunks for deletion.
pub(crate) struct TransactionAborter {
    context: Context,
    sessions: Arc<Sessions>,
    table: Arc<TransactionTable>,
}

impl TransactionAborter {
    /// Creates the aborter for one election.
    pub(crate) fn new(context: Context, sessions: Arc<Sessions>, table: Arc<TransactionTable>) -> Self {
        Self { context, sessions, table }
    }

    /// Aborts a transaction. Succeeds without effect if the transaction is already aborted or committed.
    pub(crate) async fn abort(&self, request: AbortRequest) -> Result<(), Failure> {
        self.sessions.table().check(request.transaction.session)?;
        let open = self.table.get(request.transaction);
        if open.as_ref().is_some_and(|open| open.segment != request.segment) {
            let why = format!("transaction {} belongs to a different segment", request.transaction);
            return Err(Refusal::InvalidRequest { why }.into());
        }
        // There is no commit to prevent and no chunk to delete. An exclusive transaction still needs the marker, or a
        // delayed heartbeat would lock its key again.
        if request.unused && open.as_ref().is_some_and(|open| !open.exclusive) {
            self.table.remove(request.transaction);
            return Ok(());
        }
        let mut places = open.map_or_default(|open| open.places);
        for place in
            request.nodes.iter().filter_map(|node| self.context.nodes.table().get(*node)).map(|member| member.place())
        {
            if !places.contains(&place) {
                places.push(place);
            }
        }
        self.context.ledger.transact(|session| plan_abort(session, &request, &places)).await?;
        self.table.remove(request.transaction);
        Ok(())
    }
}

/// Marks the segment as aborted and its chunks as garbage. Does nothing if it is already committed or aborted.
fn plan_abort(session: &mut StoreSession, request: &AbortRequest, places: &[ChunkPlace]) -> Result<(), Failure> {
    let client = request.transaction.session;
    let registration = keys::session(client);
    if !State(session.view()).exists(&registration)? {
        return Err(Refusal::SessionExpired { session: client.to_string() }.into());
    }
    let mark = keys::aborted(client, request.segment);
    let state = State(session);
    if state.exists(&mark)? || state.exists(&keys::segment(request.segment))? {
        return Ok(());
    }
    session.require(registration, Expected::Present);
    session.put(mark, encode(&GarbageRecord::default()));
    if !places.is_empty() {
        // Merge with any existing garbage record: the abort can arrive after the segment was committed and collected.
        add_garbage(session, request.segment, places.iter().copied())?;
    }
    Ok(())
}
