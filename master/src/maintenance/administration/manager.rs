use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use cairn_codec::Layout;
use cairn_proto::ids::NodeId;
use cairn_proto::records::{ChunkPlace, Pool, wire_layout};
use cairn_proto::wire::{BucketSettingKind, NodeState};
use cairn_proto::{Refusal, wire};
use fail::fail_point;
use rand::SeedableRng;
use rand::rngs::StdRng;
use tokio::sync::Mutex;
use tonic::async_trait;

use super::background::{Plans, Purpose};
use super::node_walk::NodeWalk;
use super::pool_change::{self, check_not_last, check_pools_remain, weakened_pools};
use super::removal::{OtherPlaces, RemovalPlan, compute_removal_plan};
use super::retirement::{Retirement, RetirementPlan, fitted_layout};
use super::{DrainPlan, DrainPlanner, RemovalBlocker, RemovalCost};
use crate::clock::Clock;
use crate::cluster::cluster_settings::{SettingsManager, current};
use crate::cluster::context::Context;
use crate::cluster::nodes::{Intent, Member};
use crate::cluster::plan::ChunkCounts;
use crate::cluster::scheduler::{Candidate, RemainingPools};
use crate::cluster::sessions::Sessions;
use crate::maintenance::adoption::{Adoption, OrphanRisk};
use crate::maintenance::jobs::Repair;
use crate::state::State;
use crate::state::buckets::setting_key;
use crate::state::failure::{Failure, StateError};
use crate::state::format::wait_until_usable;
use crate::state::history::Snapshots;
use crate::state::job::{Job, JobSpec};
use crate::state::placement::{POOLS_FORMAT, Rule};
use crate::state::recoding::AcceptedDrains;
use crate::state::totals::ChunkTotals;
use crate::store::StoreSession;

/// Maximum number of chunks whose blobs are counted for a removal that is refused anyway.
const REFUSED_COUNT_LIMIT: u64 = 100_000;
/// Interval between checks for nodes that can enter their next pool.
const POOL_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The inputs of a drain plan: the layout, the placement rules, and the other writable nodes with their labels.
type DrainInputs = (Layout, Vec<Rule>, BTreeMap<NodeId, (Pool, Vec<(String, String)>)>);

fn drain_inputs(layout: Layout, rules: Vec<Rule>, writable: &[Candidate]) -> DrainInputs {
    (layout, rules, writable.iter().map(|node| (node.node, (node.pool, node.locality.clone()))).collect())
}

/// Handles administrative requests for storage nodes while this master is elected.
pub(crate) struct NodeAdministration {
    context: Context,
    sessions: Arc<Sessions>,
    repair: Arc<Repair>,
    adoption: Arc<Adoption>,
    drains: Plans<DrainInputs, DrainPlan>,
    /// By the first of their places, which the inputs list.
    retirements: Plans<(Vec<ChunkPlace>, Layout, DrainInputs), RetirementPlan>,
    /// The cost of a removal depends on the places of the other nodes.
    removals: Plans<OtherPlaces, RemovalPlan>,
    /// Held from a decision until it is recorded, because two drains that are each safe may be unsafe together.
    decision_lock: Mutex<()>,
}

impl NodeAdministration {
    /// Creates the handler for a newly elected master.
    pub(crate) fn new(context: Context, sessions: Arc<Sessions>, repair: Arc<Repair>, adoption: Arc<Adoption>) -> Self {
        let (drains, removals) = (Plans::new(context.ledger.clone()), Plans::new(context.ledger.clone()));
        let retirements = Plans::new(context.ledger.clone());
        Self { context, sessions, repair, adoption, drains, retirements, removals, decision_lock: Mutex::default() }
    }

    fn member(&self, id: NodeId) -> Result<Member, Refusal> {
        self.context.nodes.table().get(id).ok_or_else(|| Refusal::invalid(format!("unknown node {id}")))
    }

    /// Returns the chunks at `place`, or `None` while they are being counted.
    fn held(&self, place: ChunkPlace) -> Result<Option<ChunkTotals>, StateError> {
        Ok(State(self.context.ledger.view()?.as_ref()).totals()?.map(|totals| totals.at(place)))
    }

    /// Lists all nodes that are not removed, with their chunk counts and drain progress.
    pub(crate) async fn list(&self) -> Result<Vec<wire::NodeStatus>, Failure> {
        let totals = self.context.ledger.scan(0, |state| Ok(state.totals()?)).await?;
        let held = |member: &Member| totals.as_ref().map(|totals| totals.at(member.place()));
        let eta_s = self.repair.report().eta_s;
        let registered =
            self.context.nodes.members_with_state().into_iter().filter(|(_, state)| *state != NodeState::Removed);
        registered.map(|(member, _)| self.status(&member, held(&member), eta_s)).collect()
    }

    fn status(
        &self,
        member: &Member,
        held: Option<ChunkTotals>,
        eta_s: Option<u64>,
    ) -> Result<wire::NodeStatus, Failure> {
        let (place, chunks, held) = (member.place(), held.map(|held| held.chunks), held.unwrap_or_default());
        let id = member.node.id;
        let is_draining = member.node.intended_state == NodeState::Draining;
        let drained = is_draining
            && chunks == Some(0)
            && self.repair.is_unreferenced(member.place())
            && !self.may_be_written(member)?;
        Ok(wire::NodeStatus {
            node: self.context.nodes.info(id).map(|info| wire::NodeInfo { disk: member.disk.clone(), ..info }),
            chunks: held.chunks,
            chunk_bytes: held.bytes,
            counting: chunks.is_none(),
            plan: self.drains.progress(place, chunks).or_else(|| self.removals.progress(place, chunks)),
            stored_chunks: member.health.stats().map_or(0, |stats| stats.volatile.sealed_chunks),
            open_writes: self.context.nodes.open_writes(id) as u64,
            drained,
            eta_s: eta_s.filter(|_| is_draining && !drained),
            unwritable: self.context.nodes.why_unwritable(member).unwrap_or_default(),
        })
    }

    fn rules(&self) -> Result<Vec<Rule>, StateError> {
        State(self.context.ledger.view()?.as_ref()).placements()
    }

    /// Returns the writable nodes that may receive the data of `leaving`, and all nodes. Fails if no chunk may move.
    fn drain_candidates(&self, leaving: &[NodeId]) -> Result<(Vec<Candidate>, Vec<Candidate>), Refusal> {
        let nodes = &self.context.nodes;
        if nodes.commands().guard().is_older() {
            let why = "cannot move chunks while the metadata is outdated; finish the recovery first \
             (see cairn status)";
            return Err(Refusal::NodeRefused { why: why.to_owned() });
        }
        let mut writable = nodes.candidates().0;
        let pools: HashSet<Pool> = leaving.iter().map(|id| nodes.pool_of_node(*id)).chain([Pool::DEFAULT]).collect();
        writable.retain(|node| !leaving.contains(&node.node) && pools.contains(&node.pool));
        Ok((writable, nodes.existing_holders(nodes.table().all().into_iter().map(|member| member.node.id))))
    }

    /// Plans the retirement of the nodes `ids`, and applies it in one command if it `starts`. A preview fails as the
    /// start would. With `next_pool`, the nodes return to service in that pool.
    pub(crate) async fn retire(
        &self,
        mut ids: Vec<NodeId>,
        next_pool: Option<Pool>,
        starts: bool,
        accepts_lower: bool,
    ) -> Result<wire::RetireResponse, Failure> {
        self.context.nodes.wait_for_first_round().await;
        let mut members = ids.iter().map(|id| self.member(*id)).collect::<Result<Vec<Member>, Refusal>>()?;
        if let Some(pool) = next_pool.filter(|_| !members.is_empty()) {
            self.check_pool_change(&members, pool, wait_until_usable(&self.context.ledger, POOLS_FORMAT).await?)?;
            members.retain(|member| member.node.pool != pool);
            ids = members.iter().map(|member| member.node.id).collect();
            if ids.is_empty() {
                return Ok(wire::RetireResponse::default());
            }
        }
        let first = members.first().ok_or_else(|| Refusal::invalid("the request names no node"))?.place();
        self.retirements.await_end(first).await?;
        let _guard = self.decision_lock.lock().await;
        let (mut drains, mut is_resumed) = (Vec::new(), true);
        let accepted = AcceptedDrains::read(State(self.context.ledger.view()?.as_ref()))?;
        for id in &ids {
            let member = self.member(*id)?;
            is_resumed &= member.node.intended_state == NodeState::Draining
                && member.node.next_pool == next_pool
                && (!accepts_lower || accepted.includes(*id));
            drains.push((*id, self.held(member.place())?.map_or(0, |held| held.bytes)));
        }
        let bytes = drains.iter().map(|(_, bytes)| bytes).sum();
        if is_resumed {
            return Ok(wire::RetireResponse { bytes, ..wire::RetireResponse::default() });
        }
        check_pools_remain(&self.context.nodes, &self.rules()?, &ids)?;
        let plan =
            self.plan_retirement(&members, bytes, if starts { Purpose::Decision } else { Purpose::Preview }).await?;
        if let Some(blocker) = plan.blocker(accepts_lower) {
            return Err(Refusal::NodeRefused { why: blocker.explain(self.stopped_beside(&ids)) }.into());
        }
        let new_layout = (plan.layout != plan.old_layout).then(|| wire_layout(&plan.layout));
        let settle = |session: &mut StoreSession| -> Result<(), Failure> {
            if State(session).cluster_settings()?.layout != plan.old_layout {
                return Err(Refusal::planning(0).into());
            }
            if let Some(change) = new_layout.map(|layout| ChunkCounts::from(layout).automatic_setting()) {
                SettingsManager::new(self.context.clone()).plan_change(session, &change, false)?;
            }
            Ok(AcceptedDrains::plan_update(session, if accepts_lower { &ids[..] } else { &[] }, &plan.weakest_layout)?)
        };
        if starts {
            self.context.nodes.start_drains(&drains, next_pool, settle).await?;
        }
        Ok(wire::RetireResponse {
            bytes: plan.drains.held.bytes,
            layout: new_layout,
            recoded_chunks: plan.drains.recoded_chunks,
            lower_tolerance: plan.lower_tolerance.unwrap_or_default(),
        })
    }

    /// Fails if `members` cannot enter `pool`, even after their drains.
    fn check_pool_change(&self, members: &[Member], pool: Pool, has_support: bool) -> Result<(), Refusal> {
        self.context.nodes.check_pool_limit(pool)?;
        let is_leaving_it = |member: &&Member| member.node.pool == pool && member.node.next_pool.is_some();
        let why = if let Some(name) = members.iter().find(is_leaving_it).map(|member| &member.node.name) {
            format!("{name} is leaving pool {pool}; cancel that with cairn node undrain {name}")
        } else if !has_support {
            "a pool needs support from all masters; start and upgrade them".to_owned()
        } else {
            return Ok(());
        };
        Err(Refusal::NodeRefused { why })
    }

    /// Returns each node that has been drained for a change of its pool to service.
    pub(crate) async fn finish_pool_changes(&self) -> Result<(), Failure> {
        let nodes = &self.context.nodes;
        for id in nodes.table().filter_map::<_, Vec<_>>(|member| member.node.next_pool.map(|_| member.node.id)) {
            let _guard = self.decision_lock.lock().await;
            let member = self.member(id)?;
            let status = self.status(&member, self.held(member.place())?, None)?;
            // Chunks that await deletion must not leave their pool with the node.
            let is_confining =
                State(self.context.ledger.view()?.as_ref()).confining_pools()?.contains(&member.node.pool);
            let is_empty = member.health.stats().is_some() && status.stored_chunks == 0;
            if status.drained && (is_empty || !is_confining) && !nodes.jobs_are_paused() {
                nodes.set_intent(id, Intent::EnterNextPool).await?;
            }
        }
        Ok(())
    }

    /// Simulates the retirement of `members`, whose chunks have `held_bytes`, without changing anything.
    async fn plan_retirement(
        &self,
        members: &[Member],
        held_bytes: u64,
        purpose: Purpose,
    ) -> Result<RetirementPlan, Failure> {
        let (nodes, leaving) = (&self.context.nodes, members.iter().map(Member::place).collect::<Vec<_>>());
        let (first, ids) = (leaving[0], leaving.iter().map(|place| place.node).collect::<Vec<_>>());
        let (writable, known) = self.drain_candidates(&ids)?;
        let retirement = {
            let view = self.context.ledger.view()?;
            let state = State(view.as_ref());
            let (old_layout, is_automatic) = (state.cluster_settings()?.layout, current(&state)?.automatic_layout());
            let mut rest = wire::GetStatusResponse { nodes: nodes.infos(), ..wire::GetStatusResponse::default() };
            rest.nodes.retain(|node| ids.iter().all(|id| id.to_wire() != node.id));
            let fitting = ChunkCounts::fitting_cluster(&rest);
            Retirement {
                leaving: leaving.clone(),
                staying: nodes.staying(&ids),
                writable,
                known,
                old_layout,
                layout: if is_automatic { fitted_layout(old_layout, fitting)? } else { old_layout },
                suggestion: (!is_automatic).then_some(fitting),
                has_locks: self.has_locked_snapshot()? || self.has_object_lock()?,
                now: self.context.clock.read(&state)?,
            }
        };
        let free_bytes = retirement.writable.iter().map(|node| node.free_bytes).sum();
        let inputs = (
            leaving.clone(),
            retirement.old_layout,
            drain_inputs(retirement.layout, self.rules()?, &retirement.writable),
        );
        let compute = move |state: &State<'_>, walk: &NodeWalk| retirement.plan(state, walk);
        let plan = self.retirements.get_with_walk(first, NodeWalk::of(leaving), purpose, inputs, compute).await?;
        if plan.drains.is_outgrown(held_bytes, free_bytes) {
            self.retirements.cancel(first);
            return Err(Refusal::planning(0).into());
        }
        Ok(plan)
    }

    fn remaining_without(&self, leaving: &[NodeId]) -> Result<RemainingPools, StateError> {
        let (nodes, view) = (&self.context.nodes, self.context.ledger.view()?);
        let (layout, confining) =
            (State(view.as_ref()).cluster_settings()?.layout, State(view.as_ref()).confining_pools()?);
        Ok(RemainingPools::new(&nodes.staying(leaving), nodes.pools(), layout, &confining))
    }

    /// Returns the reason why a drain of the node would leave too little of a pool that a rule names.
    fn pool_blocker(&self, id: NodeId) -> Result<Option<Refusal>, StateError> {
        let (rules, before, after) = (self.rules()?, self.remaining_without(&[])?, self.remaining_without(&[id])?);
        let weakened =
            weakened_pools(&rules, &before, &after).pop().map(|(rule, loss)| pool_change::refusal(rule, &loss));
        Ok(check_pools_remain(&self.context.nodes, &rules, &[id]).err().or(weakened))
    }

    /// Simulates the drain of a node without changing anything.
    async fn plan_drain(&self, id: NodeId, purpose: Purpose) -> Result<DrainPlan, Failure> {
        let leaving = self.member(id)?.place();
        let (writable, known) = self.drain_candidates(&[id])?;
        let layout = State(self.context.ledger.view()?.as_ref()).cluster_settings()?.layout;
        let inputs = drain_inputs(layout, self.rules()?, &writable);
        let (held, free_bytes) = (self.held(leaving)?, writable.iter().map(|node| node.free_bytes).sum());
        let remaining = self.remaining_without(&[id])?;
        let planner =
            DrainPlanner::new(vec![leaving], writable, known, StdRng::seed_from_u64(0)).recoding_for(remaining);
        let now = self.context.clock.read(&State(self.context.ledger.view()?.as_ref()))?;
        let planning =
            self.drains.get(leaving, purpose, inputs, move |state, walk| planner.run(state, walk, &layout, &now));
        let plan = planning.await?;
        if plan.is_outgrown(held.unwrap_or(plan.held).bytes, free_bytes) {
            self.drains.cancel(leaving);
            return Err(Refusal::planning(0).into());
        }
        Ok(plan)
    }

    /// Sets a node's intended state. `maintenance` is the duration for [`NodeState::Maintenance`].
    pub(crate) async fn set_intent(
        &self,
        id: NodeId,
        wanted: NodeState,
        maintenance: Duration,
    ) -> Result<wire::NodeInfo, Failure> {
        if wanted == NodeState::Draining {
            // Other decisions must not queue behind the requests for a long plan.
            self.drains.await_end(self.member(id)?.place()).await?;
        }
        let _guard = self.decision_lock.lock().await;
        let intent = match wanted {
            NodeState::Active => Intent::Active,
            NodeState::ReadOnly => Intent::ReadOnly,
            NodeState::Maintenance => Intent::Maintenance { duration: maintenance },
            NodeState::Draining => {
                let intent = self.drain_intent(id).await?;
                let forget_ended = |session: &mut StoreSession| {
                    let layout = State(session).cluster_settings()?.layout;
                    Ok(AcceptedDrains::plan_update(session, &[], &layout)?)
                };
                self.context.ledger.transact(forget_ended).await?;
                intent
            }
            _ => {
                return Err(
                    Refusal::invalid("the intended state must be active, read-only, maintenance or draining").into()
                );
            }
        };
        self.context.nodes.set_intent(id, intent).await
    }

    /// Returns the intent to drain a node. Fails if the drain is blocked, unless the node is already draining.
    async fn drain_intent(&self, id: NodeId) -> Result<Intent, Failure> {
        let member = self.member(id)?;
        let is_draining = member.node.intended_state == NodeState::Draining;
        if is_draining && let Some(held) = self.held(member.place())? {
            return Ok(Intent::Draining { bytes: held.bytes });
        }
        if let Some(refusal) = self.pool_blocker(id)? {
            return Err(refusal.into());
        }
        let plan = self.plan_drain(id, Purpose::Decision).await?;
        match plan.blocker.filter(|_| !is_draining) {
            Some(blocker) => Err(Refusal::NodeRefused { why: blocker.explain(self.stopped_beside(&[id])) }.into()),
            None => Ok(Intent::Draining { bytes: plan.held.bytes }),
        }
    }

    /// Returns the names of the nodes other than `ids` that could receive chunks if they ran. Omits replaced nodes.
    fn stopped_beside(&self, ids: &[NodeId]) -> Vec<String> {
        let mut members = self.context.nodes.table().all();
        members.retain(|it| {
            !ids.contains(&it.node.id) && matches!(it.node.intended_state, NodeState::Active | NodeState::Maintenance)
        });
        let (stopped, running): (Vec<_>, Vec<_>) = members.iter().partition(|member| {
            matches!(self.context.nodes.state_of(member), NodeState::Dead | NodeState::Suspect | NodeState::Maintenance)
        });
        let names = stopped.into_iter().map(|member| member.node.name.clone());
        names.filter(|name| running.iter().all(|other| other.node.name != *name)).collect()
    }

    /// Returns the cost of removing a node and the blocker, if any.
    pub(super) async fn plan_removal(
        &self,
        id: NodeId,
        purpose: Purpose,
    ) -> Result<(RemovalCost, Option<RemovalBlocker>), Failure> {
        let member = self.member(id)?;
        let now = self.context.clock.now();
        let (state, intended) = (self.context.nodes.state_of(&member), member.intended(now));
        let may_be_written = self.may_be_written(&member)?;
        let (name, chunks) = (&member.node.name, self.held(member.place())?.map(|held| held.chunks));
        check_not_last(&self.context.nodes, &self.rules()?, &member.node)?;
        let known = RemovalCost { chunks: chunks.unwrap_or(0), is_uncounted: true, ..RemovalCost::default() };
        let blocker = RemovalBlocker::find(name, state, intended, known, may_be_written);
        let is_possible = blocker.as_ref().is_none_or(RemovalBlocker::can_be_forced);
        if known.chunks > REFUSED_COUNT_LIMIT && !is_possible {
            return Ok((known, blocker));
        }
        if is_possible && let Some(risk) = self.adoption.locked_orphan_needing(id).await? {
            let blocker = match risk {
                OrphanRisk::Found(key) => RemovalBlocker::LockedOrphan { name: name.clone(), key },
                OrphanRisk::Hidden(silent) => RemovalBlocker::HiddenOrphans { name: name.clone(), silent },
            };
            return Ok((known, Some(blocker)));
        }
        let plan = self.removal_plan(member.place(), chunks, purpose).await?;
        // The number of chunks decides about the removal, so it never comes from an earlier plan if it is known.
        let cost = RemovalCost { chunks: chunks.unwrap_or(plan.cost.chunks), ..plan.cost };
        if state == NodeState::Dead && cost.unreadable_blobs > 0 && self.has_locked_snapshot()? {
            return Ok((cost, Some(RemovalBlocker::Locked { name: name.clone(), blobs: cost.unreadable_blobs })));
        }
        if state == NodeState::Dead && cost.unreadable_blobs > 0 && self.has_object_lock()? {
            let (name, clock) = (name.clone(), Arc::clone(&self.context.clock));
            let locked = self.context.ledger.scan(0, move |state| plan.lock_blocker(state, name, &clock.read(state)?));
            if let Some(locked) = locked.await? {
                return Ok((cost, Some(locked)));
            }
        }
        let is_unreviewed = self.context.nodes.commands().guard().is_older()
            || self
                .context
                .nodes
                .unreviewed(&State(self.context.ledger.view()?.as_ref()))?
                .iter()
                .any(|node| node.id == id);
        let unreviewed =
            (is_unreviewed && state == NodeState::Dead).then(|| RemovalBlocker::Unreviewed { name: name.clone() });
        Ok((cost, RemovalBlocker::find(name, state, intended, cost, may_be_written).or(unreviewed)))
    }

    fn has_locked_snapshot(&self) -> Result<bool, StateError> {
        let view = self.context.ledger.view()?;
        let now = self.context.clock.read(&State(view.as_ref()))?;
        Ok(Snapshots::read(&State(view.as_ref()))?.iter().any(|one| one.lock_end(&now).is_some()))
    }

    /// Returns whether any bucket can have locked versions.
    fn has_object_lock(&self) -> Result<bool, StateError> {
        let view = self.context.ledger.view()?;
        Ok(!State(view.as_ref()).page(&setting_key(BucketSettingKind::ObjectLock, ""), &[], 1)?.is_empty())
    }

    /// Permanently removes a node. Succeeds if the node is already removed.
    pub(crate) async fn remove(&self, id: NodeId, accept_loss: bool) -> Result<RemovalCost, Failure> {
        self.removals.await_end(self.member(id)?.place()).await?;
        let _guard = self.decision_lock.lock().await;
        let member = self.member(id)?;
        if member.node.intended_state == NodeState::Removed {
            return Ok(RemovalCost::default());
        }
        let (cost, blocker) = self.plan_removal(id, Purpose::Decision).await?;
        let is_forced = accept_loss && blocker.as_ref().is_some_and(RemovalBlocker::can_be_forced);
        if let Some(blocker) = blocker.filter(|_| !is_forced) {
            self.repair.invalidate_survey(member.place());
            return Err(Refusal::NodeRefused { why: blocker.to_string() }.into());
        }
        self.context.nodes.set_intent(id, Intent::Removed).await?;
        fail_point!("node-removed");
        // No commit can reference the node from now on. Recount to catch a commit that raced with the removal.
        let walk = NodeWalk::new(member.place());
        if !is_forced && self.context.ledger.scan(0, move |state| Ok(walk.each_segment(state, |_| Ok(()))?)).await? > 0
        {
            self.context.nodes.reinstate(&member.node).await?;
            let why = format!("a file was just stored on {}; retry when its chunks have been moved", member.node.name);
            return Err(Refusal::NodeRefused { why }.into());
        }
        self.context.nodes.commands().tokens().replace_all();
        Ok(cost)
    }

    /// Counts the blobs at `place`, and its `chunks` unless they are known.
    async fn removal_plan(
        &self,
        place: ChunkPlace,
        chunks: Option<u64>,
        purpose: Purpose,
    ) -> Result<RemovalPlan, Failure> {
        if chunks == Some(0) {
            self.removals.cancel(place);
            return Ok(RemovalPlan::default());
        }
        let members = self.context.nodes.members_with_state();
        let registered = members.into_iter().filter(|(_, state)| *state != NodeState::Removed);
        // Only a lock needs the nodes' health, whose changes restart the plan.
        let is_locked = self.has_locked_snapshot()? || self.has_object_lock()?;
        let offline = self.context.nodes.place_states(Duration::ZERO).offline_devices;
        let works = |other: ChunkPlace| {
            is_locked && self.context.nodes.is_responsive(other.node) && offline.iter().all(|(at, _)| *at != other)
        };
        let others = registered.map(|(member, _)| member.place()).filter(|other| *other != place);
        let others: OtherPlaces = others.map(|other| (other, works(other))).collect();
        let damaged: HashSet<_> =
            self.context.nodes.damaged_chunks(..).into_iter().map(|(at, it)| (at, it.segment)).collect();
        let counting = self.removals.get(place, purpose, others.clone(), move |state, walk| {
            compute_removal_plan(state, walk, chunks, &others, &damaged)
        });
        counting.await
    }

    /// Returns true if a write that began before the node's last record change may still be committed there: either
    /// such a write is open, or a client has not reported its writes since the change.
    fn may_be_written(&self, member: &Member) -> Result<bool, Failure> {
        let Some((version, _)) = self.context.nodes.versioned_record(member.node.id)? else { return Ok(false) };
        Ok(self.context.nodes.has_open_writes(member.node.id)
            || !self.sessions.table().all_have_released(version, &[], self.context.clock.now()))
    }

    /// Returns a node's drain plan as an RPC response.
    pub(crate) async fn drain_plan_response(&self, id: NodeId) -> Result<wire::PlanDrainResponse, Failure> {
        let plan = self.plan_drain(id, Purpose::Preview).await?;
        let targets = plan.targets.iter().filter_map(|(id, held)| Some((self.context.nodes.table().get(*id)?, held)));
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
            recoded_chunks: plan.recoded_chunks,
            hindrance: match self.pool_blocker(id)? {
                Some(refusal) => refusal.to_string(),
                None => plan.blocker.map_or_default(|blocker| blocker.explain(self.stopped_beside(&[id]))),
            },
        })
    }

    /// Returns a node's removal cost and blocker as an RPC response.
    pub(crate) async fn removal_plan_response(&self, id: NodeId) -> Result<wire::PlanRemovalResponse, Failure> {
        let (cost, blocker) = self.plan_removal(id, Purpose::Preview).await?;
        Ok(wire::PlanRemovalResponse {
            chunks: cost.chunks,
            blobs: cost.blobs,
            lost_blobs: cost.lost_blobs,
            uncounted: cost.is_uncounted,
            can_be_forced: blocker.as_ref().is_some_and(RemovalBlocker::can_be_forced),
            hindrance: blocker.map_or_default(|blocker| blocker.to_string()),
        })
    }
}

#[async_trait]
impl Job for Arc<NodeAdministration> {
    fn spec(&self) -> JobSpec {
        JobSpec::new("change of pools", POOL_CHECK_INTERVAL)
    }

    async fn work(&mut self) -> Result<Duration, Failure> {
        self.finish_pool_changes().await.map(|()| POOL_CHECK_INTERVAL)
    }
}
