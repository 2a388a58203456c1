use std::collections::HashSet;
use std::sync::Arc;

use cairn_proto::ids::{BootId, NodeId, SegmentId};
use cairn_proto::records::Node;
use cairn_proto::wire::{self, NodeState};
use cairn_proto::{Refusal, WireRefusal};
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior, sleep_until};
use tokio_util::sync::CancellationToken;

use super::beats::BeatSchedule;
use super::health::{DamagedChunk, MovingStats, Stats};
use super::manager::Nodes;
use super::{Member, OrderError};

/// Maximum number of damaged chunks kept from one response. A node reports the rest once these are repaired.
const DAMAGED_CHUNKS_LIMIT: usize = 256;

/// A validated heartbeat response.
enum HeartbeatReply {
    Anew(BootId, Stats),
    /// Only the frequently changing stats were sent. The rest is unchanged since `version`.
    Unchanged {
        version: u64,
        moving: MovingStats,
    },
}

impl Nodes {
    /// Polls every node with heartbeat requests until `stop` is cancelled. Each node has at most one request in flight,
    /// and a slow node does not delay the others.
    pub async fn watch(self: Arc<Self>, stop: CancellationToken) {
        let mut asking: JoinSet<NodeId> = JoinSet::new();
        let wanted = |member: &Member| member.node.intended_state != NodeState::Removed;
        let mut first_round: HashSet<NodeId> = self.table.pick(|member| wanted(member).then_some(member.node.id));
        let mut beats = BeatSchedule::new(self.clock.now(), self.timing.heartbeat);
        for id in &first_round {
            beats.hurry(*id, self.clock.now());
        }
        loop {
            tokio::select! {
                () = stop.cancelled() => return,
                () = reached(beats.next_wake()) => self.ask_due(&mut beats, &mut asking),
                joined = self.newcomers.next() => joined.iter().for_each(|id| beats.hurry(*id, self.clock.now())),
                Some(done) = asking.join_next() => match done {
                    Ok(id) => {
                        beats.answered(id, self.clock.now());
                        first_round.remove(&id);
                    }
                    Err(error) => {
                        tracing::error!(%error, "heartbeat task failed");
                        beats.all_answered(self.clock.now());
                        first_round.clear();
                    }
                },
            }
            if first_round.is_empty() {
                self.first_round_done.send_if_modified(|done| !std::mem::replace(done, true));
            }
        }
    }

    fn ask_due(self: &Arc<Self>, beats: &mut BeatSchedule, asking: &mut JoinSet<NodeId>) {
        let now = self.clock.now();
        for id in beats.take_due(now) {
            if self.is_registered(id) {
                let nodes = Arc::clone(self);
                asking.spawn(async move {
                    nodes.ask(id).await;
                    id
                });
            } else {
                // Keep a removed node on the schedule, because the removal may still be reverted.
                beats.answered(id, now);
            }
        }
    }

    /// Updates the node records from the heartbeat results until `stop` is cancelled. Runs separately from the
    /// heartbeats, so that a slow commit does not make a node appear unresponsive.
    pub async fn keep_records(self: Arc<Self>, stop: CancellationToken) {
        let mut ticks = tokio::time::interval(self.timing.heartbeat);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                () = stop.cancelled() => return,
                _ = ticks.tick() => self.record_changes().await,
            }
        }
    }

    /// Polls every node once and records the resulting changes.
    #[cfg(test)]
    pub(crate) async fn round(&self) {
        let ids: Vec<NodeId> = self.table.pick(|member| Some(member.node.id));
        futures_util::future::join_all(ids.iter().map(|id| self.ask(*id))).await;
        self.first_round_done.send_replace(true);
        self.record_changes().await;
    }

    /// Sends one heartbeat request to a node. A response from a different node or incarnation counts as a miss, because
    /// that process has to join first.
    pub(super) async fn ask(&self, id: NodeId) {
        let Some(Member { node, health, .. }) = self.table.get(id) else { return };
        let answer = self.orders.get_stats(&node, health.known_version(), self.timing.suspect).await;
        match &answer {
            Ok(answer) => self.orders.guard().compare(&node.name, answer.told.as_ref()),
            // A format 1 node refuses a stale epoch instead of reporting its state mark.
            Err(OrderError::Refused(WireRefusal::Refused(Refusal::StaleOrder { .. }))) => {
                self.orders.guard().notice(&node.name, 0);
            }
            Err(_) => {}
        }
        let word = answer.map_err(|error| error.to_string()).and_then(|answer| checked(&node, answer));
        let now = self.clock.now();
        match word {
            Ok(word) => self.table.update(id, |member| {
                if member.node.incarnation == node.incarnation {
                    note(member, word, now);
                }
            }),
            Err(error) => {
                tracing::debug!(node = %node.name, %error, "heartbeat failed");
                self.table.update(id, |member| member.health.missed());
            }
        }
    }

    /// Writes changed node states to the node records, and changed conditions to the event logs.
    pub(super) async fn record_changes(&self) {
        self.record_states().await;
        self.note_conditions().await;
    }

    async fn record_states(&self) {
        let now = self.clock.now();
        let changed = |member: &Member| {
            let is_over = member.maintenance_is_over(now);
            let has_changed = member.recordable_state(now, &self.timing) != member.node.state;
            (is_over || has_changed).then(|| (member.node.id, member.node.name.clone(), is_over))
        };
        let changed: Vec<_> = self.table.pick(changed);
        for (id, name, is_over) in changed {
            if is_over && let Err(error) = self.end_maintenance(id).await {
                tracing::warn!(node = %name, %error, "cannot record the end of a maintenance");
            }
            if let Err(error) = self.record_state(id).await {
                tracing::warn!(node = %name, %error, "cannot record the state of a node");
            }
        }
    }
}

async fn reached(at: Option<Instant>) {
    match at {
        Some(at) => sleep_until(at).await,
        None => std::future::pending().await,
    }
}

fn note(member: &mut Member, word: HeartbeatReply, now: Instant) {
    match word {
        HeartbeatReply::Anew(boot, stats) => {
            member.answers_as(boot);
            member.health.heard(now, stats);
        }
        HeartbeatReply::Unchanged { version, moving } => member.health.heard_unchanged(now, version, moving),
    }
}

fn checked(node: &Node, answer: wire::GetStatsResponse) -> Result<HeartbeatReply, String> {
    let wire::GetStatsResponse { sealed_chunks, refusing_writes, scrub, traffic, version, .. } = answer;
    let (scrub, traffic) = (scrub.unwrap_or_default(), traffic.unwrap_or_default());
    let moving = MovingStats { sealed_chunks, scrub, traffic };
    if answer.unchanged {
        return Ok(HeartbeatReply::Unchanged { version, moving });
    }
    let info = answer.node.ok_or("the heartbeat response has no node information")?;
    if info.id != node.id.as_bytes().as_slice() || info.incarnation != node.incarnation.as_bytes().as_slice() {
        return Err("a different node or incarnation responded at this address".to_owned());
    }
    let boot = BootId::from_wire(&info.boot).map_err(|error| error.to_string())?;
    let damaged = |damaged: wire::DamagedChunk| {
        let segment = SegmentId::from_wire(&damaged.segment).ok()?;
        Some(DamagedChunk { segment, chunk: damaged.chunk_index as usize })
    };
    let damaged_chunks = answer.damaged.into_iter().take(DAMAGED_CHUNKS_LIMIT).filter_map(damaged).collect();
    let (program, devices) = (info.program, info.devices);
    Ok(HeartbeatReply::Anew(boot, Stats { program, devices, refusing_writes, moving, damaged_chunks, version }))
}
