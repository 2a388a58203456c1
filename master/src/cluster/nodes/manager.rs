use std::cmp::Reverse;
use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use cairn_proto::ids::{BootId, NodeId, SegmentId, SessionId, TransactionId};
use cairn_proto::records::{ChunkPlace, Node, Pool, Segment};
use cairn_proto::wire::{NodeEvent, NodeState};
use cairn_proto::{Refusal, late_node, wire};
use parking_lot::MutexGuard;
use tokio::sync::{Mutex, watch};
use tokio::time::Instant;

use super::cut_links::KnownCutLinks;
use super::events::EventLog;
use super::health::NodeTiming;
use super::heartbeat_schedule::JoinedNodes;
use super::spread_check::SpreadCheck;
use super::{
    Absence, AbsentChunks, Admissions, Member, NodeCommandError, NodeCommands, NodeTable, PlaceState, PlaceStates,
};
use crate::clock::Clock;
use crate::cluster::scheduler::Candidate;
use crate::cluster::transactions::TransactionTable;
use crate::state::State;
use crate::state::failure::{Failure, StateError};
use crate::state::host::host_of;
use crate::state::ledger::Ledger;
use crate::state::lineage::reviewed_nodes;

/// Maximum time that opening a file waits for the first round of heartbeats after an election.
const FIRST_ROUND_TIMEOUT: Duration = Duration::from_secs(2);

/// The reason given for refusing all placements while the metadata is an older copy.
const OLDER_STATE_REASON: &str = "all nodes, because the metadata is outdated; see cairn status";
/// Timeout for admitting a session on a fast link. It is short because a client is waiting to open a file.
const ADMIT_TIMEOUT: Duration = Duration::from_secs(1);
/// Timeout for a request to start a scrub.
const SCRUB_START_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum number of events in one response.
const EVENTS_LIMIT: usize = 64;

/// The elected master's registry of storage nodes and their health.
///
/// The operations that poll nodes or write their records are in the `membership` module.
pub(crate) struct Nodes {
    pub(super) ledger: Ledger,
    pub(super) clock: Arc<dyn Clock>,
    pub(super) timing: NodeTiming,
    pub(super) orders: NodeCommands,
    pub(super) table: NodeTable,
    pub(super) first_round_done: watch::Sender<bool>,
    /// Nodes that have just joined and must be polled ahead of schedule.
    pub(super) newly_joined: JoinedNodes,
    pub(super) transactions: Arc<TransactionTable>,
    pub(crate) cut_links: KnownCutLinks,
    admissions: Admissions,
    absent_chunks: parking_lot::Mutex<AbsentChunks>,
    /// For each node, the boot whose inventory the orphan sweep has compared with the records, or failed to list.
    /// `None` if the node must be compared again.
    compared: parking_lot::Mutex<HashMap<NodeId, Option<BootId>>>,
    /// The boot id of each node at the time of the election.
    boots_at_election: HashMap<NodeId, BootId>,
    /// Number of segments whose places changed unseen by the repair job. A change triggers a new repair survey.
    relocations: AtomicU64,
    spread_check: SpreadCheck,
    /// The failing nodes that a handover to another master would not bring back, and the start of their silence.
    confirmed_failures: parking_lot::Mutex<Arc<HashMap<NodeId, Instant>>>,
    /// Serializes changes to node records.
    pub(super) record_lock: Mutex<()>,
}

/// The progress of a recovery, as shown in the cluster status.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct ReviewStatus {
    /// Number of responsive nodes whose inventories are still being compared with the records.
    pub comparing: u64,
    /// Names of the unreviewed nodes that block the deletion of orphans until an administrator acts.
    pub unreviewed: Vec<String>,
}

/// A node's name and address, which a replacement node on an empty disk shares with its predecessor.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct NodeIdentity {
    name: String,
    address: String,
}

impl NodeIdentity {
    fn of(member: &Member) -> Self {
        Self { name: member.node.name.clone(), address: member.node.address.clone() }
    }
}

impl Nodes {
    /// Creates the registry from the node records `found` at an election.
    pub(crate) fn new(
        ledger: Ledger,
        clock: Arc<dyn Clock>,
        timing: NodeTiming,
        orders: NodeCommands,
        transactions: Arc<TransactionTable>,
        found: Vec<Node>,
    ) -> Self {
        let boots_at_election = found.iter().map(|node| (node.id, node.boot)).collect();
        let table = NodeTable::new(found, clock.now(), clock.unix_ms());
        let first_round_done = watch::Sender::new(false);
        Self {
            ledger,
            clock,
            timing,
            orders,
            table,
            first_round_done,
            newly_joined: JoinedNodes::default(),
            transactions,
            cut_links: KnownCutLinks::default(),
            admissions: Admissions::default(),
            absent_chunks: parking_lot::Mutex::default(),
            compared: parking_lot::Mutex::default(),
            boots_at_election,
            relocations: AtomicU64::new(0),
            spread_check: SpreadCheck::default(),
            confirmed_failures: parking_lot::Mutex::default(),
            record_lock: Mutex::new(()),
        }
    }

    /// Returns the table of nodes.
    pub(crate) fn table(&self) -> &NodeTable {
        &self.table
    }

    /// Locks and returns the table of chunks that are recorded on a node but absent there.
    pub(crate) fn absent_chunks(&self) -> MutexGuard<'_, AbsentChunks> {
        self.absent_chunks.lock()
    }

    pub(crate) fn spread_check(&self) -> &SpreadCheck {
        &self.spread_check
    }

    /// Passes a newly committed segment to the repair job if it is poorly spread.
    pub(crate) fn check_spread(&self, segment: &Segment) {
        if !self.spread_check.check(segment) {
            self.count_relocation();
        }
    }

    /// Counts a segment whose recorded places changed unseen by the repair job.
    pub(crate) fn count_relocation(&self) {
        self.relocations.fetch_add(1, Ordering::SeqCst);
    }

    /// Returns the number of relocations counted since the election.
    pub(crate) fn relocations(&self) -> u64 {
        self.relocations.load(Ordering::SeqCst)
    }

    /// Returns the sender of commands to nodes.
    pub(crate) fn commands(&self) -> &NodeCommands {
        &self.orders
    }

    /// Returns the sessions that each node has admitted.
    pub(crate) fn admissions(&self) -> &Admissions {
        &self.admissions
    }

    /// Returns the ids of all nodes that are not removed.
    pub(super) fn registered(&self) -> Vec<NodeId> {
        self.pick_registered(|member| member.node.id)
    }

    pub(super) fn pick_registered<T, C: FromIterator<T>>(&self, mut pick: impl FnMut(&Member) -> T) -> C {
        self.table.filter_map(|member| (member.node.intended_state != NodeState::Removed).then(|| pick(member)))
    }

    /// Returns the nodes that can receive new chunks, and a `name (reason)` text for each of the other nodes.
    pub(crate) fn candidates(&self) -> (Vec<Candidate>, Vec<String>) {
        self.candidates_with(None, |_| false)
    }

    /// Like [`Self::candidates`], for the nodes of one pool.
    pub(crate) fn candidates_in(&self, pool: Pool) -> (Vec<Candidate>, Vec<String>) {
        self.candidates_with(Some(pool), |_| false)
    }

    /// Like [`Self::candidates_in`], but reports a dead node as late until its failure is confirmed. Writers therefore
    /// wait while the fault may be in this master's own links. A confirmation ends when the node responds.
    pub(crate) fn candidates_for_writers(&self, pool: Pool) -> (Vec<Candidate>, Vec<String>) {
        let confirmed = Arc::clone(&self.confirmed_failures.lock());
        self.candidates_with(Some(pool), |member| {
            self.state_of(member) == NodeState::Dead
                && confirmed.get(&member.node.id) != Some(&member.health.silent_since())
        })
    }

    /// Returns the nodes that miss heartbeats, and the start of their silence. A node stays active for a while after
    /// its requests begin to fail.
    pub(crate) fn failing_nodes(&self) -> HashMap<NodeId, Instant> {
        self.table.filter_map(|member| {
            let is_late = self.why_unwritable(member).as_deref() == Some(late_node::NOT_ANSWERING);
            (is_late || !is_responsive(self.state_of(member))).then_some((member.node.id, member.health.silent_since()))
        })
    }

    /// Records that this master stays elected although the nodes in `failing` do not respond to it.
    pub(crate) fn confirm_failures(&self, failing: HashMap<NodeId, Instant>) {
        *self.confirmed_failures.lock() = Arc::new(failing);
    }

    fn candidates_with(&self, pool: Option<Pool>, is_late: impl Fn(&Member) -> bool) -> (Vec<Candidate>, Vec<String>) {
        if self.orders.guard().is_older() {
            return (Vec::new(), vec![OLDER_STATE_REASON.to_owned()]);
        }
        let (now, cut_links) = (self.clock.now(), self.cut_links.get());
        let (mut candidates, mut missing) = (Vec::new(), Vec::new());
        let sort = |member: &Member| {
            if pool.is_some_and(|pool| pool != member.node.pool) {
                return;
            }
            let reserved = self.transactions.reserved_bytes(member.node.id);
            match member.candidate(reserved, now, &self.timing) {
                Ok(it) if cut_links.avoids(&member.node.address) => candidates.push(Candidate { avoided: true, ..it }),
                Ok(candidate) => candidates.push(candidate),
                Err(_) if is_late(member) => missing.push(member.format_unwritable(late_node::NOT_ANSWERING)),
                Err(why) => missing.push(member.format_unwritable(&why)),
            }
        };
        self.pick_registered::<(), ()>(sort);
        (candidates, missing)
    }

    /// Returns the nodes that have a device with less than `free_bytes` of free space.
    pub(crate) fn low_on_space(&self, free_bytes: u64) -> Vec<NodeId> {
        let is_low = |device: &wire::Device| device.limit_bytes.saturating_sub(device.used_bytes) < free_bytes;
        let mut low = Vec::new();
        self.pick_registered::<(), ()>(|member| {
            low.extend(member.devices().iter().any(is_low).then_some(member.node.id));
        });
        low
    }

    /// Returns true if a node has reported a device that is not known to be on `file_system`.
    pub(crate) fn has_device_outside(&self, file_system: &str) -> bool {
        let is_outside = |member: &Member| member.devices().iter().any(|device| device.file_system != file_system);
        self.pick_registered::<_, Vec<bool>>(is_outside).contains(&true)
    }

    /// Marks a node as slow with the given evidence, or clears the mark.
    pub(crate) fn set_slow(&self, id: NodeId, evidence: Option<String>) {
        self.table.update(id, |member| member.slow = evidence);
    }

    /// Returns the reason why a node receives no new chunks, if any.
    pub(crate) fn why_unwritable(&self, member: &Member) -> Option<String> {
        member.health.unwritable_reason(member.state(self.clock.now(), &self.timing))
    }

    /// Returns `nodes` as candidates without free space, so that placement can account for their failure domains.
    pub(crate) fn existing_holders(&self, nodes: impl IntoIterator<Item = NodeId>) -> Vec<Candidate> {
        nodes.into_iter().filter_map(|node| self.table.look(node, Member::existing_holder)).collect()
    }

    /// Returns a node's information for clients and operators.
    pub(crate) fn info(&self, id: NodeId) -> Option<wire::NodeInfo> {
        let member = self.table.get(id)?;
        Some(member.info(self.transactions.reserved_bytes(id), self.clock.now(), &self.timing))
    }

    /// Returns the information of all nodes that are not removed.
    pub(crate) fn infos(&self) -> Vec<wire::NodeInfo> {
        let now = self.clock.now();
        self.pick_registered(|member| wire::NodeInfo {
            host: host_of(&member.node),
            disk: member.disk.clone(),
            ..member.info(self.transactions.reserved_bytes(member.node.id), now, &self.timing)
        })
    }

    /// Returns all nodes, including removed ones, with their current states.
    pub(crate) fn members_with_state(&self) -> Vec<(Member, NodeState)> {
        let now = self.clock.now();
        let with_state = |member: Member| {
            let state = member.state(now, &self.timing);
            (member, state)
        };
        self.table.all().into_iter().map(with_state).collect()
    }

    /// Returns the free space of each writable node of `pool`, and the capacity of each registered one. Omits a node that
    /// has not reported to this master: its capacity is unknown, and a zero could limit the whole pool to zero.
    pub(crate) fn free_space_and_limits(&self, pool: Pool) -> (Vec<u64>, Vec<u64>) {
        let free = self.candidates_in(pool).0.iter().map(|candidate| candidate.free_bytes).collect();
        let is_known = |member: &Member| member.node.pool == pool && member.health.stats().is_some();
        let limits: Vec<_> = self.pick_registered(|it| is_known(it).then(|| it.capacity_and_free_space().0));
        (free, limits.into_iter().flatten().collect())
    }

    /// Returns true if the node is responsive, so that commands may be sent to it.
    pub(crate) fn is_responsive(&self, id: NodeId) -> bool {
        let state = self.table.look(id, |member| member.state(self.clock.now(), &self.timing));
        state.is_some_and(is_responsive)
    }

    /// Returns all responsive nodes.
    pub(crate) fn responsive_nodes(&self) -> Vec<Node> {
        let (members, now) = (self.table(), self.clock.now());
        members.filter_map(|member| is_responsive(member.state(now, &self.timing)).then(|| member.node.clone()))
    }

    /// Returns the node of `place` if it responds and still has that incarnation.
    pub(crate) fn responsive_node_at(&self, place: ChunkPlace) -> Option<Node> {
        let now = self.clock.now();
        let answers = |member: &Member| member.place() == place && is_responsive(member.state(now, &self.timing));
        self.table.look(place.node, |member| answers(member).then(|| member.node.clone())).flatten()
    }

    /// Returns true if the node is registered and not removed.
    pub(crate) fn is_registered(&self, id: NodeId) -> bool {
        self.table.look(id, |member| member.node.intended_state != NodeState::Removed).unwrap_or(false)
    }

    /// Allows a session to write to a node, unless it is already admitted, and returns the node's boot id. After a
    /// failure, the node receives no new chunks until it responds to a heartbeat.
    pub(crate) async fn admit(&self, session: SessionId, id: NodeId) -> Result<BootId, NodeCommandError> {
        let gone = || NodeCommandError::Refused(Refusal::invalid(format!("unknown node {id}")).into());
        let member = self.table.get(id).ok_or_else(gone)?;
        if self.admissions.has(session, id, member.boot()) {
            return Ok(member.boot());
        }
        let admitted = self.orders.admit(&member.node, session, member.health.delay.extend(ADMIT_TIMEOUT)).await;
        match &admitted {
            Ok(boot) => {
                self.admissions.add(session, id, *boot);
                self.table.update(id, |member| member.set_boot(*boot));
            }
            Err(error) => {
                tracing::warn!(node = %member.node.name, %session, %error, "cannot admit a session on a node");
                self.table.update(id, |member| member.health.record_failure());
            }
        }
        admitted
    }

    /// Returns true if no chunk may be deleted, rebuilt or moved. That is the case until every node has been polled
    /// once after the election, and while a node has seen newer metadata than this master has.
    pub(crate) fn jobs_are_paused(&self) -> bool {
        !self.is_first_round_done() || self.orders.guard().is_older()
    }

    /// Returns true once every node found at the election has been polled.
    pub(crate) fn is_first_round_done(&self) -> bool {
        *self.first_round_done.borrow()
    }

    /// Returns true if a client has reported the transaction as open.
    pub(crate) fn is_open(&self, transaction: TransactionId) -> bool {
        self.transactions.get(transaction).is_some()
    }

    /// Waits until every node found at the election has been polled once, or until a timeout.
    pub(crate) async fn wait_for_first_round(&self) {
        let mut done = self.first_round_done.subscribe();
        let waited = tokio::time::timeout(FIRST_ROUND_TIMEOUT, done.wait_for(|done| *done)).await;
        if waited.is_err() {
            tracing::warn!("timed out waiting for the first node heartbeats after the election; continuing");
        }
    }

    /// Returns a node's current state.
    pub(crate) fn state_of(&self, member: &Member) -> NodeState {
        member.state(self.clock.now(), &self.timing)
    }

    /// Returns true if an open write has space reserved on the node.
    pub(crate) fn has_open_writes(&self, id: NodeId) -> bool {
        self.transactions.reserved_bytes(id) > 0
    }

    /// Returns the number of open writes that target the node.
    pub(crate) fn open_writes(&self, id: NodeId) -> usize {
        self.transactions.count_on_node(id)
    }

    /// Returns the state of a place, where a dead node may stay away for `grace`.
    ///
    /// A dead node is gone immediately if it was draining, or if another node serves under its name and address. A
    /// maintenance extends the grace period until the maintenance ends.
    pub(crate) fn place_state(&self, place: ChunkPlace, grace: Duration) -> PlaceState {
        let look = |member: &Member| {
            let place_state = self.own_place_state(member, grace);
            let is_away = place_state.is_awaited();
            (member.place() == place).then(|| (place_state, is_away.then(|| NodeIdentity::of(member))))
        };
        match self.table.look(place.node, look).flatten() {
            None => PlaceState::Gone,
            Some((_, Some(seat))) if self.live_identities().contains(&seat) => PlaceState::Gone,
            Some((place_state, _)) => place_state,
        }
    }

    /// Returns the state of the segment's chunk at `place`. A chunk on an offline device is like one on a dead node.
    pub(crate) fn chunk_state(&self, segment: SegmentId, place: ChunkPlace, grace: Duration) -> PlaceState {
        let is_offline = self.absent_chunks().absence(segment, place) == Some(Absence::DeviceOffline);
        match self.place_state(place, grace) {
            PlaceState::Present if is_offline => {
                let state = self.table.look(place.node, |member| self.offline_device_state(member, grace));
                // A listing can show the failure before a heartbeat does.
                state.flatten().unwrap_or(PlaceState::Away)
            }
            state => state,
        }
    }

    fn offline_device_state(&self, member: &Member, grace: Duration) -> Option<PlaceState> {
        let remaining = member.health.remaining_device_grace(grace, self.clock.now())?;
        Some(if remaining.is_zero() { PlaceState::Gone } else { PlaceState::Away })
    }

    /// Returns the state of a node's current place, without checking whether another node has replaced it.
    fn own_place_state(&self, member: &Member, grace: Duration) -> PlaceState {
        let now = self.clock.now();
        match member.state(now, &self.timing) {
            NodeState::Removed => PlaceState::Gone,
            NodeState::Dead if member.intended(now) == NodeState::Draining => PlaceState::Gone,
            NodeState::Dead if self.remaining_grace(member, grace).is_zero() => PlaceState::Gone,
            NodeState::Dead if member.intended(now) == NodeState::Maintenance => PlaceState::Stopped,
            NodeState::Dead => PlaceState::Away,
            _ if member.intended(now) == NodeState::Draining => PlaceState::Leaving,
            _ => PlaceState::Present,
        }
    }

    /// Returns how much longer to wait for an unresponsive node before its chunks are rebuilt.
    fn remaining_grace(&self, member: &Member, grace: Duration) -> Duration {
        let now = self.clock.now();
        let grace = (self.timing.dead + grace).saturating_sub(member.health.silence(now));
        let is_excused = member.intended(now) == NodeState::Maintenance;
        let maintenance =
            member.maintenance_ends.filter(|_| is_excused).map(|ends| ends.saturating_duration_since(now));
        grace.max(maintenance.unwrap_or_default())
    }

    /// Returns the names and addresses of all nodes that are neither dead nor removed.
    fn live_identities(&self) -> HashSet<NodeIdentity> {
        let now = self.clock.now();
        let serves = |member: &Member| !matches!(member.state(now, &self.timing), NodeState::Dead | NodeState::Removed);
        self.table.filter_map(|member| serves(member).then(|| NodeIdentity::of(member)))
    }

    /// Returns the place states of all nodes.
    pub(crate) fn place_states(&self, grace: Duration) -> PlaceStates {
        // Read the counter first, so that a concurrent change is detected by the next call.
        let intents = self.table.intents();
        let looked_at: Vec<_> = self.table.filter_map(|member| {
            let place_state = self.own_place_state(member, grace);
            Some((member.place(), place_state, place_state.is_awaited().then(|| NodeIdentity::of(member))))
        });
        let is_any_away = looked_at.iter().any(|(_, _, seat)| seat.is_some());
        let taken = if is_any_away { self.live_identities() } else { HashSet::new() };
        let places = looked_at.into_iter().map(|(place, place_state, seat)| {
            let is_replaced = seat.is_some_and(|seat| taken.contains(&seat));
            (place, if is_replaced { PlaceState::Gone } else { place_state })
        });
        let places: Vec<_> = places.collect();
        let present = places.iter().filter(|(_, place_state)| *place_state == PlaceState::Present);
        let domains = self.existing_holders(present.map(|(place, _)| place.node));
        let offline_devices =
            self.table.filter_map(|member| Some((member.place(), self.offline_device_state(member, grace)?)));
        PlaceStates { places, offline_devices, domains, intents }
    }

    /// Returns the time until the first grace period of a dead node or an offline device expires.
    pub(crate) fn shortest_remaining_grace(&self, grace: Duration) -> Option<Duration> {
        let remaining_grace: Vec<Duration> = self.table.filter_map(|member| {
            if self.own_place_state(member, grace).is_awaited() {
                return Some(self.remaining_grace(member, grace));
            }
            member.health.remaining_device_grace(grace, self.clock.now()).filter(|remaining| !remaining.is_zero())
        });
        remaining_grace.into_iter().min()
    }

    /// Returns the nodes that may hold chunks. Excludes removed nodes, and unresponsive nodes whose name and address a
    /// responsive node has taken over.
    pub(crate) fn expected_nodes(&self) -> Vec<Node> {
        let answering = self.responsive_nodes();
        let ids: HashSet<_> = answering.iter().map(|node| node.id).collect();
        let seats: HashSet<_> = answering.iter().map(|node| (&node.name, &node.address)).collect();
        self.table.filter_map(|Member { node, .. }| {
            let is_replaced = !ids.contains(&node.id) && seats.contains(&(&node.name, &node.address));
            (node.intended_state != NodeState::Removed && !is_replaced).then(|| node.clone())
        })
    }

    /// Returns the expected nodes that have not been reviewed since an older state was accepted.
    pub(crate) fn unreviewed(&self, state: &State<'_>) -> Result<Vec<Node>, StateError> {
        let Some(reviewed) = reviewed_nodes(state)? else { return Ok(Vec::new()) };
        Ok(self.expected_nodes().into_iter().filter(|node| !reviewed.contains(&node.id)).collect())
    }

    /// Returns true if chunks of unrecorded segments must be kept on every node. A file's chunks are spread over
    /// several nodes, so the chunks on an unreviewed node may be readable only together with the others.
    pub(crate) fn retains_orphans(&self, state: &State<'_>) -> Result<bool, StateError> {
        Ok(self.orders.guard().is_older() || !self.unreviewed(state)?.is_empty())
    }

    /// Records that the orphan sweep has finished with the current boot of `node`.
    pub(crate) fn mark_compared(&self, node: &Node) {
        self.compared.lock().insert(node.id, Some(node.boot));
    }

    /// Records that the previous master had not ruled out absent chunks on a node.
    pub(crate) fn mark_uncompared(&self, node: NodeId) {
        self.compared.lock().insert(node, None);
    }

    /// Marks all nodes as not compared, because the orphan sweep is restarting.
    pub(crate) fn reset_compared(&self) {
        self.compared.lock().clear();
    }

    /// Returns the nodes that may have untracked absent chunks, and marks them as not compared.
    pub(crate) fn take_nodes_to_sweep(&self) -> BTreeSet<NodeId> {
        let mut absent = self.absent_chunks();
        let nodes = absent.take_nodes_to_sweep();
        self.compared.lock().extend(nodes.iter().map(|node| (*node, None)));
        nodes
    }

    /// Returns true if a chunk is absent, or if a node has not been compared with the records since it restarted or a
    /// device failed or returned.
    pub(crate) fn may_lack_chunks(&self) -> bool {
        let responsive = self.responsive_nodes();
        // Hold both locks, because the sweep moves a node's evidence from each table to the other.
        let (absent, compared) = (self.absent_chunks(), self.compared.lock());
        let compared_boot = |id| compared.get(id).copied().unwrap_or_else(|| self.boots_at_election.get(id).copied());
        !absent.is_empty() || responsive.iter().any(|node| compared_boot(&node.id) != Some(node.boot))
    }

    /// Returns the nodes, responsive or not, for which [`Self::may_lack_chunks`] holds.
    pub(crate) fn nodes_in_doubt(&self) -> BTreeSet<NodeId> {
        let boots: Vec<_> = self.pick_registered(|member| (member.node.id, member.node.boot));
        let (absent, compared) = (self.absent_chunks(), self.compared.lock());
        let compared_boot =
            |id: &NodeId| compared.get(id).copied().unwrap_or_else(|| self.boots_at_election.get(id).copied());
        let uncompared = boots.iter().filter(|(id, boot)| compared_boot(id) != Some(*boot));
        uncompared.map(|(id, _)| *id).chain(absent.nodes()).collect()
    }

    /// Returns true if a responsive node is expected to have absent chunks that the sweep has not listed yet.
    pub(crate) fn has_unlisted_absences(&self) -> bool {
        let responsive = self.responsive_nodes();
        let (absent, compared) = (self.absent_chunks(), self.compared.lock());
        responsive.iter().any(|node| absent.nodes_to_sweep.contains(&node.id) || compared.get(&node.id) == Some(&None))
    }

    /// Returns true until the nodes that were dead before the election have responded or timed out again.
    pub(crate) fn has_unconfirmed_deaths(&self) -> bool {
        let is_unconfirmed = |member: &Member| member.was_last_seen_dead() && self.state_of(member) != NodeState::Dead;
        self.pick_registered::<_, Vec<_>>(is_unconfirmed).contains(&true)
    }

    /// Returns the progress of a recovery, or an empty status if no recovery is in progress.
    pub(crate) fn review_status(&self, state: &State<'_>) -> Result<ReviewStatus, StateError> {
        let is_older = self.orders.guard().is_older();
        let pending = if is_older { self.expected_nodes() } else { self.unreviewed(state)? };
        let is_comparing =
            |node: &Node| self.is_responsive(node.id) && self.compared.lock().get(&node.id) != Some(&Some(node.boot));
        let (comparing, others): (Vec<_>, Vec<_>) = pending.into_iter().partition(is_comparing);
        let mut unreviewed: Vec<String> = others.into_iter().filter(|_| !is_older).map(|node| node.name).collect();
        unreviewed.sort_unstable();
        Ok(ReviewStatus { comparing: comparing.len() as u64, unreviewed })
    }

    /// Records that a damaged chunk was repaired in place.
    pub(crate) fn mark_repaired(&self, node: NodeId, segment: SegmentId) {
        self.table.update(node, |member| member.health.mark_repaired(segment));
    }

    /// Returns the scrub status of every node that is not removed.
    pub(crate) fn scrubs(&self) -> Vec<wire::NodeScrub> {
        let members = self.members_with_state().into_iter();
        let members = members.filter(|(_, state)| *state != NodeState::Removed);
        let scrub = |(member, state): (Member, NodeState)| wire::NodeScrub {
            node: member.node.id.to_wire(),
            name: member.node.name.clone(),
            state: state.into(),
            status: member.health.stats().map(|stats| stats.volatile.scrub.clone()),
        };
        members.map(scrub).collect()
    }

    /// Starts a scrub on the requested nodes, or on all responsive nodes if the request lists none.
    pub(crate) async fn start_scrubs(&self, request: wire::StartScrubsRequest) -> wire::StartScrubsResponse {
        let members = self.table.all();
        let is_named =
            |member: &Member, name: &String| member.node.name == *name || member.node.id.to_string() == *name;
        let (mut started, mut failed) = (Vec::new(), Vec::new());
        for name in &request.nodes {
            if !members.iter().any(|member| is_named(member, name)) {
                failed.push(format!("{name}: no node has this name or id"));
            }
        }
        let wanted = members.iter().filter(|member| {
            let named = request.nodes.iter().any(|name| is_named(member, name));
            named || (request.nodes.is_empty() && self.is_responsive(member.node.id))
        });
        let starts = wanted.map(|member| async {
            let name = member.node.name.clone();
            let begun = self.orders.start_scrub(&member.node, request.bytes_per_second, SCRUB_START_TIMEOUT).await;
            (name, begun)
        });
        for (name, begun) in futures_util::future::join_all(starts).await {
            match begun {
                Ok(()) => started.push(name),
                Err(error) => failed.push(format!("{name}: {error}")),
            }
        }
        wire::StartScrubsResponse { started, failed }
    }

    /// Returns the latest events of a node, oldest first.
    pub(crate) fn events(&self, id: NodeId) -> Result<Vec<NodeEvent>, Failure> {
        let view = self.ledger.view()?;
        let state = State(view.as_ref());
        state.node(id)?.ok_or_else(|| Refusal::invalid(format!("unknown node {id}")))?;
        Ok(EventLog::read(state, id)?.into_events())
    }

    /// Returns each node's client traffic, and up to `events` of the latest events of all nodes, including removed
    /// nodes.
    pub(crate) fn activity(&self, events: usize) -> Result<wire::GetActivityResponse, Failure> {
        let traffic = |member: &Member| {
            let stats = member.health.stats().filter(|_| member.node.intended_state != NodeState::Removed)?;
            Some(wire::NodeTraffic { node: member.node.id.to_wire(), traffic: Some(stats.volatile.traffic) })
        };
        let traffic = self.table.filter_map(traffic);
        let events = if events == 0 { Vec::new() } else { self.latest_events(events.min(EVENTS_LIMIT))? };
        Ok(wire::GetActivityResponse { traffic, events })
    }

    fn latest_events(&self, limit: usize) -> Result<Vec<wire::NamedNodeEvent>, Failure> {
        let view = self.ledger.view()?;
        let mut latest = Vec::new();
        for node in State(view.as_ref()).nodes()? {
            let node = node.record;
            let events = EventLog::read(State(view.as_ref()), node.id)?.into_events();
            let named = |event| wire::NamedNodeEvent { node: node.name.clone(), event: Some(event) };
            latest.extend(events.into_iter().map(named));
        }
        // The sort is stable, so a node's events with equal timestamps stay in newest-first order.
        latest.reverse();
        latest.sort_by_key(|named| Reverse(named.event.as_ref().map(|event| event.at_ms)));
        latest.truncate(limit);
        Ok(latest)
    }
}

fn is_responsive(state: NodeState) -> bool {
    !matches!(state, NodeState::Suspect | NodeState::Dead | NodeState::Removed)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use cairn_proto::wire::{NodeEvent, NodeEventKind};

    use crate::fakes::TestCluster;

    #[tokio::test(start_paused = true)]
    async fn activity_reports_current_traffic_and_newest_events_first() {
        let world = TestCluster::new(3).await;
        let activity = |events| world.leader.nodes.activity(events).unwrap();
        let before = activity(0);
        assert_eq!((before.traffic.len(), before.events.len()), (3, 0));
        world.nodes.with(2, |node| node.up = false);
        for _ in 0..2 {
            tokio::time::advance(Duration::from_secs(3)).await;
            world.poll_nodes().await;
        }
        let now = activity(64);
        let written = |activity: &cairn_proto::wire::GetActivityResponse| -> u64 {
            activity.traffic.iter().map(|node| node.traffic.unwrap().written_bytes).sum()
        };
        assert!(written(&now) > written(&before), "{now:?}");
        let events: Vec<NodeEvent> = now.events.iter().map(|named| named.event.clone().unwrap()).collect();
        assert!(events.is_sorted_by(|one, next| one.at_ms >= next.at_ms), "{events:?}");
        let of_the_dead = now.events.iter().filter(|named| named.node == "node-2");
        let kinds: Vec<_> = of_the_dead.map(|named| named.event.as_ref().unwrap().kind()).collect();
        assert_eq!(kinds, [NodeEventKind::Dead, NodeEventKind::Missed, NodeEventKind::Joined]);
        assert_eq!(activity(2).events, now.events[..2]);
    }
}
