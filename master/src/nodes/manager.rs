use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use cairn_proto::ids::{BootId, NodeId, SessionId, TransactionId};
use cairn_proto::records::{ChunkPlace, Node};
use cairn_proto::wire::NodeState;
use cairn_proto::{Refusal, wire};
use parking_lot::MutexGuard;
use tokio::sync::{Mutex, watch};

use super::events::{EventLog, Heard, happenings};
use super::health::NodeTiming;
use super::newcomers::Newcomers;
use super::{AbsentChunks, Admissions, Intent, Member, NodeTable, OrderError, Orders};
use crate::clock::Clock;
use crate::failure::Failure;
use crate::keys;
use crate::ledger::Ledger;
use crate::scheduler::Candidate;
use crate::state::{State, Stored, encode};
use crate::store::StoreSession;
use crate::transactions::TransactionTable;

/// Maximum time that opening a file waits for the first round of heartbeats after an election.
const FIRST_ROUND_DEADLINE: Duration = Duration::from_secs(2);

/// The reason given for refusing all placements while the metadata is an older copy.
const OLDER_STATE: &str = "all nodes, because the masters' metadata is an older copy; see cairn status";

/// The elected master's registry of storage nodes and their health.
///
/// The operations that poll nodes or write their records are in the `membership` module.
pub struct Nodes {
    pub(super) ledger: Ledger,
    pub(super) clock: Arc<dyn Clock>,
    pub(super) timing: NodeTiming,
    pub(super) orders: Orders,
    pub(super) table: NodeTable,
    pub(super) first_round_done: watch::Sender<bool>,
    /// Nodes that have just joined and must be polled ahead of schedule.
    pub(super) newcomers: Newcomers,
    pub(super) transactions: Arc<TransactionTable>,
    admissions: Admissions,
    absent_chunks: parking_lot::Mutex<AbsentChunks>,
    /// For each node, the boot whose inventory the orphan sweep has compared with the records, or failed to list.
    pub(super) compared: parking_lot::Mutex<HashMap<NodeId, BootId>>,
    /// The boot id of each node at the time of the election.
    pub(super) found_boots: HashMap<NodeId, BootId>,
    /// Number of segments whose places were corrected outside the repair job. A change triggers a new repair survey.
    relocations: AtomicU64,
    /// Serializes changes to node records.
    pub(super) writing: Mutex<()>,
}

impl Nodes {
    /// Creates the registry from the node records `found` at an election.
    pub fn new(
        ledger: Ledger,
        clock: Arc<dyn Clock>,
        timing: NodeTiming,
        orders: Orders,
        transactions: Arc<TransactionTable>,
        found: Vec<Node>,
    ) -> Self {
        let found_boots = found.iter().map(|node| (node.id, node.boot)).collect();
        let table = NodeTable::new(found, clock.now(), clock.unix_ms());
        let first_round_done = watch::Sender::new(false);
        Self {
            ledger,
            clock,
            timing,
            orders,
            table,
            first_round_done,
            newcomers: Newcomers::default(),
            transactions,
            admissions: Admissions::default(),
            absent_chunks: parking_lot::Mutex::default(),
            compared: parking_lot::Mutex::default(),
            found_boots,
            relocations: AtomicU64::new(0),
            writing: Mutex::new(()),
        }
    }

    /// Returns the table of nodes.
    pub fn table(&self) -> &NodeTable {
        &self.table
    }

    /// Locks and returns the table of chunks that are recorded on a node but absent there.
    pub fn absent_chunks(&self) -> MutexGuard<'_, AbsentChunks> {
        self.absent_chunks.lock()
    }

    /// Counts a segment whose recorded places were corrected.
    pub fn count_relocation(&self) {
        self.relocations.fetch_add(1, Ordering::SeqCst);
    }

    /// Returns the number of segments whose places were corrected since the election.
    pub fn relocations(&self) -> u64 {
        self.relocations.load(Ordering::SeqCst)
    }

    /// Returns the sender of commands to nodes.
    pub fn orders(&self) -> &Orders {
        &self.orders
    }

    /// Returns the sessions that each node has admitted.
    pub fn admissions(&self) -> &Admissions {
        &self.admissions
    }

    /// Records that a node is shutting down, optionally for a planned maintenance. Does nothing if `boot` is not the
    /// node's current boot.
    pub async fn leave(&self, id: NodeId, boot: BootId, maintenance: Option<Duration>) -> Result<(), Failure> {
        if self.table.get(id).is_none_or(|member| member.boot() != boot) {
            return Ok(());
        }
        self.table.update(id, |member| member.health.leaves());
        if let Some(duration) = maintenance {
            self.set_intent(id, Intent::Stop { duration }).await?;
        }
        self.record_state(id).await
    }

    /// Writes a node's current state to its record if the two differ.
    pub(super) async fn record_state(&self, id: NodeId) -> Result<(), Failure> {
        let _writing = self.writing.lock().await;
        loop {
            let Some(member) = self.table.get(id) else { return Ok(()) };
            let recorded = self.recorded(id)?;
            let Some(before) = recorded.as_ref() else { return Ok(()) };
            let state = member.recordable_state(self.clock.now(), &self.timing);
            if before.record.state == state {
                self.table.update(id, |member| member.node.state = state);
                return Ok(());
            }
            let node = Node { state, ..before.record.clone() };
            if self.write(&node, recorded.as_ref()).await? {
                tracing::info!(node = %node.name, id = %node.id, state = state.as_str_name(), "node state changed");
                self.table.update(id, |member| member.node.state = state);
                return Ok(());
            }
        }
    }

    /// Returns the ids of all nodes that are not removed.
    pub(super) fn registered(&self) -> Vec<NodeId> {
        self.pick_registered(|member| member.node.id)
    }

    fn pick_registered<T, C: FromIterator<T>>(&self, mut pick: impl FnMut(&Member) -> T) -> C {
        self.table.pick(|member| (member.node.intended_state != NodeState::Removed).then(|| pick(member)))
    }

    pub(super) fn recorded(&self, id: NodeId) -> Result<Option<Stored<Node>>, Failure> {
        let view = self.ledger.view()?;
        Ok(State(view.as_ref()).node(id)?)
    }

    /// Writes a node's record and the resulting events if the stored record still equals `read`. Returns false
    /// otherwise, in which case a new view shows the current record.
    pub(super) async fn write(&self, node: &Node, read: Option<&Stored<Node>>) -> Result<bool, Failure> {
        let heard =
            |member: &Member| Heard { leaving: member.health.is_leaving(), joins_soon: member.boot() != node.boot };
        let heard = self.table.look(node.id, heard).unwrap_or_default();
        let happenings = happenings(read.map(|read| &read.record), node, heard);
        let plan = |session: &mut StoreSession| {
            let unchanged = State(session).node(node.id)?.as_ref() == read;
            if unchanged {
                session.put(keys::node(node.id), encode(&wire::NodeInfo::from(node)));
                EventLog::append(session, node.id, &happenings, self.clock.unix_ms())?;
            }
            Ok(unchanged)
        };
        Ok(self.ledger.transact(plan).await?.result)
    }

    /// Returns the nodes that can receive new chunks, and a `name (reason)` text for each of the other nodes.
    pub fn candidates(&self) -> (Vec<Candidate>, Vec<String>) {
        if self.orders.guard().is_older() {
            return (Vec::new(), vec![OLDER_STATE.to_owned()]);
        }
        let now = self.clock.now();
        let (mut candidates, mut missing) = (Vec::new(), Vec::new());
        let sort = |member: &Member| {
            let reserved = self.transactions.reserved_bytes(member.node.id);
            match member.candidate(reserved, now, &self.timing) {
                Ok(candidate) => candidates.push(candidate),
                Err(why) => missing.push(member.missing(&why)),
            }
        };
        self.pick_registered::<(), ()>(sort);
        (candidates, missing)
    }

    /// Returns the reason why a node receives no new chunks, if any.
    pub fn why_unwritable(&self, member: &Member) -> Option<String> {
        member.health.why_not_placeable(member.state(self.clock.now(), &self.timing))
    }

    /// Returns `nodes` as candidates without free space, so that placement can account for their failure domains.
    pub fn keepers(&self, nodes: impl IntoIterator<Item = NodeId>) -> Vec<Candidate> {
        nodes.into_iter().filter_map(|node| self.table.get(node)).map(|member| member.keeper()).collect()
    }

    /// Returns a node's information for clients and operators.
    pub fn info(&self, id: NodeId) -> Option<wire::NodeInfo> {
        let member = self.table.get(id)?;
        Some(member.info(self.transactions.reserved_bytes(id), self.clock.now(), &self.timing))
    }

    /// Returns the information of all nodes that are not removed.
    pub fn infos(&self) -> Vec<wire::NodeInfo> {
        let now = self.clock.now();
        self.pick_registered(|member| member.info(self.transactions.reserved_bytes(member.node.id), now, &self.timing))
    }

    /// Returns all nodes, including removed ones, with their current states.
    pub fn members_with_state(&self) -> Vec<(Member, NodeState)> {
        let now = self.clock.now();
        let with_state = |member: Member| {
            let state = member.state(now, &self.timing);
            (member, state)
        };
        self.table.all().into_iter().map(with_state).collect()
    }

    /// Returns the free space of each writable node and the capacity of each registered node.
    pub fn rooms(&self) -> (Vec<u64>, Vec<u64>) {
        let free = self.candidates().0.iter().map(|candidate| candidate.free_bytes).collect();
        (free, self.pick_registered(|member| member.room().0))
    }

    /// Returns true if the node is responsive, so that commands may be sent to it.
    pub fn answers(&self, id: NodeId) -> bool {
        let state = self.table.look(id, |member| member.state(self.clock.now(), &self.timing));
        state.is_some_and(can_be_ordered)
    }

    /// Returns all responsive nodes.
    pub fn answering(&self) -> Vec<Node> {
        let (members, now) = (self.table(), self.clock.now());
        members.pick(|member| can_be_ordered(member.state(now, &self.timing)).then(|| member.node.clone()))
    }

    /// Returns the node of `place` if it responds and still has that incarnation.
    pub fn answering_at(&self, place: ChunkPlace) -> Option<Node> {
        let now = self.clock.now();
        let answers = |member: &Member| member.place() == place && can_be_ordered(member.state(now, &self.timing));
        self.table.look(place.node, |member| answers(member).then(|| member.node.clone())).flatten()
    }

    /// Returns true if the node is registered and not removed.
    pub fn is_registered(&self, id: NodeId) -> bool {
        self.table.look(id, |member| member.node.intended_state != NodeState::Removed).unwrap_or(false)
    }

    /// Allows a session to write to a node, unless it is already admitted, and returns the node's boot id. After a
    /// failure, the node receives no new chunks until it responds to a heartbeat.
    pub async fn admit(&self, session: SessionId, id: NodeId) -> Result<BootId, OrderError> {
        let gone = || OrderError::Refused(Refusal::InvalidRequest { why: format!("unknown node {id}") }.into());
        let member = self.table.get(id).ok_or_else(gone)?;
        if self.admissions.has(session, id, member.boot()) {
            return Ok(member.boot());
        }
        let admitted = self.orders.admit(&member.node, session).await;
        match &admitted {
            Ok(boot) => {
                self.admissions.add(session, id, *boot);
                self.table.update(id, |member| member.answers_as(*boot));
            }
            Err(error) => {
                tracing::warn!(node = %member.node.name, %session, %error, "cannot admit a session on a node");
                self.table.update(id, |member| member.health.missed());
            }
        }
        admitted
    }

    /// Returns true if no chunk may be deleted, rebuilt or moved. That is the case until every node has been polled
    /// once after the election, and while a node has seen newer metadata than this master has.
    pub fn are_held(&self) -> bool {
        !self.is_first_round_done() || self.orders.guard().is_older()
    }

    /// Returns true once every node found at the election has been polled.
    pub fn is_first_round_done(&self) -> bool {
        *self.first_round_done.borrow()
    }

    /// Returns true if a client has reported the transaction as open.
    pub fn is_open(&self, transaction: TransactionId) -> bool {
        self.transactions.get(transaction).is_some()
    }

    /// Waits until every node found at the election has been polled once, or until a timeout.
    pub async fn first_round(&self) {
        let mut done = self.first_round_done.subscribe();
        let waited = tokio::time::timeout(FIRST_ROUND_DEADLINE, done.wait_for(|done| *done)).await;
        if waited.is_err() {
            tracing::warn!("timed out waiting for the first node heartbeats after the election; continuing");
        }
    }
}

fn can_be_ordered(state: NodeState) -> bool {
    !matches!(state, NodeState::Suspect | NodeState::Dead | NodeState::Removed)
}
