//! Tests for joins, shutdowns and missed heartbeats, and their effect on node records.

use std::sync::Arc;
use std::time::Duration;

use cairn_proto::Refusal;
use cairn_proto::ids::{ClusterId, IncarnationId, NodeId};
use cairn_proto::wire::NodeState;

use super::Heartbeats;
use crate::fakes::{TestCluster, refusal};
use crate::state::job::Job;
use crate::state::{State, keys};
use crate::store::Store;

fn id(number: u8) -> NodeId {
    NodeId::from_bytes([number; 16])
}

fn recorded(world: &TestCluster, number: u8) -> (NodeState, u64) {
    let view = world.store.view().unwrap();
    let found = State(view.as_ref()).node(id(number)).unwrap().unwrap();
    (found.record.state, found.version)
}

#[tokio::test(start_paused = true)]
async fn node_record_is_written_only_on_state_change() {
    let world = TestCluster::new(3).await;
    let (state, version) = recorded(&world, 1);
    assert_eq!(state, NodeState::Active);
    for _ in 0..5 {
        tokio::time::advance(Duration::from_secs(1)).await;
        world.poll_nodes().await;
    }
    world.leader.nodes.join(None, world.nodes.info(1)).await.unwrap();
    assert_eq!(recorded(&world, 1), (NodeState::Active, version));
    world.nodes.with(1, |node| node.up = false);
    tokio::time::advance(Duration::from_secs(3)).await;
    world.poll_nodes().await;
    assert_eq!(recorded(&world, 1).0, NodeState::Suspect);
    tokio::time::advance(Duration::from_secs(3)).await;
    world.poll_nodes().await;
    assert_eq!(recorded(&world, 1).0, NodeState::Dead);
    world.nodes.with(1, |node| node.up = true);
    world.poll_nodes().await;
    assert_eq!(recorded(&world, 1).0, NodeState::Active);
}

#[tokio::test(start_paused = true)]
async fn confirmed_failure_does_not_cover_a_later_outage() {
    let world = TestCluster::new(1).await;
    let (nodes, outage) = (&world.leader.nodes, Duration::from_secs(6));
    let reason = || nodes.candidates_for_writers(cairn_proto::records::Pool::DEFAULT).1.concat();
    tokio::time::advance(outage).await;
    let first = nodes.failing_nodes();
    nodes.confirm_failures(first.clone());
    assert!(reason().contains("dead"), "{}", reason());
    world.poll_nodes().await;
    nodes.confirm_failures(first);
    tokio::time::advance(outage).await;
    assert!(reason().contains("not answering"), "{}", reason());
}

#[tokio::test(start_paused = true)]
async fn stopped_node_is_suspect_until_it_rejoins() {
    let world = TestCluster::new(3).await;
    let boot = world.nodes.with(1, |node| node.boot);
    world.leader.nodes.leave(id(1), boot, None).await.unwrap();
    world.poll_nodes().await;
    assert_eq!(recorded(&world, 1).0, NodeState::Suspect);
    world.nodes.with(1, |node| node.boot = cairn_proto::ids::BootId::generate());
    world.leader.nodes.join(None, world.nodes.info(1)).await.unwrap();
    world.poll_nodes().await;
    assert_eq!(recorded(&world, 1).0, NodeState::Active);
    world.leader.nodes.leave(id(1), boot, None).await.unwrap();
    assert_eq!(recorded(&world, 1).0, NodeState::Active, "a shutdown notice from an earlier boot must be ignored");
}

#[tokio::test(start_paused = true)]
async fn restarted_node_is_active_if_heartbeat_precedes_join() {
    let world = TestCluster::new(1).await;
    let boot = world.nodes.with(1, |node| node.boot);
    world.leader.nodes.leave(id(1), boot, None).await.unwrap();
    world.nodes.with(1, |node| node.boot = cairn_proto::ids::BootId::generate());
    world.poll_nodes().await;
    world.leader.nodes.join(None, world.nodes.info(1)).await.unwrap();
    world.poll_nodes().await;
    assert_eq!(recorded(&world, 1).0, NodeState::Active);
}

#[tokio::test(start_paused = true)]
async fn planned_stop_ends_with_a_restart_even_if_the_node_joins_another_master() {
    let world = TestCluster::new(1).await;
    let boot = world.nodes.with(1, |node| node.boot);
    world.leader.nodes.leave(id(1), boot, Some(Duration::from_hours(1))).await.unwrap();
    let intended = || world.leader.nodes.info(id(1)).unwrap().intended_state();
    world.poll_nodes().await;
    assert_eq!(intended(), NodeState::Maintenance);
    world.nodes.with(1, |node| node.boot = cairn_proto::ids::BootId::generate());
    world.poll_nodes().await;
    assert_eq!(intended(), NodeState::Active);
    world.poll_nodes().await;
    assert_eq!(world.leader.nodes.candidates().0.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn node_stays_writable_when_same_process_rejoins() {
    let world = TestCluster::new(1).await;
    world.poll_nodes().await;
    world.leader.nodes.join(None, world.nodes.info(1)).await.unwrap();
    let (candidates, missing) = world.leader.nodes.candidates();
    assert_eq!((candidates.len(), missing), (1, Vec::new()));
    world.nodes.with(1, |node| node.boot = cairn_proto::ids::BootId::generate());
    world.leader.nodes.join(None, world.nodes.info(1)).await.unwrap();
    let (candidates, missing) = world.leader.nodes.candidates();
    assert_eq!(
        (candidates.len(), missing.len()),
        (0, 1),
        "a restarted node is not writable before its first heartbeat"
    );
}

#[tokio::test(start_paused = true)]
async fn a_node_of_another_cluster_is_refused() {
    let world = TestCluster::new(1).await;
    let info = world.nodes.add(2);
    let refused = refusal(world.leader.nodes.join(Some(ClusterId::generate()), info).await);
    assert!(matches!(refused, Refusal::ForeignCluster { .. }), "{refused}");
    assert_eq!(world.leader.nodes.table().len(), 1);
}

#[tokio::test(start_paused = true)]
async fn copied_node_is_refused_while_original_is_running() {
    let world = TestCluster::new(2).await;
    let mut copy = world.nodes.info(1);
    copy.address = "127.0.0.1:9999".to_owned();
    copy.boot = cairn_proto::ids::BootId::generate().to_wire();
    let refused = refusal(world.leader.nodes.join(None, copy.clone()).await);
    assert!(matches!(refused, Refusal::InvalidRequest { .. }), "{refused}");
    world.nodes.with(1, |node| node.stuck = true);
    world.leader.nodes.join(None, copy).await.unwrap();
    assert_eq!(world.leader.nodes.info(id(1)).unwrap().address, "127.0.0.1:9999");
}

#[tokio::test(start_paused = true)]
async fn heartbeats_of_wiped_node_are_ignored_until_it_rejoins() {
    let world = TestCluster::new(2).await;
    world.nodes.with(1, |node| node.incarnation = IncarnationId::generate());
    tokio::time::advance(Duration::from_secs(6)).await;
    world.poll_nodes().await;
    assert_eq!(recorded(&world, 1).0, NodeState::Dead);
    world.leader.nodes.join(None, world.nodes.info(1)).await.unwrap();
    world.poll_nodes().await;
    assert_eq!(recorded(&world, 1).0, NodeState::Active);
}

#[tokio::test(start_paused = true)]
async fn running_node_of_an_earlier_release_is_not_used_until_it_is_upgraded() {
    let world = TestCluster::new(2).await;
    world.nodes.with(1, |node| node.program = "0.6.0");
    tokio::time::advance(Duration::from_secs(6)).await;
    world.poll_nodes().await;
    assert_eq!([recorded(&world, 1).0, recorded(&world, 2).0], [NodeState::Dead, NodeState::Active]);
    let log = world.store.view().unwrap().get(&keys::node_events(id(1))).unwrap().unwrap().value;
    assert!(String::from_utf8_lossy(&log).contains("node-1 runs Cairn 0.6.0"));
    world.nodes.with(1, |node| node.program = cairn_proto::VERSION);
    world.poll_nodes().await;
    assert_eq!(recorded(&world, 1).0, NodeState::Active);
}

#[tokio::test(start_paused = true)]
async fn election_restarts_node_timeouts() {
    let world = TestCluster::new(2).await;
    world.nodes.with(1, |node| node.up = false);
    tokio::time::advance(Duration::from_secs(4)).await;
    let world = world.elect_again().await;
    let state = || {
        let members = world.leader.nodes.members_with_state();
        members.into_iter().find(|(member, _)| member.node.id == id(1)).unwrap().1
    };
    tokio::time::advance(Duration::from_secs(4)).await;
    assert_eq!(state(), NodeState::Suspect, "only the 4 s since the election should count");
    tokio::time::advance(Duration::from_secs(1)).await;
    assert_eq!(state(), NodeState::Dead);
}

#[tokio::test(start_paused = true)]
async fn stuck_nodes_do_not_delay_writes_after_first_heartbeat_round() {
    let world = TestCluster::new(7).await.elect_again_without_polling();
    let _jobs = world.leader.start_jobs();
    world.nodes.with(1, |node| node.stuck = true);
    tokio::time::sleep(Duration::from_millis(700)).await;
    world.nodes.with(2, |node| node.stuck = true);
    tokio::time::sleep(Duration::from_secs(5)).await;
    let session = world.session().await;
    let start = tokio::time::Instant::now();
    assert!(world.open(session, 1, "a", false).await.is_ok());
    assert!(start.elapsed() < Duration::from_millis(100), "{:?}", start.elapsed());
}

#[tokio::test(start_paused = true)]
async fn stuck_node_does_not_delay_other_heartbeats() {
    let world = TestCluster::new(3).await;
    world.nodes.with(2, |node| node.stuck = true);
    let jobs = world.leader.start_jobs();
    tokio::time::sleep(Duration::from_secs(8)).await;
    let states = [1, 2, 3].map(|number| world.leader.nodes.info(id(number)).unwrap().state());
    assert_eq!(states, [NodeState::Active, NodeState::Dead, NodeState::Active]);
    assert_eq!(recorded(&world, 2).0, NodeState::Dead);
    jobs.stop().await;
    assert_eq!(Arc::strong_count(&world.leader), 1);
}

#[tokio::test(start_paused = true)]
async fn election_does_not_rewrite_unchanged_node_records() {
    let world = TestCluster::new(3).await;
    world.nodes.with(2, |node| node.up = false);
    tokio::time::advance(Duration::from_secs(6)).await;
    world.poll_nodes().await;
    let before = [1, 2, 3].map(|number| recorded(&world, number));
    assert_eq!(before.map(|(state, _)| state), [NodeState::Active, NodeState::Dead, NodeState::Active]);
    let world = world.elect_again().await;
    for _ in 0..2 {
        tokio::time::advance(Duration::from_secs(3)).await;
        world.poll_nodes().await;
    }
    assert_eq!([1, 2, 3].map(|number| recorded(&world, number)), before);
}

#[tokio::test(start_paused = true)]
async fn heartbeat_omits_unchanged_stats() {
    let world = TestCluster::new(1).await;
    world.poll_nodes().await;
    world.poll_nodes().await;
    let beats = || world.nodes.with(1, |node| (node.beats, node.unchanged_heartbeats));
    assert_eq!(beats(), (3, 2));
    world.nodes.with(1, |node| node.refusing_writes = "full".to_owned());
    world.poll_nodes().await;
    assert_eq!(beats(), (4, 2));
    assert_eq!(world.leader.nodes.candidates().1, ["node-1 (full)"]);
    let world = world.elect_again().await;
    assert_eq!(world.nodes.with(1, |node| node.unchanged_heartbeats), 2, "a new master should request full stats");
    assert_eq!(world.leader.nodes.candidates().1, ["node-1 (full)"]);
}

#[tokio::test(start_paused = true)]
async fn join_polls_only_the_joining_node() {
    let world = TestCluster::new(2).await.elect_again_without_polling();
    let _jobs = world.leader.start_jobs();
    tokio::time::sleep(Duration::from_millis(100)).await;
    let beats = |number| world.nodes.with(number, |node| node.beats);
    let before = [1, 2].map(beats);
    for _ in 0..20 {
        world.leader.nodes.join(None, world.nodes.info(1)).await.unwrap();
        tokio::time::sleep(Duration::from_millis(15)).await;
    }
    assert!(beats(1) >= before[0] + 15, "each join should trigger a heartbeat");
    assert!(beats(2) <= before[1] + 1, "300 ms is less than one heartbeat interval");
}

#[tokio::test(start_paused = true)]
async fn confirmation_detects_a_crash_or_restart_before_the_next_heartbeat() {
    let world = TestCluster::new(3).await;
    world.nodes.with(1, |node| node.up = false);
    world.nodes.with(2, |node| node.boot = cairn_proto::ids::BootId::generate());
    for (number, expected) in [(1, NodeState::Suspect), (2, NodeState::Suspect), (3, NodeState::Active)] {
        let mut listed = world.leader.nodes.info(id(number)).unwrap();
        assert_eq!(listed.state(), NodeState::Active);
        world.leader.nodes.confirm_running(&mut listed, false).await;
        assert_eq!(listed.state(), expected, "node {number}");
    }
}

#[tokio::test(start_paused = true)]
async fn first_round_waits_only_if_there_are_nodes() {
    for (count, is_done) in [(0, true), (1, false)] {
        let world = TestCluster::new(count).await.elect_again_without_polling();
        Heartbeats::new(Arc::clone(&world.leader.nodes)).work().await.unwrap();
        assert_eq!(world.leader.nodes.is_first_round_done(), is_done);
    }
}
