//! The operations that keep [`Nodes`] up to date: joins, shutdowns, changes of the intended state and heartbeats. All
//! writes of node records and node events are here.

use std::time::Duration;

use cairn_proto::ids::{BootId, ClusterId, NodeId};
use cairn_proto::records::{Node, Pool};
use cairn_proto::transport::RecentDelay;
use cairn_proto::wire::{NodeEventKind, NodeState};
use cairn_proto::{Refusal, check_release, wire};
use fail::fail_point;
use tokio::time::Instant;

use super::events::{Conditions, EventContext, EventLog, PendingEvent, events_for_change};
use super::health::{Stats, VolatileStats};
use super::manager::Nodes;
use super::reported_damage::DamagePage;
use super::{Intent, JoinDecision, Member, NodeCommandError, decide_intent, decide_join};
use crate::state::failure::Failure;
use crate::state::format::plan_use;
use crate::state::keys;
use crate::state::placement::POOLS_FORMAT;
use crate::state::{State, Stored, encode};
use crate::store::StoreSession;

/// Maximum number of registered nodes.
const NODES_LIMIT: usize = 4096;
/// Timeout for checking whether a node still responds at its recorded address, on a fast link.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
/// Minimum interval between logged changes of a node's conditions. It limits the Raft commands caused by a node that
/// keeps filling up and freeing space.
const CONDITION_LOG_INTERVAL: Duration = Duration::from_secs(10);

/// A validated heartbeat response.
enum HeartbeatReply {
    Full(BootId, Stats, DamagePage),
    /// Only the frequently changing stats were sent. The rest is unchanged since `version`.
    Unchanged {
        version: u64,
        volatile: VolatileStats,
    },
}

impl Nodes {
    /// Registers a new node or records a node's restart. The record is durable when this returns.
    pub(crate) async fn join(&self, cluster: Option<ClusterId>, joining: wire::NodeInfo) -> Result<ClusterId, Failure> {
        let _guard = self.record_lock.lock().await;
        let id = NodeId::from_wire(&joining.id).map_err(Refusal::from)?;
        let address = joining.address.clone();
        let joined = self.register(id, cluster, joining).await;
        // `NotReady` is not logged, because the node retries automatically.
        if let Err(Failure::Refused(refusal)) = &joined
            && !matches!(refusal, Refusal::NotReady { .. })
        {
            self.log_refusal(id, format!("refused a join request from {address}: {refusal}")).await;
        }
        joined
    }

    async fn register(
        &self,
        id: NodeId,
        cluster: Option<ClusterId>,
        joining: wire::NodeInfo,
    ) -> Result<ClusterId, Failure> {
        loop {
            let recorded = self.read_record(id)?;
            if recorded.is_none() && self.registered().len() >= NODES_LIMIT {
                let why = format!("the limit of {NODES_LIMIT} registered nodes is reached; remove a node first");
                return Err(Refusal::NotReady { why }.into());
            }
            let before = recorded.as_ref().map(|recorded| &recorded.record);
            let decision = decide_join(self.orders.cluster(), cluster, before, joining.clone())?;
            self.check_encryption(&joining)?;
            let node = match decision {
                JoinDecision::AlreadyRegistered(node) => return Ok(self.complete_join(node)),
                JoinDecision::Register(node) if before.is_none() => Node { pool: self.first_pool(&node), ..node },
                JoinDecision::Register(node) => node,
                JoinDecision::RegisterUnlessAlive(node) => {
                    self.refuse_if_alive(before, &node).await?;
                    node
                }
            };
            if self.write_record(&node, recorded.as_ref()).await? {
                tracing::info!(node = %node.name, id = %node.id, address = %node.address, "node joined");
                return Ok(self.complete_join(node));
            }
        }
    }

    fn complete_join(&self, node: Node) -> ClusterId {
        let id = node.id;
        self.table.join(node, self.clock.now(), self.clock.unix_ms());
        self.newly_joined.add(id);
        self.orders.cluster()
    }

    /// Fails if the same node still responds at its recorded address, which means that its data was copied.
    async fn refuse_if_alive(&self, recorded: Option<&Node>, joining: &Node) -> Result<(), Failure> {
        let Some(recorded) = recorded else { return Ok(()) };
        let limit =
            self.table.look(recorded.id, |member| member.health.delay).unwrap_or_default().extend(PROBE_TIMEOUT);
        let Ok(response) = self.orders.get_stats(recorded, 0, limit).await else { return Ok(()) };
        let found = response.node.unwrap_or_default();
        if found.id == recorded.id.as_bytes().as_slice() && found.boot != joining.boot.as_bytes().as_slice() {
            let why = format!(
                "node {} is already running at {}; check whether its data directory was copied",
                recorded.id, recorded.address
            );
            return Err(Refusal::InvalidRequest { why }.into());
        }
        Ok(())
    }

    /// Contacts a node that `listed` shows as running, and lists it as suspect unless the same process responds with
    /// the same offline devices. Does not change the node's health, which only heartbeats determine.
    /// With `wakes_disks`, the node starts to probe the disks that may sleep.
    pub(crate) async fn confirm_running(&self, listed: &mut wire::NodeInfo, wakes_disks: bool) {
        if matches!(listed.state(), NodeState::Suspect | NodeState::Dead) {
            return;
        }
        let stats = self.fetch_stats(&listed.id, wakes_disks).await.unwrap_or_default();
        if stats.node.is_some_and(|found| {
            (&found.id, &found.boot, &found.offline_devices) == (&listed.id, &listed.boot, &listed.offline_devices)
        }) {
            listed.disk_probe_age_s = stats.disk_probe_age_s;
        } else {
            listed.set_state(NodeState::Suspect);
        }
    }

    /// Returns the stats of the process at a node's address, or `None` if none responds.
    async fn fetch_stats(&self, id: &[u8], wakes_disks: bool) -> Option<wire::GetStatsResponse> {
        let Member { node, health, .. } = self.table.get(NodeId::from_wire(id).ok()?)?;
        self.orders.confirm(&node, wakes_disks, health.delay.extend(PROBE_TIMEOUT)).await.ok()
    }

    /// Records that a node is shutting down, optionally for a planned maintenance. Does nothing if `boot` is not the
    /// node's current boot.
    pub(crate) async fn leave(&self, id: NodeId, boot: BootId, maintenance: Option<Duration>) -> Result<(), Failure> {
        if self.table.get(id).is_none_or(|member| member.boot() != boot) {
            return Ok(());
        }
        self.table.update(id, |member| member.health.mark_stopping());
        if let Some(duration) = maintenance {
            self.set_intent(id, Intent::Stop { duration }).await?;
        }
        self.record_state(id).await
    }

    /// Sets a node's intended state. The record is durable when this returns.
    pub(crate) async fn set_intent(&self, id: NodeId, intent: Intent) -> Result<wire::NodeInfo, Failure> {
        let _guard = self.record_lock.lock().await;
        self.apply_intent(id, intent).await
    }

    /// Starts the drains of nodes, given with the sizes of their chunks, in the command that `also` has begun.
    /// With `next_pool`, the nodes enter that pool afterwards.
    pub(crate) async fn start_drains(
        &self,
        drains: &[(NodeId, u64)],
        next_pool: Option<Pool>,
        also: impl Fn(&mut StoreSession) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        let _guard = self.record_lock.lock().await;
        let plan = |session: &mut StoreSession| {
            also(session)?;
            let mut nodes = Vec::new();
            for &(id, bytes) in drains {
                let unknown = || Refusal::invalid(format!("unknown node {id}"));
                let recorded = State(session).node(id)?.ok_or_else(unknown)?.record;
                let node = decide_intent(&recorded, Intent::Draining { bytes }, self.clock.unix_ms())?;
                let node = Node { next_pool, ..node };
                if node != recorded {
                    self.plan_record(session, &node, Some(&recorded))?;
                }
                nodes.push(node);
            }
            Ok(nodes)
        };
        for node in self.ledger.transact(plan).await?.result {
            tracing::info!(node = %node.name, id = %node.id, ?next_pool, "draining a node");
            self.table.apply_intent(node, self.clock.now(), self.clock.unix_ms());
        }
        Ok(())
    }

    /// Returns a node to service if its maintenance has expired and was not renewed in the meantime.
    async fn end_maintenance(&self, id: NodeId) -> Result<(), Failure> {
        let _guard = self.record_lock.lock().await;
        if self.table.get(id).is_some_and(|member| member.maintenance_has_expired(self.clock.now())) {
            self.apply_intent(id, Intent::Active).await?;
        }
        Ok(())
    }

    async fn apply_intent(&self, id: NodeId, intent: Intent) -> Result<wire::NodeInfo, Failure> {
        loop {
            let unknown = || Refusal::invalid(format!("unknown node {id}"));
            let recorded = self.read_record(id)?.ok_or_else(unknown)?;
            let node = decide_intent(&recorded.record, intent, self.clock.unix_ms())?;
            if node != recorded.record {
                if !self.write_record(&node, Some(&recorded)).await? {
                    continue;
                }
                fail_point!("node-intent-recorded");
                let intended = node.intended_state.as_str_name();
                tracing::info!(node = %node.name, id = %node.id, intended, "changed a node's intended state");
            }
            self.table.apply_intent(node, self.clock.now(), self.clock.unix_ms());
            return Ok(self.info(id).ok_or_else(unknown)?);
        }
    }

    /// Reverts the removal of a node by restoring the intended state in `before`.
    pub(crate) async fn reinstate(&self, before: &Node) -> Result<(), Failure> {
        let _guard = self.record_lock.lock().await;
        while let Some(recorded) = self.read_record(before.id)? {
            let node = Node {
                intended_state: before.intended_state,
                drained_from_bytes: before.drained_from_bytes,
                next_pool: before.next_pool,
                ..recorded.record.clone()
            };
            if self.write_record(&node, Some(&recorded)).await? {
                self.table.apply_intent(node, self.clock.now(), self.clock.unix_ms());
                return Ok(());
            }
        }
        Ok(())
    }

    /// Returns the log index of the last write to a node's record, and the record.
    pub(crate) fn versioned_record(&self, id: NodeId) -> Result<Option<(u64, Node)>, Failure> {
        Ok(self.read_record(id)?.map(|found| (found.version, found.record)))
    }

    /// Polls every node once and records the resulting changes.
    #[cfg(test)]
    pub(crate) async fn round(&self) {
        let ids: Vec<NodeId> = self.table.filter_map(|member| Some(member.node.id));
        futures_util::future::join_all(ids.iter().map(|id| self.poll_node(*id))).await;
        self.first_round_done.send_replace(true);
        self.confirm_failures(self.failing_nodes());
        self.record_changes().await;
    }

    /// Sends one heartbeat request to a node. A response from a different node or incarnation counts as a miss, because
    /// that process has to join first.
    pub(super) async fn poll_node(&self, id: NodeId) {
        let Some(Member { node, health, .. }) = self.table.get(id) else { return };
        let (limit, sent) = (health.heartbeat_timeout(&self.timing), self.clock.now());
        let response = self.orders.heartbeat(&node, health.known_version(), health.damage.cursor(), limit).await;
        let now = self.clock.now();
        self.table.update(id, |member| match &response {
            Ok(_) => member.health.delay.record(now.saturating_duration_since(sent), now),
            // A node that refuses the connection is not slow.
            Err(NodeCommandError::Refused(_)) => member.health.delay = RecentDelay::default(),
            Err(NodeCommandError::Timeout(_)) => {}
        });
        if let Ok(response) = &response {
            let release = response.node.as_ref().map(|info| check_release(&node.name, &info.program));
            if let Some(Err(refusal)) = release {
                self.log_refusal(id, format!("refused its heartbeat: {refusal}")).await;
                self.table.update(id, |member| member.health.record_failure());
                return;
            }
            // The node reports its mark again until a reply is applied.
            if let Err(error) = self.check_mark(id, &node.name, response.told.as_ref()).await {
                tracing::warn!(node = %node.name, %error, "cannot record that a node has followed an older master");
                return;
            }
            // A node that has joined an older copy of the masters sends no further join while heartbeats arrive.
            if let Some(info) = response.node.as_ref().filter(|info| is_back_from_planned_stop(&node, info)) {
                if let Err(error) = self.join(None, info.clone()).await {
                    tracing::warn!(node = %node.name, %error, "cannot record the end of a planned stop");
                }
                return;
            }
        }
        let mut reply =
            response.map_err(|error| error.to_string()).and_then(|response| validate_reply(&node, response));
        if let Ok(HeartbeatReply::Full(_, stats, _)) = &mut reply {
            self.restrict_unencrypted(stats);
        }
        if let Ok(HeartbeatReply::Full(_, stats, _)) = &reply
            && device_names(&stats.offline_devices) != device_names(health.offline_devices())
        {
            let offline = device_names(&stats.offline_devices);
            tracing::warn!(node = %node.name, ?offline, "a device of a node failed or returned");
            self.absent_chunks().devices_changed(id);
        }
        let now = self.clock.now();
        match reply {
            Ok(reply) => self.table.update(id, |member| {
                if member.node.incarnation == node.incarnation {
                    apply_reply(member, reply, now);
                }
            }),
            Err(error) => {
                tracing::debug!(node = %node.name, %error, "heartbeat failed");
                self.table.update(id, |member| member.health.record_failure());
            }
        }
    }

    /// Compares the mark that a node has reported with this state. A node that has followed an older copy of the
    /// masters may have gained and lost chunks, so it is swept, and orphans are kept until it is reviewed.
    pub(crate) async fn check_mark(
        &self,
        id: NodeId,
        name: &str,
        mark: Option<&wire::StateMark>,
    ) -> Result<(), Failure> {
        let guard = self.orders.guard();
        if guard.compare(name, mark) {
            guard.require_review(id, &self.registered()).await?;
            self.absent_chunks().request_sweep(id);
        }
        Ok(())
    }

    /// Writes changed node states to the node records, and changed conditions to the event logs.
    pub(super) async fn record_changes(&self) {
        self.record_states().await;
        self.log_conditions().await;
    }

    async fn record_states(&self) {
        let now = self.clock.now();
        let changed = |member: &Member| {
            let is_over = member.maintenance_has_expired(now);
            let has_changed = member.recordable_state(now, &self.timing) != member.node.state;
            (is_over || has_changed).then(|| (member.node.id, member.node.name.clone(), is_over))
        };
        let changed: Vec<_> = self.table.filter_map(changed);
        for (id, name, is_over) in changed {
            if is_over && let Err(error) = self.end_maintenance(id).await {
                tracing::warn!(node = %name, %error, "cannot record the end of a maintenance");
            }
            if let Err(error) = self.record_state(id).await {
                tracing::warn!(node = %name, %error, "cannot record the state of a node");
            }
        }
    }

    /// Writes a node's current state to its record if the two differ.
    async fn record_state(&self, id: NodeId) -> Result<(), Failure> {
        let _guard = self.record_lock.lock().await;
        loop {
            let Some(member) = self.table.get(id) else { return Ok(()) };
            let recorded = self.read_record(id)?;
            let Some(before) = recorded.as_ref() else { return Ok(()) };
            let state = member.recordable_state(self.clock.now(), &self.timing);
            if before.record.state == state {
                self.table.update(id, |member| member.node.state = state);
                return Ok(());
            }
            let node = Node { state, ..before.record.clone() };
            if self.write_record(&node, recorded.as_ref()).await? {
                tracing::info!(node = %node.name, id = %node.id, state = state.as_str_name(), "node state changed");
                self.table.update(id, |member| member.node.state = state);
                return Ok(());
            }
        }
    }

    fn read_record(&self, id: NodeId) -> Result<Option<Stored<Node>>, Failure> {
        let view = self.ledger.view()?;
        Ok(State(view.as_ref()).node(id)?)
    }

    /// Writes a node's record and the resulting events if the stored record still equals `read`. Returns false
    /// otherwise, in which case a new view shows the current record.
    async fn write_record(&self, node: &Node, read: Option<&Stored<Node>>) -> Result<bool, Failure> {
        let plan = |session: &mut StoreSession| {
            let unchanged = State(session).node(node.id)?.as_ref() == read;
            if unchanged {
                self.plan_record(session, node, read.map(|read| &read.record))?;
            }
            Ok(unchanged)
        };
        Ok(self.ledger.transact(plan).await?.result)
    }

    /// Adds a node's record to a command, with the events that follow from its change since `before`.
    fn plan_record(&self, session: &mut StoreSession, node: &Node, before: Option<&Node>) -> Result<(), Failure> {
        let context = |member: &Member| EventContext {
            stopping: member.health.is_stopping(),
            joins_soon: member.boot() != node.boot,
        };
        let entered = node.next_pool.unwrap_or(node.pool);
        if !entered.is_default() && before.is_none_or(|before| before.next_pool.unwrap_or(before.pool) != entered) {
            self.check_pool_limit(entered)?;
            plan_use(session, POOLS_FORMAT, &self.ledger.member_formats(), "a pool").map_err(|error| match error {
                // A new node repeats its request until the masters are ready.
                Failure::Refused(Refusal::GroupRefused { why }) if before.is_none() => Refusal::NotReady { why }.into(),
                other => other,
            })?;
        }
        let events = events_for_change(before, node, self.table.look(node.id, context).unwrap_or_default());
        session.put(keys::node(node.id), encode(&wire::NodeInfo::from(node)));
        EventLog::append(session, node.id, &events, self.clock.unix_ms())?;
        Ok(())
    }

    /// Logs a refused join request that used the id of a registered node. Repeated identical refusals are logged once.
    async fn log_refusal(&self, id: NodeId, detail: String) {
        let event = PendingEvent::new(NodeEventKind::Refused, detail);
        let plan = |session: &mut StoreSession| {
            let state = State(session);
            if state.node(id)?.is_some() && !EventLog::read(state, id)?.is_duplicate(&event) {
                EventLog::append(session, id, std::slice::from_ref(&event), self.clock.unix_ms())?;
            }
            Ok(())
        };
        if let Err(error) = self.ledger.transact(plan).await {
            tracing::warn!(node = %id, %error, "cannot record a refusal in the node's event log");
        }
    }

    /// Logs an event for each node that has started or stopped reporting damage or refusing writes.
    async fn log_conditions(&self) {
        let now = self.clock.now();
        let to_note: Vec<NodeId> =
            self.table.filter_map(|member| conditions_changed(member, now).then_some(member.node.id));
        for id in to_note {
            if let Err(error) = self.log_conditions_of(id, now).await {
                tracing::warn!(node = %id, %error, "cannot record a node's condition in its event log");
            }
        }
    }

    async fn log_conditions_of(&self, id: NodeId, now: Instant) -> Result<(), Failure> {
        let Some(Some(stats)) = self.table.look(id, |member| member.health.stats().cloned()) else { return Ok(()) };
        let conditions = Conditions::of(&stats);
        let plan = |session: &mut StoreSession| {
            let unlogged_events = conditions.unlogged_events(&stats, &EventLog::read(State(session), id)?);
            Ok(EventLog::append(session, id, &unlogged_events, self.clock.unix_ms())?)
        };
        self.ledger.transact(plan).await?;
        self.table.update(id, |member| member.logged_conditions = Some((conditions, now)));
        Ok(())
    }
}

fn device_names(devices: &[wire::OfflineDevice]) -> Vec<&str> {
    devices.iter().map(|device| device.name.as_str()).collect()
}

/// Returns true if `node` has announced a planned stop, and `info` is from another boot with the same data.
fn is_back_from_planned_stop(node: &Node, info: &wire::NodeInfo) -> bool {
    node.maintenance.is_some_and(|maintenance| maintenance.until_joined)
        && (info.id == node.id.to_wire() && info.incarnation == node.incarnation.to_wire())
        && info.boot != node.boot.to_wire()
}

fn apply_reply(member: &mut Member, reply: HeartbeatReply, now: Instant) {
    match reply {
        HeartbeatReply::Full(boot, stats, damage) => {
            member.health.damage.refresh(damage);
            member.set_boot(boot);
            member.health.record_response(now, stats);
        }
        HeartbeatReply::Unchanged { version, volatile } => {
            member.health.record_unchanged_response(now, version, volatile);
        }
    }
}

fn validate_reply(node: &Node, response: wire::GetStatsResponse) -> Result<HeartbeatReply, String> {
    let damage = DamagePage::of(&response).map_err(|error| error.to_string())?;
    let wire::GetStatsResponse { sealed_chunks, refusing_writes, scrub, traffic, version, .. } = response;
    let (scrub, traffic) = (scrub.unwrap_or_default(), traffic.unwrap_or_default());
    let volatile = VolatileStats { sealed_chunks, scrub, traffic, disk_probe_age_s: response.disk_probe_age_s };
    if response.unchanged {
        return Ok(HeartbeatReply::Unchanged { version, volatile });
    }
    let info = response.node.ok_or("the heartbeat response has no node information")?;
    if info.id != node.id.as_bytes().as_slice() || info.incarnation != node.incarnation.as_bytes().as_slice() {
        return Err("a different node or incarnation responded at this address".to_owned());
    }
    let boot = BootId::from_wire(&info.boot).map_err(|error| error.to_string())?;
    let encryption = info.encryption();
    let wire::NodeInfo { program, devices, offline_devices, .. } = info;
    Ok(HeartbeatReply::Full(
        boot,
        Stats { program, encryption, devices, offline_devices, refusing_writes, volatile, version },
        damage,
    ))
}

/// Returns true if the node's conditions have not been logged since the election, or have changed and
/// `CONDITION_LOG_INTERVAL` has passed.
fn conditions_changed(member: &Member, now: Instant) -> bool {
    let Some(stats) = member.health.stats() else { return false };
    member.logged_conditions.is_none_or(|(logged_conditions, at)| {
        logged_conditions != Conditions::of(stats) && now.saturating_duration_since(at) >= CONDITION_LOG_INTERVAL
    })
}
