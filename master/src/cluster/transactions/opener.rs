use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use cairn_codec::Layout;
use cairn_proto::ids::{BootId, IncarnationId, NodeId, SegmentId, TransactionId};
use cairn_proto::late_node::NOT_ANSWERING;
use cairn_proto::records::{ChunkPlace, Key, Pool, Precondition, Usage, wire_layout};
use cairn_proto::{Refusal, wire};
use futures_util::future::join_all;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::chunk_move::move_targets;
use super::destination::{Destination, KeyPlacement, Need};
use super::{BeginOutcome, OpenRequest, OpenTransaction, ReplaceRequest, SegmentNodes, TransactionTable};
use crate::clock::Clock;
use crate::cluster::context::Context;
use crate::cluster::nodes::Member;
use crate::cluster::scheduler::{
    Candidate, Placement, PlacementError, Score, check_nodes, place, place_additional_chunk, plan_transfer,
};
use crate::cluster::sessions::Sessions;
use crate::cluster::striped_locks::StripedLocks;
use crate::state::State;
use crate::state::failure::Failure;
use crate::state::file_numbers::FileNumbers;
use crate::state::key_rules::KeyRules;
use crate::state::settings_record::ClusterSettings;

/// Maximum number of placement attempts when chosen nodes fail to admit the session.
const MAX_PLACEMENT_ATTEMPTS: usize = 4;
/// Time after its request for which a client may use a transaction that was opened in advance.
const ADVANCE_LIFETIME: Duration = Duration::from_secs(1);

/// The settings that determine where new segments are placed.
pub(crate) struct PlacementPolicy {
    pub(crate) score: Score,
    pub(crate) datacenter_labels: Vec<String>,
}

/// Opens transactions and replaces their lost nodes.
///
/// Opening checks the precondition, locks the key, places the chunks, reserves space and has the nodes admit the
/// session. It writes to the Raft log only when a new range of file numbers is needed.
pub(crate) struct TransactionOpener {
    context: Context,
    file_numbers: Arc<FileNumbers>,
    sessions: Arc<Sessions>,
    table: Arc<TransactionTable>,
    score: Score,
    datacenter_labels: Vec<String>,
    opening: StripedLocks,
    /// The time of the last request that opened transactions in advance, or else of the election.
    opened_in_advance: Mutex<Instant>,
}

impl TransactionOpener {
    /// Creates the opener for one election.
    pub(crate) fn new(
        context: Context,
        file_numbers: Arc<FileNumbers>,
        sessions: Arc<Sessions>,
        table: Arc<TransactionTable>,
        PlacementPolicy { score, datacenter_labels }: PlacementPolicy,
    ) -> Self {
        let (opening, opened_in_advance) = (StripedLocks::default(), Mutex::new(context.clock.now()));
        Self { context, file_numbers, sessions, table, score, datacenter_labels, opening, opened_in_advance }
    }

    /// Returns the time from which no client starts to use a transaction that has been opened in advance so far.
    pub(crate) fn end_of_advance(&self) -> Instant {
        *self.opened_in_advance.lock() + ADVANCE_LIFETIME
    }

    /// Opens a transaction. A retry gets the same response while the transaction is open.
    pub(crate) async fn open(&self, request: OpenRequest) -> Result<wire::OpenTransactionResponse, Failure> {
        let id = request.transaction;
        self.sessions.table().note_writer(id.session)?;
        let _opening = self.opening.lock(id).await;
        let exclusive = request.precondition == Precondition::Absent;
        let claim = match self.table.begin(id, &request.key, exclusive)? {
            BeginOutcome::Existing(open) => return Ok(previous_response(id, &request.key, *open)?),
            BeginOutcome::New(claim) => claim,
        };
        self.context.ledger.check_free_space()?;
        let cluster = if request.continuation.is_some() {
            // The file may have been renamed since its write began.
            State(self.context.ledger.view()?.as_ref()).cluster_settings()?
        } else {
            // The key is locked from here on, so no other exclusive writer can create it after this check.
            self.check_not_reserved(&request)?;
            self.check_precondition(&request)?
        };
        self.context.nodes.wait_for_first_round().await;
        if request.further > 0 {
            *self.opened_in_advance.lock() = self.context.clock.now();
        }
        let rule = KeyPlacement::read(State(self.context.ledger.view()?.as_ref()), &request)?;
        let (destination, placed) = self.place_by_rule(&request, &rule, cluster.layout).await?;
        let (layout, further) = (destination.layout, self.open_in_advance(&request, destination, rule.index).await);
        let wire::OpenedSegment { segment, targets, relayed, file } = placed.clone();
        let layout_answer = Some(wire_layout(&layout));
        let response = wire::OpenTransactionResponse {
            segment,
            layout: layout_answer,
            targets,
            further,
            relayed,
            file,
            forbids_inline_data: rule.is_confined(),
            valid_prefix: rule.valid_prefix,
        };
        claim.finish(OpenTransaction {
            exclusive,
            response: Some(response.clone()),
            ..self.new_transaction(&request.key, &layout, &placed, rule.index)?
        });
        // If the session ended concurrently, its cleanup ran before these transactions were added.
        self.sessions.table().check(id.session).inspect_err(|_| self.table.remove_session(id.session))?;
        Ok(response)
    }

    /// Places the segment at the first destination that accepts it.
    async fn place_by_rule(
        &self,
        request: &OpenRequest,
        rule: &KeyPlacement,
        default: Layout,
    ) -> Result<(Destination, wire::OpenedSegment), Failure> {
        let (preferred, last) = rule.destinations(&self.context.nodes, request.layout, default)?;
        for destination in preferred {
            match self.place_segment(request, destination).await {
                Err(Failure::Refused(why)) => tracing::debug!(pool = %destination.pool, %why, "skipping a pool"),
                placed => return Ok((destination, placed?)),
            }
        }
        Ok((last, self.place_segment(request, last).await.map_err(|failure| rule.explain(failure))?))
    }

    /// Opens up to `request.further` transactions in advance, stopping at the first failure. Unused ones are dropped
    /// later, because heartbeats do not report them.
    async fn open_in_advance(
        &self,
        request: &OpenRequest,
        destination: Destination,
        rules_index: u64,
    ) -> Vec<wire::OpenedSegment> {
        let mut further = Vec::new();
        let TransactionId { session, sequence } = request.transaction;
        let numbers = (1..=u64::from(request.further)).map_while(|ahead| sequence.checked_add(ahead));
        for id in numbers.map(|sequence| TransactionId { session, sequence }) {
            match self.open_one_in_advance(id, request, destination, rules_index).await {
                Ok(opened) => further.push(opened),
                Err(error) => {
                    tracing::debug!(transaction = %id, %error, "cannot open a transaction in advance");
                    break;
                }
            }
        }
        further
    }

    async fn open_one_in_advance(
        &self,
        id: TransactionId,
        request: &OpenRequest,
        destination: Destination,
        rules_index: u64,
    ) -> Result<wire::OpenedSegment, Failure> {
        let BeginOutcome::New(claim) = self.table.begin(id, &request.key, false)? else {
            return Err(Refusal::invalid(format!("transaction {id} is already open")).into());
        };
        let placed = self.place_segment(request, destination).await?;
        claim.finish(self.new_transaction(&request.key, &destination.layout, &placed, rules_index)?);
        Ok(placed)
    }

    /// Places a new segment on nodes that have admitted the session.
    async fn place_segment(
        &self,
        request: &OpenRequest,
        destination: Destination,
    ) -> Result<wire::OpenedSegment, Failure> {
        let targets = self.choose_targets(request, destination).await?;
        let targets = targets.iter().map(|target| self.target_info(*target)).collect::<Result<Vec<_>, _>>()?;
        let relayed = self.transfer_plan(request, &destination.layout, &targets);
        let file = self.file_numbers.issue(request.transaction.session).await?;
        Ok(wire::OpenedSegment { segment: SegmentId::generate().to_wire(), targets, relayed, file })
    }

    /// Returns the transfer plan. Only replicas can be relayed between nodes; the client must send each erasure-coded
    /// chunk itself.
    fn transfer_plan(
        &self,
        request: &OpenRequest,
        layout: &Layout,
        targets: &[wire::NodeInfo],
    ) -> Vec<wire::RelayedChunk> {
        if layout.data() > 1 {
            return Vec::new();
        }
        let labels = |target: &wire::NodeInfo| {
            let pairs = target.locality.iter().map(|label| (label.key.clone(), label.value.clone()));
            (!target.id.is_empty()).then(|| pairs.collect())
        };
        let places: Vec<Option<Vec<(String, String)>>> = targets.iter().map(labels).collect();
        let narrow = |chunk: usize| u32::try_from(chunk).expect("a layout has at most 255 chunks");
        plan_transfer(&request.locality, &places, &self.datacenter_labels)
            .into_iter()
            .map(|relayed| wire::RelayedChunk { chunk: narrow(relayed.chunk), via_chunk: narrow(relayed.via) })
            .collect()
    }

    /// Fails if the commit would have to wait for another session's reservation, so that the open waits instead.
    fn check_not_reserved(&self, request: &OpenRequest) -> Result<(), Failure> {
        let key = request.key.as_str();
        let obstacle = self.context.ledger.reserved_keys().obstacle(request.transaction.session, key);
        let refusal = match (obstacle, request.precondition) {
            (None, _) | (_, Precondition::Blob(_)) => return Ok(()),
            (Some(obstacle), Precondition::Absent) => obstacle.refuse_exclusive(key),
            (Some(_), Precondition::None) => Refusal::key_reserved(key),
        };
        let entry =
            self.context.ledger.read_keys(self.context.ledger.view()?, |state| Ok(state.entry(&request.key)?))?;
        if entry.is_some() { Ok(()) } else { Err(refusal.into()) }
    }

    /// Checks the precondition, the overwrite policy and the quotas. Returns the cluster settings that were used.
    fn check_precondition(&self, request: &OpenRequest) -> Result<ClusterSettings, Failure> {
        self.context.ledger.read_keys(self.context.ledger.view()?, |state| {
            let entry = state.entry(&request.key)?.map(|found| found.record);
            let precondition = state.through_recoding(request.precondition, entry.as_ref())?;
            precondition.check(&request.key, entry.as_ref())?;
            let cluster = state.cluster_settings()?;
            cluster.overwrite.check_open(&request.key, entry.as_ref(), precondition)?;
            // An existing file can always be opened, because the write may shrink it.
            if entry.is_none() && request.continued_file.is_none() {
                for quota in state.quotas_over(&KeyRules::read(state)?, request.key.as_str())? {
                    if quota.check(Usage { bytes: 1, keys: 1 }).is_err() {
                        quota.check(Usage { bytes: 1 - state.upload_bytes_for(request.key.as_str())?, keys: 1 })?;
                    }
                }
            }
            Ok(cluster)
        })
    }

    /// Chooses a node for each chunk and has it admit the session. Repeats the placement without the nodes that fail.
    async fn choose_targets(
        &self,
        request: &OpenRequest,
        destination: Destination,
    ) -> Result<Vec<Option<(NodeId, BootId)>>, Failure> {
        let may_wait = destination.need == Need::AnySpace;
        let mut failed: HashSet<NodeId> = HashSet::new();
        for _ in 0..MAX_PLACEMENT_ATTEMPTS {
            let placement = match self.place(request, destination, &failed) {
                Ok(placement) => placement,
                Err(error) if may_wait => return Err(self.placement_refusal(error).await.into()),
                Err(error) => return Err(Refusal::from(error).into()),
            };
            if may_wait
                && request.continuation.is_some()
                && self.lacks_space(destination.pool, &placement, &failed)
                && self.context.nodes.commands().reclaim().request_space().await
            {
                return Err(Refusal::freeing_space().into());
            }
            let admitted = join_all(placement.iter().map(|chunk| self.admit(request.transaction, *chunk))).await;
            if let Ok(targets) = admitted.iter().copied().collect::<Result<Vec<_>, _>>() {
                return Ok(targets);
            }
            failed.extend(admitted.into_iter().filter_map(Result::err));
        }
        Err(Refusal::NotReady {
            why: "cannot open the file for writing: the chosen nodes failed repeatedly".to_owned(),
        }
        .into())
    }

    /// Returns whether `placement` has a hole although a node outside `failed` is left.
    fn lacks_space(&self, pool: Pool, placement: &Placement, failed: &HashSet<NodeId>) -> bool {
        let is_left = |found: &Candidate| !failed.contains(&found.node) && !placement.contains(&Some(found.node));
        placement.contains(&None) && self.context.nodes.candidates_in(pool).0.iter().any(is_left)
    }

    /// Converts a failed placement. The client retries if deleted data or history is about to be freed.
    async fn placement_refusal(&self, error: PlacementError) -> Refusal {
        if matches!(error, PlacementError::NoSpace { .. })
            && self.context.nodes.commands().reclaim().request_space().await
        {
            return Refusal::freeing_space();
        }
        error.into()
    }

    async fn admit(&self, id: TransactionId, chunk: Option<NodeId>) -> Result<Option<(NodeId, BootId)>, NodeId> {
        let Some(node) = chunk else { return Ok(None) };
        let boot = self.context.nodes.admit(id.session, node).await.map_err(|_| node)?;
        Ok(Some((node, boot)))
    }

    /// Places the chunks on nodes outside `failed`. Uses nodes in `request.avoid` only if placement fails without them.
    fn place(
        &self,
        request: &OpenRequest,
        Destination { pool, layout, need }: Destination,
        failed: &HashSet<NodeId>,
    ) -> Result<Placement, PlacementError> {
        let (mut candidates, mut missing) = self.context.nodes.candidates_for_writers(pool);
        let late = candidates.extract_if(.., |candidate| failed.contains(&candidate.node));
        missing.extend(
            late.filter_map(|late| self.context.nodes.table().get(late.node))
                .map(|late| late.format_unwritable(NOT_ANSWERING)),
        );
        let mut room = layout.cell_size_bytes() as u64;
        if let Some(continuation) = &request.continuation {
            room = room.max(continuation.room_bytes);
            // Reservations are guesses, and must not fail a write that has begun. They still rank the nodes.
            for candidate in &mut candidates {
                let free = self.context.nodes.table().look(candidate.node, Member::largest_free_bytes);
                let is_full = continuation.full_nodes.contains(&candidate.node.to_wire());
                candidate.largest_free_bytes = free.filter(|_| !is_full).unwrap_or(0);
            }
        }
        let wanted: Vec<Candidate> = candidates
            .iter()
            .filter(|candidate| !request.avoid.contains(candidate.node, &self.context.nodes))
            .cloned()
            .collect();
        if need == Need::AllChunks {
            check_nodes(&wanted, &missing, layout.chunks(), room)?;
        }
        let random = &mut rand::rng();
        place(&wanted, &missing, &layout, room, self.score, random)
            .or_else(|_| place(&candidates, &missing, &layout, room, self.score, random))
    }

    fn target_info(&self, target: Option<(NodeId, BootId)>) -> Result<wire::NodeInfo, Refusal> {
        let Some((node, boot)) = target else { return Ok(wire::NodeInfo::default()) };
        let info = self
            .context
            .nodes
            .info(node)
            .ok_or_else(|| Refusal::NotReady { why: format!("node {node} is no longer registered") })?;
        Ok(wire::NodeInfo { boot: boot.to_wire(), ..info })
    }

    fn new_transaction(
        &self,
        key: &Key,
        layout: &Layout,
        placed: &wire::OpenedSegment,
        rules_index: u64,
    ) -> Result<OpenTransaction, Refusal> {
        let (mut at, mut first_chunks) = (Vec::new(), Vec::new());
        for (chunk, target) in placed.targets.iter().enumerate().filter(|(_, target)| !target.id.is_empty()) {
            let (node, incarnation) = (NodeId::from_wire(&target.id)?, IncarnationId::from_wire(&target.incarnation)?);
            at.push(ChunkPlace { node, incarnation });
            first_chunks.push((node, chunk));
        }
        Ok(OpenTransaction {
            segment: SegmentId::from_wire(&placed.segment)?,
            key: key.clone(),
            exclusive: false,
            places: at,
            first_chunks,
            nodes: Some(Arc::new(SegmentNodes::from_targets(&placed.targets)?)),
            code_chunks: layout.code(),
            sent_bytes: 0,
            cell_size_bytes: layout.cell_size_bytes() as u64,
            response: None,
            rules_index,
            last_reported: self.context.clock.now(),
        })
    }

    /// Chooses a replacement node for an open transaction and adds it to the transaction's locations. If the commit
    /// does not use the node, its chunk becomes garbage. Returns a node without an id if a move is not possible.
    pub(crate) async fn replace(&self, request: &ReplaceRequest) -> Result<wire::NodeInfo, Failure> {
        let transaction = request.open.id;
        self.context.nodes.wait_for_first_round().await;
        let boot_of = |node: NodeId| self.context.nodes.table().look(node, Member::boot);
        let used = request.open.nodes.iter().copied();
        let (reusable, mut failed): (HashSet<NodeId>, HashSet<NodeId>) = used
            .filter(|node| !request.moves_chunk && request.may_have_cells(*node, boot_of(*node)))
            .partition(|node| request.is_reusable(*node));
        for _ in 0..MAX_PLACEMENT_ATTEMPTS {
            let chosen = if request.moves_chunk {
                self.choose_move_target(request, &failed)
            } else {
                Some(self.choose_replacement(request, &failed, &reusable)?)
            };
            let Some(node) = chosen else { return Ok(wire::NodeInfo::default()) };
            let Ok(boot) = self.context.nodes.admit(transaction.session, node).await else {
                failed.insert(node);
                continue;
            };
            let info = self.target_info(Some((node, boot)))?;
            let place = self.context.nodes.table().get(node).map(|member| member.place());
            if place.is_none_or(|place| !self.table.add_place(transaction, request.open.segment, place)) {
                return Err(Refusal::invalid(format!("transaction {transaction} is not open")).into());
            }
            return Ok(info);
        }
        Err(Refusal::NotReady { why: "cannot replace the lost node: the chosen nodes failed repeatedly".to_owned() }
            .into())
    }

    /// Chooses a node outside `failed` that improves the spread and that the client does not avoid.
    fn choose_move_target(&self, request: &ReplaceRequest, failed: &HashSet<NodeId>) -> Option<NodeId> {
        let (open, segment) = (self.table.get(request.open.id)?, request.open.roles.as_ref()?);
        let mut holders = self.context.nodes.existing_holders(segment.holders());
        let moved = holders.iter().position(|holder| !request.kept.contains(&holder.node))?;
        let (mut candidates, code) = (self.context.nodes.candidates_in(holders[moved].pool).0, open.code_chunks);
        candidates
            .retain(|found| !failed.contains(&found.node) && !request.avoid.contains(found.node, &self.context.nodes));
        let boot_of = |node| self.context.nodes.table().look(node, Member::boot);
        let targets: Vec<Candidate> =
            move_targets(segment, &holders, moved, &candidates, code, boot_of).into_iter().cloned().collect();
        holders.swap_remove(moved);
        place_additional_chunk(&holders, &targets, &[], code, open.reserved_bytes(), self.score, &mut rand::rng()).ok()
    }

    /// Chooses a replacement node in the segment's pool and outside `failed`. Prefers nodes that the client has not
    /// asked to avoid, and then those that are not `reusable`.
    fn choose_replacement(
        &self,
        request: &ReplaceRequest,
        failed: &HashSet<NodeId>,
        reusable: &HashSet<NodeId>,
    ) -> Result<NodeId, Refusal> {
        let pool = request.open.nodes.first().map_or_default(|node| self.context.nodes.pool_of_node(*node));
        let (mut candidates, missing) = self.context.nodes.candidates_for_writers(pool);
        candidates.retain(|candidate| !failed.contains(&candidate.node));
        let select = |is_selected: &dyn Fn(NodeId) -> bool| -> Vec<Candidate> {
            candidates.iter().filter(|candidate| is_selected(candidate.node)).cloned().collect()
        };
        let is_empty = |node| !reusable.contains(&node);
        let is_wanted = |node| !request.avoid.contains(node, &self.context.nodes);
        let (best, wanted) = (select(&|node| is_empty(node) && is_wanted(node)), select(&is_wanted));
        let kept = self.context.nodes.existing_holders(request.kept.iter().copied());
        let (code, room) =
            self.table.get(request.open.id).map_or((0, 0), |open| (open.code_chunks, open.reserved_bytes()));
        let place = |nodes: &[Candidate], room| {
            place_additional_chunk(&kept, nodes, &missing, code, room, self.score, &mut rand::rng())
        };
        place(&best, room.max(request.open.sent_bytes))
            .or_else(|_| place(&best, room))
            .or_else(|_| place(&wanted, room))
            .or_else(|_| place(&select(&is_empty), room))
            .or_else(|_| place(&candidates, room))
            .map_err(Refusal::from)
    }
}

fn previous_response(
    id: TransactionId,
    key: &Key,
    open: OpenTransaction,
) -> Result<wire::OpenTransactionResponse, Refusal> {
    match open.response {
        Some(response) if open.key == *key => Ok(response),
        _ => Err(Refusal::invalid(format!("transaction {id} is already open"))),
    }
}
