//! Passes the results of the sweep to the next master, so that an election neither repeats a sweep nor forgets one.

use std::time::Duration;

use bytes::Bytes;

use super::OrphanSweep;
use crate::clock::{Clock, WallClock};
use crate::state::failure::Failure;
use crate::state::{encode, keys};
use crate::store::Command;

/// The record at [`keys::SWEPT_NODES`]. A node without an entry is due for a routine sweep.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub(super) struct SweptNodes {
    #[prost(message, repeated, tag = "1")]
    nodes: Vec<SweptNode>,
}

#[derive(Clone, PartialEq, Eq, prost::Message)]
struct SweptNode {
    #[prost(bytes = "bytes", tag = "1")]
    node: Bytes,
    /// The boot that was swept. Empty if the node may lack chunks.
    #[prost(bytes = "bytes", tag = "2")]
    boot: Bytes,
    #[prost(uint64, tag = "3")]
    at_ms: u64,
}

impl OrphanSweep {
    /// Applies the previous master's results. A wrong clock can only make a node due earlier than after `period`.
    pub(super) fn resume_swept(&mut self) {
        let (now, now_ms) = (self.context.clock.now(), self.context.clock.unix_ms());
        for member in self.context.nodes.table().all() {
            let (node, id) = (&member.node, member.node.id.to_wire());
            let Some(swept) = self.recorded.nodes.iter().find(|swept| swept.node == id) else { continue };
            if swept.boot == node.boot.to_wire() {
                let age = Duration::from_millis(now_ms.abs_diff(swept.at_ms));
                self.plan.mark_swept(node, now);
                self.plan.reschedule_by(node.id, now + self.period.saturating_sub(age));
                self.swept_at_ms.insert(node.id, swept.at_ms);
            } else {
                self.context.nodes.mark_uncompared(node.id);
            }
        }
    }

    /// Stores the results if they have changed. A sweep that had to keep orphans does not count.
    pub(super) async fn record_swept(&mut self) -> Result<(), Failure> {
        let (in_doubt, now, now_ms) =
            (self.context.nodes.nodes_in_doubt(), self.context.clock.now(), self.context.clock.unix_ms());
        let is_final = !self.was_older && !self.has_retained;
        let nodes = self.context.nodes.table().filter_map(|member| {
            let node = &member.node;
            if in_doubt.contains(&node.id) {
                return Some(SweptNode { node: node.id.to_wire(), ..SweptNode::default() });
            }
            let at_ms = *self.swept_at_ms.entry(node.id).or_insert(now_ms);
            let swept = SweptNode { node: node.id.to_wire(), boot: node.boot.to_wire(), at_ms };
            (is_final && self.plan.is_swept(node, now)).then_some(swept)
        });
        let record = SweptNodes { nodes };
        if record != self.recorded {
            let mut command = Command::new();
            command.put(keys::SWEPT_NODES, encode(&record));
            self.context.ledger.commit(command).await?;
            self.recorded = record;
        }
        Ok(())
    }
}
