use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use cairn_proto::ids::NodeId;
use cairn_proto::records::ChunkPlace;
use cairn_proto::wire::NodeState;
use cairn_proto::{Refusal, wire};
use fail::fail_point;
use rand::SeedableRng;
use rand::rngs::StdRng;
use tokio::sync::Mutex;

use super::{DrainPlan, DrainPlanner, RemovalBlocker, RemovalCost, compute_removal_cost};
use crate::clock::Clock;
use crate::cluster::nodes::{Intent, Member, Nodes};
use crate::cluster::sessions::Sessions;
use crate::cluster::status::{CensusCache, ChunkTotals};
use crate::maintenance::jobs::Repair;
use crate::state::failure::{Failure, StateError};
use crate::state::keys;
use crate::state::ledger::{Ledger, stopping};
use crate::state::{State, decode_blob, decode_segment};

/// Handles administrative requests for storage nodes while this master is elected.
pub(crate) struct NodeAdministration {
    ledger: Ledger,
    clock: Arc<dyn Clock>,
    nodes: Arc<Nodes>,
    sessions: Arc<Sessions>,
    census: Arc<CensusCache>,
    repair: Arc<Repair>,
    /// Held from a decision until it is recorded, because two drains that are each safe may be unsafe together.
    decision_lock: Mutex<()>,
}

impl NodeAdministration {
    /// Creates the handler for a newly elected master.
    pub(crate) fn new(
        ledger: Ledger,
        clock: Arc<dyn Clock>,
        nodes: Arc<Nodes>,
        sessions: Arc<Sessions>,
        census: Arc<CensusCache>,
        repair: Arc<Repair>,
    ) -> Self {
        Self { ledger, clock, nodes, sessions, census, repair, decision_lock: Mutex::default() }
    }

    fn member(&self, id: NodeId) -> Result<Member, Refusal> {
        self.nodes.table().get(id).ok_or_else(|| Refusal::invalid(format!("unknown node {id}")))
    }

    /// Lists all nodes that are not removed, with their chunk counts and drain progress.
    pub(crate) async fn list(&self) -> Result<Vec<wire::NodeStatus>, Failure> {
        let holdings = self.census.census().await?.holdings;
        let eta_s = self.eta_s();
        let registered = self.nodes.members_with_state().into_iter().filter(|(_, state)| *state != NodeState::Removed);
        registered.map(|(member, _)| self.status(&member, holdings.at(member.place()), eta_s)).collect()
    }

    fn status(&self, member: &Member, held: ChunkTotals, eta_s: Option<u64>) -> Result<wire::NodeStatus, Failure> {
        let id = member.node.id;
        let is_draining = member.node.intended_state == NodeState::Draining;
        let drained = is_draining
            && held.chunks == 0
            && self.repair.is_unreferenced(member.place())
            && !self.may_be_written(member)?;
        Ok(wire::NodeStatus {
            node: self.nodes.info(id),
            chunks: held.chunks,
            chunk_bytes: held.bytes,
            plan: None,
            stored_chunks: member.health.stats().map_or(0, |stats| stats.volatile.sealed_chunks),
            open_writes: self.nodes.open_writes(id) as u64,
            drained,
            eta_s: eta_s.filter(|_| is_draining && !drained),
            unwritable: self.nodes.why_unwritable(member).unwrap_or_default(),
        })
    }

    /// Estimates the seconds needed for all known repairs and moves, at the recent repair rate.
    fn eta_s(&self) -> Option<u64> {
        let heal = self.repair.report();
        (heal.pending_bytes + heal.moving_bytes).checked_div(heal.rate_bytes_per_s)
    }

    /// Simulates the drain of a node without changing anything.
    pub(crate) async fn plan_drain(&self, id: NodeId) -> Result<DrainPlan, Failure> {
        let leaving = self.member(id)?.place();
        if self.nodes.commands().guard().is_older() {
            let why = "cannot move chunks while the metadata is outdated; finish the recovery first \
             (cairn status)";
            return Err(Refusal::NodeRefused { why: why.to_owned() }.into());
        }
        let writable = self.nodes.candidates().0;
        let known = self.nodes.existing_holders(self.nodes.table().all().into_iter().map(|member| member.node.id));
        let view = self.ledger.view()?;
        let layout = State(view.as_ref()).cluster_settings()?.layout;
        let planning = tokio::task::spawn_blocking(move || {
            let mut planner = DrainPlanner::new(leaving, writable, known, StdRng::seed_from_u64(0));
            State(view.as_ref()).each(keys::SEGMENTS, |key, found| {
                planner.add(&State(view.as_ref()).with_held_sizes(decode_segment(key, &found.record)?)?);
                Ok(())
            })?;
            if planner.needs_blob_scan() {
                State(view.as_ref()).each(keys::BLOBS, |key, found| {
                    let (mut record, state) = (decode_blob(key, &found.record)?, State(view.as_ref()));
                    let segments = if record.is_retained() { record.segments(&state)? } else { Vec::new() };
                    if planner.is_blocked(&segments) {
                        record.blob.key = state.reported_key_of_blob(&record)?;
                        planner.add_blob(&record.blob, &segments);
                    }
                    Ok(())
                })?;
            }
            Ok::<_, StateError>(planner.finish(&layout))
        });
        Ok(planning.await.map_err(|_| stopping())??)
    }

    /// Sets a node's intended state. `maintenance` is the duration for [`NodeState::Maintenance`].
    pub(crate) async fn set_intent(
        &self,
        id: NodeId,
        wanted: NodeState,
        maintenance: Duration,
    ) -> Result<wire::NodeInfo, Failure> {
        let _guard = self.decision_lock.lock().await;
        let intent = match wanted {
            NodeState::Active => Intent::Active,
            NodeState::ReadOnly => Intent::ReadOnly,
            NodeState::Maintenance => Intent::Maintenance { duration: maintenance },
            NodeState::Draining => self.drain_intent(id).await?,
            _ => {
                return Err(
                    Refusal::invalid("the intended state must be active, read-only, maintenance or draining").into()
                );
            }
        };
        self.nodes.set_intent(id, intent).await
    }

    /// Returns the intent to drain a node. Fails if the drain is blocked, unless the node is already draining.
    async fn drain_intent(&self, id: NodeId) -> Result<Intent, Failure> {
        let plan = self.plan_drain(id).await?;
        let is_draining = self.member(id)?.node.intended_state == NodeState::Draining;
        match plan.blocker.filter(|_| !is_draining) {
            Some(blocker) => Err(Refusal::NodeRefused { why: blocker.to_string() }.into()),
            None => Ok(Intent::Draining { bytes: plan.held.bytes }),
        }
    }

    /// Returns the cost of removing a node and the blocker, if any.
    pub(crate) async fn plan_removal(&self, id: NodeId) -> Result<(RemovalCost, Option<RemovalBlocker>), Failure> {
        let member = self.member(id)?;
        let now = self.clock.now();
        let (state, intended) = (self.nodes.state_of(&member), member.intended(now));
        let may_be_written = self.may_be_written(&member)?;
        let cost = self.removal_cost(member.place()).await?;
        let is_unreviewed = self.nodes.commands().guard().is_older()
            || self.nodes.unreviewed(&State(self.ledger.view()?.as_ref()))?.iter().any(|node| node.id == id);
        let name = &member.node.name;
        let unreviewed =
            (is_unreviewed && state == NodeState::Dead).then(|| RemovalBlocker::Unreviewed { name: name.clone() });
        Ok((cost, RemovalBlocker::find(name, state, intended, cost, may_be_written).or(unreviewed)))
    }

    /// Permanently removes a node. Succeeds if the node is already removed.
    pub(crate) async fn remove(&self, id: NodeId, accept_loss: bool) -> Result<RemovalCost, Failure> {
        let _guard = self.decision_lock.lock().await;
        let member = self.member(id)?;
        if member.node.intended_state == NodeState::Removed {
            return Ok(RemovalCost::default());
        }
        let (cost, blocker) = self.plan_removal(id).await?;
        if let Some(blocker) = blocker.filter(|blocker| !(accept_loss && blocker.can_be_forced())) {
            self.repair.invalidate_survey(member.place());
            return Err(Refusal::NodeRefused { why: blocker.to_string() }.into());
        }
        self.nodes.set_intent(id, Intent::Removed).await?;
        fail_point!("node-removed");
        // No commit can reference the node from now on. Recount to catch a commit that raced with the removal.
        if !accept_loss && self.removal_cost(member.place()).await?.chunks > 0 {
            self.nodes.reinstate(&member.node).await?;
            let why = format!("a file was just stored on {}; retry when its chunks have been moved", member.node.name);
            return Err(Refusal::NodeRefused { why }.into());
        }
        self.nodes.commands().tokens().replace_all();
        Ok(cost)
    }

    async fn removal_cost(&self, place: ChunkPlace) -> Result<RemovalCost, Failure> {
        let members = self.nodes.members_with_state();
        let registered = members.into_iter().filter(|(_, state)| *state != NodeState::Removed);
        let others: HashSet<ChunkPlace> =
            registered.map(|(member, _)| member.place()).filter(|other| *other != place).collect();
        let view = self.ledger.view()?;
        let counting = tokio::task::spawn_blocking(move || {
            compute_removal_cost(&State(view.as_ref()), place, &|other| others.contains(&other))
        });
        Ok(counting.await.map_err(|_| stopping())??)
    }

    /// Returns true if a write that began before the node's last record change may still be committed there: either
    /// such a write is open, or a client has not reported its writes since the change.
    fn may_be_written(&self, member: &Member) -> Result<bool, Failure> {
        let Some((version, _)) = self.nodes.versioned_record(member.node.id)? else { return Ok(false) };
        Ok(self.nodes.has_open_writes(member.node.id)
            || !self.sessions.table().all_have_released(version, &[], self.clock.now()))
    }

    /// Returns a node's drain plan as an RPC response.
    pub(crate) async fn drain_plan_response(&self, id: NodeId) -> Result<wire::PlanDrainResponse, Failure> {
        let plan = self.plan_drain(id).await?;
        let targets = plan.targets.iter().filter_map(|(id, held)| Some((self.nodes.table().get(*id)?, held)));
        let target = |(member, held): (Member, &ChunkTotals)| wire::DrainTarget {
            node: member.node.id.to_wire(),
            name: member.node.name.clone(),
            chunks: held.chunks,
            bytes: held.bytes,
            free_bytes: member.capacity_and_free_space().1,
        };
        Ok(wire::PlanDrainResponse {
            chunks: plan.held.chunks,
            bytes: plan.held.bytes,
            free_bytes: plan.free_bytes,
            targets: targets.map(target).collect(),
            hindrance: plan.blocker.map(|blocker| blocker.to_string()).unwrap_or_default(),
        })
    }

    /// Returns a node's removal cost and blocker as an RPC response.
    pub(crate) async fn removal_plan_response(&self, id: NodeId) -> Result<wire::PlanRemovalResponse, Failure> {
        let (cost, blocker) = self.plan_removal(id).await?;
        Ok(wire::PlanRemovalResponse {
            chunks: cost.chunks,
            blobs: cost.blobs,
            lost_blobs: cost.lost_blobs,
            can_be_forced: blocker.as_ref().is_some_and(RemovalBlocker::can_be_forced),
            hindrance: blocker.map(|blocker| blocker.to_string()).unwrap_or_default(),
        })
    }
}
