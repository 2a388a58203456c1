//! Tests for the node event log, including across elections.

use std::time::Duration;

use cairn_proto::ids::{BootId, ClusterId, IncarnationId, NodeId, SegmentId};
use cairn_proto::wire::{NodeEvent, NodeEventKind, NodeState};

use super::event_log::EVENTS_LIMIT;
use crate::fakes::TestCluster;
use crate::state::keys;

fn id(number: u8) -> NodeId {
    NodeId::from_bytes([number; 16])
}

fn events(world: &TestCluster, number: u8) -> Vec<NodeEvent> {
    world.leader.nodes.events(id(number)).unwrap()
}

fn kinds(world: &TestCluster, number: u8) -> Vec<NodeEventKind> {
    events(world, number).iter().map(NodeEvent::kind).collect()
}

async fn after(world: &TestCluster, seconds: u64) {
    tokio::time::advance(Duration::from_secs(seconds)).await;
    world.poll_nodes().await;
}

#[tokio::test(start_paused = true)]
async fn election_neither_loses_nor_duplicates_events() {
    let world = TestCluster::new(2).await;
    world.nodes.with(1, |node| node.up = false);
    after(&world, 3).await;
    after(&world, 3).await;
    let died = [NodeEventKind::Joined, NodeEventKind::Missed, NodeEventKind::Dead];
    assert_eq!(kinds(&world, 1), died);
    let world = world.elect_again().await;
    after(&world, 3).await;
    after(&world, 3).await;
    assert_eq!((kinds(&world, 1), kinds(&world, 2)), (died.to_vec(), vec![NodeEventKind::Joined]));
    world.nodes.with(1, |node| {
        node.up = true;
        node.boot = BootId::generate();
    });
    world.leader.nodes.join(None, world.nodes.info(1)).await.unwrap();
    after(&world, 1).await;
    assert_eq!(kinds(&world, 1), [died.as_slice(), &[NodeEventKind::Back]].concat());
    assert!(events(&world, 1).iter().all(|event| event.at_ms > 0));
}

#[tokio::test(start_paused = true)]
async fn recovery_of_suspect_node_is_logged() {
    let world = TestCluster::new(1).await;
    world.nodes.with(1, |node| node.up = false);
    after(&world, 3).await;
    world.nodes.with(1, |node| node.up = true);
    after(&world, 1).await;
    assert_eq!(kinds(&world, 1), [NodeEventKind::Joined, NodeEventKind::Missed, NodeEventKind::Back]);
}

#[tokio::test(start_paused = true)]
async fn planned_stop_and_data_loss_are_logged() {
    let world = TestCluster::new(1).await;
    let boot = world.nodes.with(1, |node| node.boot);
    world.leader.nodes.leave(id(1), boot, Some(Duration::from_mins(1))).await.unwrap();
    world.nodes.with(1, |node| {
        node.boot = BootId::generate();
        node.incarnation = IncarnationId::generate();
    });
    world.leader.nodes.join(None, world.nodes.info(1)).await.unwrap();
    let reported = [
        NodeEventKind::Joined,
        NodeEventKind::Maintenance,
        NodeEventKind::Stopping,
        NodeEventKind::NewData,
        NodeEventKind::InService,
    ];
    assert_eq!(kinds(&world, 1), reported);
}

#[tokio::test(start_paused = true)]
async fn maintenance_drain_and_removal_are_logged_as_node_events() {
    let world = TestCluster::new(8).await;
    let set = async |wanted| {
        world.leader.administration.set_intent(id(1), wanted, Duration::from_mins(10)).await.unwrap();
        after(&world, 1).await;
    };
    set(NodeState::Maintenance).await;
    set(NodeState::Active).await;
    set(NodeState::Draining).await;
    world.leader.repair.round().await.unwrap();
    world.leader.administration.remove(id(1), false).await.unwrap();
    let reported = [
        NodeEventKind::Joined,
        NodeEventKind::Maintenance,
        NodeEventKind::InService,
        NodeEventKind::Draining,
        NodeEventKind::Removed,
    ];
    assert_eq!(kinds(&world, 1), reported);
}

#[tokio::test(start_paused = true)]
async fn refused_joins_are_logged_once_per_cause_and_only_for_known_nodes() {
    let world = TestCluster::new(1).await;
    let mut copy = world.nodes.info(1);
    copy.address = "127.0.0.1:9999".to_owned();
    copy.boot = BootId::generate().to_wire();
    let foreign = ClusterId::generate();
    for _ in 0..3 {
        world.leader.nodes.join(None, copy.clone()).await.unwrap_err();
        world.leader.nodes.join(Some(foreign), world.nodes.info(1)).await.unwrap_err();
    }
    let reported = events(&world, 1);
    let refused: Vec<&NodeEvent> = reported.iter().filter(|event| event.kind() == NodeEventKind::Refused).collect();
    assert!(refused[0].detail.contains("127.0.0.1:9999") && refused[0].detail.contains("was copied"), "{reported:?}");
    assert_eq!(refused.len(), 2, "{reported:?}");
    let stranger = world.nodes.add(2);
    world.leader.nodes.join(Some(ClusterId::generate()), stranger).await.unwrap_err();
    assert_eq!(world.count(keys::NODE_EVENTS), 1);
}

#[tokio::test(start_paused = true)]
async fn start_and_end_of_conditions_are_logged() {
    let world = TestCluster::new(1).await;
    let segment = SegmentId::generate();
    world.nodes.with(1, |node| {
        node.damaged.insert(segment, 0);
        node.refusing_writes = "3 of its limit of 3 bytes are used".to_owned();
    });
    after(&world, 11).await;
    after(&world, 11).await;
    let begun = [NodeEventKind::Joined, NodeEventKind::Damaged, NodeEventKind::WritesRefused];
    assert_eq!(kinds(&world, 1), begun);
    let world = world.elect_again().await;
    after(&world, 11).await;
    assert_eq!(kinds(&world, 1), begun, "a new master must not log the conditions again");
    world.nodes.with(1, |node| {
        node.damaged.clear();
        node.refusing_writes.clear();
    });
    let world = world.elect_again().await;
    let ended = [NodeEventKind::Repaired, NodeEventKind::WritesTaken];
    assert_eq!(kinds(&world, 1), [begun.as_slice(), &ended].concat());
}

#[tokio::test(start_paused = true)]
async fn flapping_condition_is_rate_limited_and_log_is_bounded() {
    let world = TestCluster::new(1).await;
    after(&world, 11).await;
    for second in 0..20 {
        world.nodes.with(1, |node| node.refusing_writes = if second % 2 == 0 { "full" } else { "" }.to_owned());
        after(&world, 1).await;
    }
    assert!(kinds(&world, 1).len() <= 4, "{:?}", kinds(&world, 1));
    for _ in 0..EVENTS_LIMIT {
        world.nodes.with(1, |node| node.boot = BootId::generate());
        world.leader.nodes.join(None, world.nodes.info(1)).await.unwrap();
    }
    assert_eq!(kinds(&world, 1), [NodeEventKind::Back; EVENTS_LIMIT]);
}

#[tokio::test(start_paused = true)]
async fn restart_is_logged_once_if_heartbeat_precedes_join() {
    let world = TestCluster::new(1).await;
    world.nodes.with(1, |node| node.up = false);
    after(&world, 6).await;
    world.nodes.with(1, |node| {
        node.up = true;
        node.boot = BootId::generate();
    });
    after(&world, 1).await;
    world.leader.nodes.join(None, world.nodes.info(1)).await.unwrap();
    after(&world, 1).await;
    let reported = events(&world, 1);
    assert_eq!(kinds(&world, 1), [NodeEventKind::Joined, NodeEventKind::Dead, NodeEventKind::Back], "{reported:?}");
    assert!(reported[2].detail.contains("restarted"), "{reported:?}");
}
