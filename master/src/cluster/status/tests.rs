//! Tests for the cluster status.

use std::time::Duration;

use cairn_proto::ids::IncarnationId;
use cairn_proto::records::ExtentPage;
use cairn_proto::wire;
use tokio::task::spawn_blocking;

use crate::fakes::{KeyClient, TestCluster, inline_commit_request};

async fn redundancy(world: &TestCluster) -> (Vec<(u32, u64)>, u64) {
    tokio::time::advance(Duration::from_secs(2)).await;
    let status = world.leader.status().await.unwrap();
    (status.redundancy.iter().map(|count| (count.spare_chunks, count.blobs)).collect(), status.lost_blobs)
}

async fn lose(world: &TestCluster, number: u8) {
    world.nodes.with(number, |node| node.up = false);
    tokio::time::advance(Duration::from_secs(6)).await;
    world.poll_nodes().await;
}

#[tokio::test(start_paused = true)]
async fn each_dead_node_reduces_redundancy_until_blobs_are_lost() {
    let world = TestCluster::new(6).await;
    let session = world.session().await;
    world.put(session, 1, "a").await;
    world.put(session, 2, "b").await;
    world.put(session, 3, "b").await;
    assert_eq!(redundancy(&world).await, (vec![(2, 2)], 0), "replaced blobs do not count");
    lose(&world, 1).await;
    assert_eq!(redundancy(&world).await, (vec![(1, 2)], 0));
    lose(&world, 2).await;
    assert_eq!(redundancy(&world).await, (vec![(0, 2)], 0));
    lose(&world, 3).await;
    assert_eq!(redundancy(&world).await, (vec![], 2));
    world.nodes.with(1, |node| node.up = true);
    world.poll_nodes().await;
    assert_eq!(redundancy(&world).await, (vec![(0, 2)], 0));
}

#[tokio::test(start_paused = true)]
async fn dead_node_still_reduces_redundancy_after_an_election() {
    let world = TestCluster::new(6).await;
    world.put(world.session().await, 1, "a").await;
    lose(&world, 1).await;
    let world = world.elect_again().await;
    world.leader.repair.round().await.unwrap();
    assert!(world.leader.heal_status().unwrap().counting, "repair does not know yet that the node is dead");
    assert_eq!(redundancy(&world).await, (vec![(1, 1)], 0));
    world.nodes.with(1, |node| node.up = true);
    world.poll_nodes().await;
    assert_eq!(redundancy(&world).await, (vec![(2, 1)], 0));
}

#[tokio::test(start_paused = true)]
async fn chunks_of_old_incarnation_count_as_missing() {
    let world = TestCluster::new(6).await;
    let session = world.session().await;
    world.put(session, 1, "a").await;
    world.nodes.with(5, |node| node.incarnation = IncarnationId::generate());
    world.leader.nodes.join(None, world.nodes.info(5)).await.unwrap();
    assert_eq!(redundancy(&world).await, (vec![(1, 1)], 0));
}

#[tokio::test(start_paused = true)]
async fn losing_an_empty_chunk_does_not_reduce_redundancy() {
    let world = TestCluster::new(6).await;
    let session = world.session().await;
    let opened = world.open(session, 1, "a", false).await.unwrap();
    let request = world.written(session, 1, "a", &opened, 100);
    world.leader.blobs.commit(request).await.unwrap();
    let without_cells = opened.targets[1].id[0];
    lose(&world, without_cells).await;
    assert_eq!(redundancy(&world).await, (vec![(2, 1)], 0));
}

#[tokio::test(start_paused = true)]
async fn status_reports_stored_and_free_user_bytes() {
    let world = TestCluster::new(6).await;
    let session = world.session().await;
    world.put(session, 1, "a").await;
    world.open(session, 2, "b", false).await.unwrap();
    let status = world.leader.status().await.unwrap();
    assert_eq!((status.keys, status.stored_bytes), (1, 20_000));
    let per_node = 1 << 30;
    assert_eq!((status.total_bytes, status.free_bytes), (4 * per_node, 4 * (per_node - 4096)));
    assert_eq!((status.sessions, status.open_transactions, status.pending_repairs), (1, 1, 0));
    assert!(status.nodes.iter().all(|node| node.devices[0].reserved_bytes == 4096));
    for number in 1..=2 {
        lose(&world, number).await;
    }
    assert_eq!(world.leader.status().await.unwrap().free_bytes, 0, "four nodes are too few for a 4+2 write");
}

#[tokio::test(start_paused = true)]
async fn capacity_after_an_election_awaits_the_nodes_and_omits_a_dead_one() {
    let world = TestCluster::new(6).await;
    lose(&world, 1).await;
    let world = world.elect_again_without_polling();
    let late_reports = async {
        tokio::time::sleep(Duration::from_millis(100)).await;
        world.poll_nodes().await;
    };
    let (status, ()) = tokio::join!(world.leader.status_for(wire::StatusScope::Capacity, Vec::new()), late_reports);
    let status = status.unwrap();
    assert_eq!((status.total_bytes, status.free_bytes), (4 << 30, 4 << 30));
}

#[tokio::test(start_paused = true)]
async fn status_includes_latest_commit() {
    let world = TestCluster::new(6).await;
    let session = world.session().await;
    assert_eq!(world.leader.status().await.unwrap().keys, 0);
    world.put(session, 1, "a").await;
    assert_eq!(world.leader.status().await.unwrap().keys, 1);
}

#[tokio::test(start_paused = true)]
async fn empty_blob_has_full_redundancy() {
    let world = TestCluster::new(0).await;
    let session = world.session().await;
    let request = wire::CommitBlobRequest {
        request: Some(wire::RequestId { client: session.0, sequence: 1, lowest_unanswered: 1 }),
        key: "a".into(),
        blob: cairn_proto::ids::BlobId::generate().to_wire(),
        digest: vec![0; 32].into(),
        attributes: Some(wire::Attributes::default()),
        ..Default::default()
    };
    world.leader.blobs.commit(request).await.unwrap();
    assert_eq!(redundancy(&world).await, (vec![(2, 1)], 0));
}

#[tokio::test(start_paused = true)]
async fn inline_blob_has_full_redundancy_without_nodes() {
    let world = TestCluster::new(6).await;
    let session = world.session().await;
    let opened = world.open(session, 1, "a", false).await.unwrap();
    world.leader.blobs.commit(inline_commit_request(session, 1, "a", &opened, b"some bytes")).await.unwrap();
    for number in 1..=6 {
        lose(&world, number).await;
    }
    assert_eq!(redundancy(&world).await, (vec![(2, 1)], 0));
}

/// Returns a cluster with one blob, whose nodes are spread over `datacenters`.
async fn spread(nodes: u8, datacenters: u8) -> TestCluster {
    let world = TestCluster::new(nodes).await;
    for number in 1..=nodes {
        let label = |key: &str, value: u8| wire::Label { key: key.to_owned(), value: value.to_string() };
        world.nodes.with(number, |node| {
            node.locality = vec![label("dc", number % datacenters), label("rack", number)];
        });
        world.leader.nodes.join(None, world.nodes.info(number)).await.unwrap();
    }
    world.poll_nodes().await;
    let session = world.session().await;
    world.put(session, 1, "a").await;
    world.leader.totals.round().await.unwrap();
    world
}

async fn levels(world: &TestCluster) -> Vec<(String, u64, u64)> {
    tokio::time::advance(Duration::from_secs(2)).await;
    let levels = world.leader.status().await.unwrap().domain_levels;
    levels.into_iter().map(|level| (level.label, level.domains, level.endangered_blobs)).collect()
}

#[tokio::test(start_paused = true)]
async fn status_reports_datacenter_fault_tolerance() {
    let world = spread(6, 3).await;
    assert_eq!(levels(&world).await, [("dc".to_owned(), 3, 0), ("rack".to_owned(), 6, 0)]);
    lose(&world, 1).await;
    assert_eq!(levels(&world).await, [("dc".to_owned(), 3, 1), ("rack".to_owned(), 5, 0)]);
}

#[tokio::test(start_paused = true)]
async fn two_datacenters_are_too_few_for_layout_4_2() {
    let world = spread(6, 2).await;
    assert_eq!(levels(&world).await, [("dc".to_owned(), 2, 1), ("rack".to_owned(), 6, 0)]);
}

#[tokio::test(start_paused = true)]
async fn status_lists_keys_of_lost_blobs() {
    let world = TestCluster::new(6).await;
    let session = world.session().await;
    world.put(session, 1, "a").await;
    world.put(session, 2, "b").await;
    for number in 1..=3 {
        lose(&world, number).await;
    }
    tokio::time::advance(Duration::from_secs(2)).await;
    let status = world.leader.status().await.unwrap();
    assert_eq!((status.lost_blobs, status.lost_keys.len()), (2, 2));
    assert!(status.lost_keys.contains(&"a".to_owned()));
}

#[test]
fn slow_count_is_marked_and_never_stands_in_for_other_nodes() {
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    let runtime = runtime.enable_all().start_paused(true).max_blocking_threads(1).build().unwrap();
    runtime.block_on(async {
        let world = TestCluster::new(6).await;
        let session = world.session().await;
        world.put(session, 1, "a").await;
        assert_eq!(redundancy(&world).await, (vec![(2, 1)], 0));
        let (release, held) = std::sync::mpsc::channel();
        let busy = spawn_blocking(move || held.recv().is_ok());
        let status =
            async || tokio::join!(world.leader.status(), tokio::time::advance(Duration::from_secs(2))).0.unwrap();
        assert_eq!(status().await.counts_age_s, None, "nothing has changed");
        world.poll_nodes().await;
        world.put(session, 2, "b").await;
        let aged = status().await;
        assert!(aged.counts_age_s.is_some() && aged.counting_repairs && aged.counting.is_none() && aged.keys == 2);
        for number in 1..=3 {
            lose(&world, number).await;
        }
        let unknown = status().await;
        assert!(unknown.counting.unwrap().redundancy && unknown.counting_repairs && unknown.redundancy.is_empty());
        release.send(()).unwrap();
        assert!(busy.await.unwrap());
        // This task queues behind the counts.
        spawn_blocking(|| ()).await.unwrap();
        assert_eq!(redundancy(&world).await, (vec![], 2));
    });
}

#[tokio::test(start_paused = true)]
async fn blobs_that_share_segments_and_pages_count_once() {
    const ROW: u64 = 4 * 4096;
    let client = KeyClient::new(Duration::from_hours(1)).await;
    let mut extents = Vec::new();
    for key in ["a", "b"] {
        let written = client.written(key).await.unwrap();
        extents.push(wire::Extent { rows: 1, length_bytes: ROW, ..written.extents[0].clone() });
        client.world.leader.blobs.commit(written).await.unwrap();
    }
    let page = |extents: &[wire::Extent]| {
        (&ExtentPage::new(extents.iter().map(|extent| extent.clone().try_into().unwrap()).collect())).into()
    };
    let pages = vec![page(&extents), page(&extents[..1])];
    for (key, extents, pages, rows) in [("plain", extents, vec![], 2), ("paged", vec![], pages, 3)] {
        let request = wire::CommitBlobRequest {
            request: client.id(),
            key: key.into(),
            blob: cairn_proto::ids::BlobId::generate().to_wire(),
            digest: vec![0; 32].into(),
            attributes: Some(wire::Attributes::default()),
            size_bytes: rows * ROW,
            extents,
            pages,
            ..Default::default()
        };
        client.world.leader.blobs.commit(request).await.unwrap();
    }
    let size = client.put("single").await.unwrap().size_bytes;
    client.change([KeyClient::delete("a")]).await;
    client.snapshot("first").await;
    client.change([KeyClient::rename("single", "moved"), KeyClient::rename("b", "c")]).await;
    client.snapshot("second").await;
    client.change([KeyClient::delete("moved"), KeyClient::delete("c")]).await;
    let status = client.world.leader.status().await.unwrap();
    let (space, history) = (status.space.unwrap(), status.history.unwrap());
    assert_eq!((space.files_bytes, space.snapshots_bytes, space.history_bytes), (2 * ROW, 2 * size - ROW, size - ROW));
    assert_eq!((status.stored_bytes, history.held_bytes, history.reclaimable_bytes), (5 * ROW, size, 0));
    lose(&client.world, 1).await;
    assert_eq!(redundancy(&client.world).await, (vec![(1, 2)], 0));
}

#[tokio::test(start_paused = true)]
async fn health_and_capacity_start_only_the_counts_that_they_need() {
    let client = KeyClient::new(Duration::from_hours(1)).await;
    let counted = async |scope: wire::StatusScope| {
        let status = client.world.leader.status_for(scope, Vec::new()).await.unwrap();
        (!status.redundancy.is_empty(), status.space.is_some())
    };
    client.put("a").await.unwrap();
    assert_eq!(counted(wire::StatusScope::Capacity).await, (false, false));
    client.put("a").await.unwrap();
    assert_eq!(counted(wire::StatusScope::Capacity).await, (false, true));
    assert_eq!(counted(wire::StatusScope::Health).await, (true, false));
    for number in 1..=6 {
        client.world.nodes.with(number, |node| node.used_bytes = node.limit_bytes / 10 * 9);
    }
    client.world.poll_nodes().await;
    assert_eq!(counted(wire::StatusScope::Health).await, (true, true));
}
