//! Tests of placement and repair while some hosts cannot reach each other. Each node has a host of its own.

use super::{DEAD, GRACE_EXPIRED, nodes_of, repair_after, segment_of};
use crate::fakes::TestCluster;

const FILES: u64 = 20;

async fn add_hosts(world: &TestCluster, numbers: impl IntoIterator<Item = u8>) {
    for number in numbers {
        world.leader.nodes.join(None, world.nodes.add_at(number, &format!("h{number}:1"))).await.unwrap();
    }
    world.poll_nodes().await;
}

fn cut(world: &TestCluster, links: impl IntoIterator<Item = (u8, u8)>) {
    world.leader.nodes.cut_links.replace(links.into_iter().map(|(from, to)| (format!("h{from}"), format!("h{to}:1"))));
}

/// Stores files, and returns their keys.
async fn put_files(world: &TestCluster) -> Vec<String> {
    let (session, mut keys) = (world.session().await, Vec::new());
    for number in 1..=FILES {
        world.put(session, number, &number.to_string()).await;
        keys.push(number.to_string());
    }
    keys
}

#[tokio::test(start_paused = true)]
async fn new_segments_span_a_cut_link_only_if_they_need_both_ends() {
    for (hosts, expected) in [(6, 2), (7, 1)] {
        let world = TestCluster::new(0).await;
        add_hosts(&world, 1..=hosts).await;
        cut(&world, [(1, 2), (2, 1)]);
        for key in put_files(&world).await {
            let nodes = nodes_of(&segment_of(&world, &key).await);
            assert_eq!((nodes.len(), nodes.iter().filter(|node| **node <= 2).count()), (6, expected));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn chunks_are_rebuilt_on_a_node_that_reaches_enough_sources() {
    let world = TestCluster::new(0).await;
    // Only node 1 has the address at which a test can stop it.
    world.leader.nodes.join(None, world.nodes.add(1)).await.unwrap();
    add_hosts(&world, 2..=6).await;
    let keys = put_files(&world).await;
    add_hosts(&world, [7, 8]).await;
    // Both new nodes are avoided alike, but only node 8 reaches four sources.
    cut(&world, [(7, 2), (7, 3), (8, 4), (5, 8), (6, 8)]);
    world.nodes.with(1, |node| node.up = false);
    repair_after(&world, DEAD).await;
    repair_after(&world, GRACE_EXPIRED).await;
    for key in keys {
        assert_eq!(nodes_of(&segment_of(&world, &key).await), [2, 3, 4, 5, 6, 8]);
    }
}
