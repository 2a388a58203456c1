//! The jobs that poll the nodes and record their states. They are separate, so that a slow commit does not make a node
//! appear unresponsive.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use cairn_proto::ids::NodeId;
use cairn_proto::wire::NodeState;
use tokio::task::JoinSet;
use tonic::async_trait;

use super::Member;
use super::heartbeat_schedule::HeartbeatSchedule;
use super::manager::Nodes;
use crate::state::failure::Failure;
use crate::state::job::{Job, JobSpec};

/// Polls every node. Each node has at most one request in flight, and a slow node does not delay the others.
pub(crate) struct Heartbeats {
    nodes: Arc<Nodes>,
    schedule: HeartbeatSchedule,
    in_flight: JoinSet<NodeId>,
    /// The nodes whose first request since the election has not ended.
    unpolled: HashSet<NodeId>,
}

impl Heartbeats {
    pub(crate) fn new(nodes: Arc<Nodes>) -> Self {
        let wanted = |member: &Member| member.node.intended_state != NodeState::Removed;
        let unpolled: HashSet<NodeId> = nodes.table.filter_map(|member| wanted(member).then_some(member.node.id));
        let mut schedule = HeartbeatSchedule::new(nodes.clock.now(), nodes.timing.heartbeat);
        for id in &unpolled {
            schedule.poll_now(*id, nodes.clock.now());
        }
        Self { nodes, schedule, in_flight: JoinSet::new(), unpolled }
    }
}

#[async_trait]
impl Job for Heartbeats {
    fn spec(&self) -> JobSpec {
        JobSpec::new("heartbeats", self.nodes.timing.heartbeat).exact()
    }

    async fn work(&mut self) -> Result<Duration, Failure> {
        if self.unpolled.is_empty() {
            self.nodes.first_round_done.send_if_modified(|done| !std::mem::replace(done, true));
        }
        let now = self.nodes.clock.now();
        // A response or a join must not start a batch early.
        let is_due = self.schedule.next_wake().is_some_and(|due| due <= now);
        for id in if is_due { self.schedule.take_due(now) } else { Vec::new() } {
            if self.nodes.is_registered(id) {
                let nodes = Arc::clone(&self.nodes);
                self.in_flight.spawn(async move {
                    nodes.poll_node(id).await;
                    id
                });
            } else {
                // Keep a removed node on the schedule, because the removal may still be reverted.
                self.schedule.complete(id, now);
            }
        }
        Ok(self.schedule.next_wake().map_or(Duration::MAX, |due| due.saturating_duration_since(now)))
    }

    async fn wake(&mut self) {
        let Self { nodes, schedule, in_flight, unpolled } = self;
        tokio::select! {
            ids = nodes.newly_joined.next() => ids.iter().for_each(|id| schedule.poll_now(*id, nodes.clock.now())),
            Some(done) = in_flight.join_next() => match done {
                Ok(id) => {
                    schedule.complete(id, nodes.clock.now());
                    unpolled.remove(&id);
                }
                Err(error) => {
                    tracing::error!(%error, "heartbeat task failed");
                    schedule.complete_all(nodes.clock.now());
                    unpolled.clear();
                }
            },
        }
    }
}

/// Updates the node records from the results of the heartbeats.
pub(crate) struct RecordUpdates(pub(crate) Arc<Nodes>);

#[async_trait]
impl Job for RecordUpdates {
    fn spec(&self) -> JobSpec {
        JobSpec::new("updates of node records", self.0.timing.heartbeat)
    }

    async fn work(&mut self) -> Result<Duration, Failure> {
        self.0.record_changes().await;
        Ok(self.0.timing.heartbeat)
    }
}
