use std::cmp::Reverse;

use cairn_proto::wire::{self, NodeState};

use super::events::EventLog;
use super::{Member, Nodes};
use crate::failure::Failure;
use crate::state::State;

/// Maximum number of events in one response.
const EVENTS_LIMIT: usize = 64;

impl Nodes {
    /// Returns each node's client traffic, and up to `events` of the latest events of all nodes, including removed
    /// nodes.
    pub fn activity(&self, events: usize) -> Result<wire::GetActivityResponse, Failure> {
        let traffic = |member: &Member| {
            let stats = member.health.stats().filter(|_| member.node.intended_state != NodeState::Removed)?;
            Some(wire::NodeTraffic { node: member.node.id.to_wire(), traffic: Some(stats.moving.traffic) })
        };
        let traffic = self.table.pick(traffic);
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

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use cairn_proto::wire::{NodeEvent, NodeEventKind};

    use crate::fakes::World;

    #[tokio::test(start_paused = true)]
    async fn events_of_all_nodes_come_latest_first_and_traffic_with_every_heartbeat() {
        let world = World::new(3).await;
        let activity = |events| world.leader.nodes().activity(events).unwrap();
        let before = activity(0);
        assert_eq!((before.traffic.len(), before.events.len()), (3, 0));
        world.nodes.with(2, |node| node.up = false);
        for _ in 0..2 {
            tokio::time::advance(Duration::from_secs(3)).await;
            world.hear_nodes().await;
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
