//! Tests for the damaged chunks that nodes report.

use std::time::Duration;

use super::{damage_chunks, repair_after};
use crate::fakes::{KeyClient, TestCluster};

#[tokio::test(start_paused = true)]
async fn first_status_after_an_election_shows_reported_damage() {
    let world = TestCluster::new(6).await;
    world.put(world.session().await, 1, "a").await;
    world.sweep().await;
    damage_chunks(&world, "a", &[0]).await;
    let world = world.elect_again_without_polling();
    world.leader.repair.scan().await.unwrap();
    assert!(!world.leader.repair.is_backlog_provisional());
    world.poll_nodes().await;
    assert!(world.leader.status().await.unwrap().counting_repairs);
    world.leader.repair.scan().await.unwrap();
    let status = world.leader.status().await.unwrap();
    assert_eq!((status.counting_repairs, status.pending_repairs), (false, 1));
}

#[tokio::test(start_paused = true)]
async fn heartbeats_report_all_findings_although_none_is_repaired() {
    let client = KeyClient::new(Duration::ZERO).await;
    for key in (0..10).map(|number| number.to_string()) {
        client.put(&key).await.unwrap();
        damage_chunks(&client.world, &key, &[0, 1, 2, 3, 4, 5]).await;
    }
    for expected in [(4, true), (8, true), (10, false), (10, false)] {
        client.world.poll_nodes().await;
        let status = client.world.leader.status().await.unwrap();
        assert_eq!((status.lost_blobs, status.counts_age_s.is_some()), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn failed_repair_does_not_precede_a_less_urgent_one() {
    let world = TestCluster::new(6).await;
    let (session, job) = (world.session().await, &world.leader.repair);
    world.put(session, 1, "lost").await;
    let repairable = world.put(session, 2, "repairable").await.sealed.unwrap();
    for number in damage_chunks(&world, "lost", &[0, 1, 2]).await {
        world.nodes.with(number, |node| node.fail_rebuilds = true);
    }
    repair_after(&world, Duration::from_secs(1)).await;
    damage_chunks(&world, "repairable", &[0]).await;
    tokio::time::advance(Duration::from_secs(6)).await;
    world.poll_nodes().await;
    job.scan().await.unwrap();
    assert_eq!(job.take().unwrap().segments, [super::id_of(&repairable)]);
    assert!(job.take().is_some(), "the failed repair is due too");
}
