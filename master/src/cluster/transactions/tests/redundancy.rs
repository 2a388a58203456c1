//! Tests of open segments that lack a chunk.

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
    let expected = wire::DegradedSegment { sequence: 1, ended_boots, dead_boots: Vec::new(), has_free_node: true };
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
        let request = wire::ReplaceTargetRequest { open: Some(open), kept_nodes, avoid_nodes: Vec::new(), boots };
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
