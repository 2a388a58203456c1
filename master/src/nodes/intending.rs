use cairn_proto::ids::NodeId;
use cairn_proto::records::Node;
use cairn_proto::wire::NodeState;
use cairn_proto::{Refusal, wire};
use fail::fail_point;

use super::manager::Nodes;
use super::{Intent, Member, decide_intent};
use crate::failure::Failure;

impl Nodes {
    /// Sets a node's intended state. The record is durable when this returns.
    pub async fn set_intent(&self, id: NodeId, intent: Intent) -> Result<wire::NodeInfo, Failure> {
        let _writing = self.writing.lock().await;
        self.intend(id, intent).await
    }

    /// Returns a node to service if its maintenance has expired and was not renewed in the meantime.
    pub(super) async fn end_maintenance(&self, id: NodeId) -> Result<(), Failure> {
        let _writing = self.writing.lock().await;
        if self.table.get(id).is_some_and(|member| member.maintenance_is_over(self.clock.now())) {
            self.intend(id, Intent::Active).await?;
        }
        Ok(())
    }

    async fn intend(&self, id: NodeId, intent: Intent) -> Result<wire::NodeInfo, Failure> {
        loop {
            let unknown = || Refusal::InvalidRequest { why: format!("unknown node {id}") };
            let recorded = self.recorded(id)?.ok_or_else(unknown)?;
            let node = decide_intent(&recorded.record, intent, self.clock.unix_ms())?;
            if node != recorded.record {
                if !self.write(&node, Some(&recorded)).await? {
                    continue;
                }
                fail_point!("node-intent-recorded");
                let intended = node.intended_state.as_str_name();
                tracing::info!(node = %node.name, id = %node.id, intended, "changed a node's intended state");
            }
            self.table.intend(node, self.clock.now(), self.clock.unix_ms());
            return Ok(self.info(id).ok_or_else(unknown)?);
        }
    }

    /// Returns true if an open write has space reserved on the node.
    pub fn has_open_writes(&self, id: NodeId) -> bool {
        self.transactions.reserved_bytes(id) > 0
    }

    /// Returns the number of open writes that target the node.
    pub fn open_writes(&self, id: NodeId) -> usize {
        self.transactions.count_at(id)
    }

    /// Returns a node's current state.
    pub fn state_of(&self, member: &Member) -> NodeState {
        member.state(self.clock.now(), &self.timing)
    }

    /// Reverts the removal of a node by restoring the intended state in `before`.
    pub async fn reinstate(&self, before: &Node) -> Result<(), Failure> {
        let _writing = self.writing.lock().await;
        while let Some(recorded) = self.recorded(before.id)? {
            let node = Node {
                intended_state: before.intended_state,
                drained_from_bytes: before.drained_from_bytes,
                ..recorded.record.clone()
            };
            if self.write(&node, Some(&recorded)).await? {
                self.table.intend(node, self.clock.now(), self.clock.unix_ms());
                return Ok(());
            }
        }
        Ok(())
    }

    /// Returns the log index of the last write to a node's record, and the record.
    pub fn record_of(&self, id: NodeId) -> Result<Option<(u64, Node)>, Failure> {
        Ok(self.recorded(id)?.map(|found| (found.version, found.record)))
    }
}
