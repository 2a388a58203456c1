//! Tests of open segments that lack a chunk or are poorly spread.

use std::time::Duration;

use cairn_proto::ids::{BootId, SessionId};
use cairn_proto::wire::{self, NodeRole};

use super::{heartbeat, named};
use crate::fakes::TestCluster;

/// Builds a report in which the first node has `role` and the other nodes hold their chunks.
fn report(session: SessionId, opened: &wire::OpenTransactionResponse, role: NodeRole) -> wire::OpenTransactionState {
    let mut roles = vec![NodeRole::Holds.into(); 6];
    roles[0] = role.into();
    let boots = opened.targets.iter().map(|target| target.boot.clone()).collect();
    wire::OpenTransactionState { chunks: 6, boots, roles, ..named(session, 1, opened, false) }
}

fn degraded(world: &TestCluster, session: SessionId, report: wire::OpenTransactionState) -> Vec<wire::DegradedSegment> {
    world.leader.heartbeat(heartbeat(session, vec![report])).unwrap().degraded
}

async fn restoring_and_degraded(world: &TestCluster) -> (u64, u64) {
    let status = world.leader.status().await.unwrap();
    (status.restoring_writes, status.degraded_writes)
}

#[tokio::test(start_paused = true)]
async fn node_restart_degrades_a_write_until_the_chunk_is_restored() {
    let world = TestCluster::new(6).await;
    let session = world.session().await;
    let mut opened = world.open(session, 1, "a", false).await.unwrap();
    assert_eq!(restoring_and_degraded(&world).await, (0, 0));
    let boot = BootId::generate();
    world.nodes.with(opened.targets[0].id[0], |node| node.boot = boot);
    world.poll_nodes().await;
    assert_eq!(restoring_and_degraded(&world).await, (1, 0));

    let ended_boots = vec![opened.targets[0].boot.clone()];
    let expected = wire::DegradedSegment { sequence: 1, ended_boots, has_free_node: true, ..Default::default() };
    assert_eq!(degraded(&world, session, report(session, &opened, NodeRole::Holds)), [expected]);
    opened.targets[0].boot = boot.to_wire();
    degraded(&world, session, report(session, &opened, NodeRole::Filling));
    assert_eq!(restoring_and_degraded(&world).await, (1, 0));
    assert_eq!(degraded(&world, session, report(session, &opened, NodeRole::Holds)), []);
    assert_eq!(restoring_and_degraded(&world).await, (0, 0));
}

#[tokio::test(start_paused = true)]
async fn a_dead_node_is_reported_and_counts_as_restoring_only_with_a_free_node() {
    for (nodes, counts) in [(6, (0, 1)), (7, (1, 0))] {
        let world = TestCluster::new(nodes).await;
        let session = world.session().await;
        let opened = world.open(session, 1, "a", false).await.unwrap();
        world.nodes.with(opened.targets[0].id[0], |node| node.up = false);
        tokio::time::advance(Duration::from_secs(5)).await;
        world.poll_nodes().await;
        let found = degraded(&world, session, report(session, &opened, NodeRole::Holds));
        assert_eq!(found[0].dead_boots, [opened.targets[0].boot.clone()]);
        assert_eq!(restoring_and_degraded(&world).await, counts);
    }
}

#[tokio::test(start_paused = true)]
async fn a_reusable_node_is_chosen_only_if_no_other_is_free() {
    for (nodes, is_reused) in [(6, true), (7, false)] {
        let world = TestCluster::new(nodes).await;
        let session = world.session().await;
        let opened = world.open(session, 1, "a", false).await.unwrap();
        assert_eq!(degraded(&world, session, report(session, &opened, NodeRole::Lost))[0].has_free_node, !is_reused);
        let open = report(session, &opened, NodeRole::Reusable);
        assert!(degraded(&world, session, open.clone())[0].has_free_node);
        let (kept_nodes, boots) = (open.nodes[1..].to_vec(), open.boots.clone());
        let request = wire::ReplaceTargetRequest { open: Some(open), kept_nodes, boots, ..Default::default() };
        let target = world.leader.replace_target(request.try_into().unwrap()).await.unwrap().target.unwrap();
        assert_eq!(target.id == opened.targets[0].id, is_reused);
    }
}

#[tokio::test(start_paused = true)]
async fn a_new_master_awaits_the_reports_of_sessions_for_a_limited_time() {
    let world = TestCluster::new(6).await;
    let (live, _dead) = (world.session().await, world.session().await);
    let world = world.elect_again().await;
    assert_eq!(world.leader.status().await.unwrap().unreported_sessions, 2);
    world.heartbeat(live).unwrap();
    assert_eq!(world.leader.status().await.unwrap().unreported_sessions, 1);
    tokio::time::advance(Duration::from_secs(5)).await;
    assert_eq!(world.leader.status().await.unwrap().unreported_sessions, 0);
}

/// Opens a segment while the first of three hosts, with nodes 1 to 3, is down, and then lets that host return.
async fn open_on_two_hosts() -> (TestCluster, SessionId, wire::OpenTransactionState) {
    let world = TestCluster::new(0).await;
    for number in 1..=9_u8 {
        let locality = vec![wire::Label { key: "host".to_owned(), value: number.div_ceil(3).to_string() }];
        world.leader.nodes.join(None, wire::NodeInfo { locality, ..world.nodes.add(number) }).await.unwrap();
    }
    (1..=3).for_each(|number| world.nodes.with(number, |node| node.up = false));
    world.poll_nodes().await;
    let session = world.session().await;
    let opened = world.open(session, 1, "a", false).await.unwrap();
    assert_eq!(restoring_and_degraded(&world).await, (0, 0));
    (1..=3).for_each(|number| world.nodes.with(number, |node| node.up = true));
    world.poll_nodes().await;
    let open = report(session, &opened, NodeRole::Holds);
    (world, session, wire::OpenTransactionState { moves_chunks: true, code_chunks: Some(2), ..open })
}

fn add_node(open: &mut wire::OpenTransactionState, node: wire::NodeInfo, role: NodeRole) {
    open.nodes.push(node.id);
    open.boots.push(node.boot);
    open.roles.push(role.into());
}

/// Moves the chunk that the heartbeat response names. Returns the number of its new node, if the master offers one.
async fn move_chunk(world: &TestCluster, open: &mut wire::OpenTransactionState, avoid: &[u8]) -> Option<u8> {
    let crowded = degraded(world, SessionId(open.transaction?.session), open.clone()).pop()?.crowded_node;
    let from = open.nodes.iter().position(|node| *node == crowded)?;
    let kept = open.nodes.iter().zip(open.roles()).filter(|(node, role)| **node != crowded && *role == NodeRole::Holds);
    let request = wire::ReplaceTargetRequest {
        open: Some(open.clone()),
        kept_nodes: kept.map(|(node, _)| node.clone()).collect(),
        avoid_nodes: avoid.iter().map(|number| world.nodes.info(*number).id).collect(),
        moves_chunk: true,
        ..Default::default()
    };
    let target = world.leader.replace_target(request.try_into().unwrap()).await.unwrap().target.unwrap();
    let number = *target.id.first()?;
    open.roles[from] = NodeRole::Reusable.into();
    add_node(open, target, NodeRole::Holds);
    Some(number)
}

#[tokio::test(start_paused = true)]
async fn a_poorly_spread_write_is_restoring_until_two_chunks_have_moved() {
    let (world, _, mut open) = open_on_two_hosts().await;
    assert_eq!(move_chunk(&world, &mut open, &[1, 2, 3]).await, None);
    for _ in 0..2 {
        assert!(matches!(move_chunk(&world, &mut open, &[]).await, Some(1..=3)));
        assert_eq!(restoring_and_degraded(&world).await, (1, 0));
    }
    assert_eq!(move_chunk(&world, &mut open, &[]).await, None);
    assert_eq!(restoring_and_degraded(&world).await, (0, 0));
}

#[tokio::test(start_paused = true)]
async fn chunks_move_to_used_nodes_only_if_they_are_reusable() {
    for (role, moves) in [(NodeRole::Reusable, true), (NodeRole::Lost, false)] {
        let (world, _, mut open) = open_on_two_hosts().await;
        (1..=3).for_each(|number| add_node(&mut open, world.nodes.info(number), role));
        assert_eq!(move_chunk(&world, &mut open, &[]).await.is_some(), moves);
    }
}

#[tokio::test(start_paused = true)]
async fn a_reusable_node_is_preferred_to_one_that_the_client_avoids() {
    let (world, _, mut open) = open_on_two_hosts().await;
    open.roles[0] = NodeRole::Reusable.into();
    let request = wire::ReplaceTargetRequest {
        open: Some(open.clone()),
        kept_nodes: open.nodes[1..].to_vec(),
        avoid_nodes: (1..=3).map(|number| world.nodes.info(number).id).collect(),
        ..Default::default()
    };
    let target = world.leader.replace_target(request.try_into().unwrap()).await.unwrap().target.unwrap();
    assert_eq!(target.id, open.nodes[0]);
}

#[tokio::test(start_paused = true)]
async fn a_poorly_spread_write_of_an_older_client_is_degraded() {
    let (world, session, open) = open_on_two_hosts().await;
    degraded(&world, session, wire::OpenTransactionState { moves_chunks: false, code_chunks: None, ..open });
    assert_eq!(restoring_and_degraded(&world).await, (0, 1));
}

#[tokio::test(start_paused = true)]
async fn a_poorly_spread_prepared_write_counts_until_it_expires() {
    let (world, session, _) = open_on_two_hosts().await;
    world.heartbeat(session).unwrap();
    assert_eq!(restoring_and_degraded(&world).await, (1, 0));
    tokio::time::advance(Duration::from_secs(5)).await;
    world.poll_nodes().await;
    world.heartbeat(session).unwrap();
    assert_eq!(restoring_and_degraded(&world).await, (0, 0));
}
