//! Tests of a node whose devices fail and return. A renamed directory stands for a disk that was unmounted.

use std::fs;
use std::path::Path;
use std::time::Duration;

use cairn_node::{Config, DeviceError, IdentityError, RunError, RunningNode};
use cairn_proto::ids::ClusterId;
use cairn_proto::wire;
use tempfile::TempDir;
use tokio::time::{Instant, sleep};

use super::cluster::{FakeMaster, JoinResponse, TestNode, has_reason};
use super::devices::{listed, sealed_chunks, with_devices};
use super::rebuild::Cluster;
use crate::fixtures::{Chunk, SESSION, at, payload};

const DEADLINE: Duration = Duration::from_mins(2);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Returns a configuration in which the first chunk goes to the device `fast`.
fn config(dir: &Path, master: &FakeMaster) -> Config {
    let mut config = with_devices(dir, master);
    config.devices[1].limit = Some("64MiB".parse().unwrap());
    config
}

async fn start() -> (TempDir, FakeMaster, TestNode) {
    let dir = tempfile::tempdir().unwrap();
    let master = FakeMaster::start(JoinResponse::Accept(ClusterId::generate())).await;
    let node = TestNode::start_with_config(config(dir.path(), &master), &master).await;
    (dir, master, node)
}

async fn wait_stats(node: &mut TestNode, holds: impl Fn(&wire::GetStatsResponse) -> bool) {
    let deadline = Instant::now() + DEADLINE;
    loop {
        let stats = node.stats().await.unwrap();
        if holds(&stats) {
            return;
        }
        assert!(Instant::now() < deadline, "{stats:?}");
        sleep(POLL_INTERVAL).await;
    }
}

async fn wait_offline(node: &mut TestNode, names: &[&str]) {
    wait_stats(node, |stats| {
        let info = stats.node.as_ref().unwrap();
        assert_eq!(info.devices.len() + info.offline_devices.len(), 2);
        info.offline_devices.iter().map(|device| &device.name).eq(names)
    })
    .await;
}

async fn unmount_fast(dir: &Path, node: &mut TestNode) {
    fs::rename(dir.join("fast"), dir.join("away")).unwrap();
    fs::create_dir_all(dir.join("fast")).unwrap();
    wait_offline(node, &["fast"]).await;
}

async fn mount_fast(dir: &Path, node: &mut TestNode) {
    fs::rename(dir.join("away"), dir.join("fast")).expect("the mount point must still be empty");
    wait_offline(node, &[]).await;
}

async fn list(node: &mut TestNode) -> wire::ListBlobsResponse {
    let request = wire::ListBlobsRequest { order: Some(node.order()), ..wire::ListBlobsRequest::default() };
    node.control.list_blobs(request).await.unwrap().into_inner()
}

async fn delete(node: &mut TestNode, chunk: &Chunk) {
    let order = Some(wire::Order { record_version: 9, ..node.order() });
    let segments = vec![chunk.target.segment.to_wire()];
    node.control.delete_blob(wire::DeleteBlobRequest { order, segments }).await.unwrap();
}

#[tokio::test]
async fn device_returns_with_its_chunks_and_learns_what_it_missed() {
    let (dir, master, mut node) = start().await;
    let (chunk, mut deleted) = (node.sealed_chunk(1).await, Chunk::new(2));
    unmount_fast(dir.path(), &mut node).await;
    let page = list(&mut node).await;
    assert!(page.partial && page.chunks.is_empty(), "{page:?}");
    assert!(has_reason(&node.read(&chunk, 0, 1).await.unwrap_err(), "CHUNK_NOT_FOUND"));
    sealed_chunks(&mut node, 3).await;
    delete(&mut node, &deleted).await;
    let order = Some(wire::Order { lease_epoch: 2, ..node.order() });
    node.control.revoke_session(wire::RevokeSessionRequest { order, session: 99 }).await.unwrap();

    mount_fast(dir.path(), &mut node).await;
    let page = list(&mut node).await;
    assert_eq!((page.partial, page.chunks.len()), (false, 4));
    assert_eq!(node.read(&chunk, 0, 1).await.unwrap().len(), 1);
    let late = vec![deleted.cell(at(0, 0), b"late")];
    assert!(has_reason(&node.put(&deleted, late).await.unwrap_err(), "CHUNK_NOT_FOUND"));

    node.stop().await.unwrap();
    fs::remove_dir_all(dir.path().join("slow")).unwrap();
    let mut node = TestNode::start_with_config(config(dir.path(), &master), &master).await;
    assert!(has_reason(&node.admit(SESSION).await.unwrap_err(), "STALE_ORDER"));
    node.stop().await.unwrap();
}

#[tokio::test]
async fn open_write_on_failed_device_must_be_sent_again_completely() {
    let (dir, _master, mut node) = start().await;
    node.admit(SESSION).await.unwrap();
    let mut chunk = Chunk::new(1);
    let [first, second] = [0, 1].map(|row| vec![chunk.cell(at(0, row), &payload(row.into(), 1_000))]);
    node.put(&chunk, first.clone()).await.unwrap();
    unmount_fast(dir.path(), &mut node).await;
    assert!(has_reason(&node.put(&chunk, second.clone()).await.unwrap_err(), "NODE_REFUSES_WRITES"));
    assert!(has_reason(&node.seal(&chunk, second.clone()).await.unwrap_err(), "NODE_REFUSES_WRITES"));
    chunk.target.attempt += 1;
    assert!(has_reason(&node.seal(&chunk, second).await.unwrap_err(), "SEAL_MISMATCH"));
    node.seal(&chunk, first).await.unwrap();
    mount_fast(dir.path(), &mut node).await;
    assert_eq!(node.read(&chunk, 0, 2).await.unwrap().len(), 2);
    let stats = node.stats().await.unwrap();
    assert_eq!((stats.sealed_chunks, stats.open_segments), (1, 0));
    node.stop().await.unwrap();
}

/// Returns a node that stored chunk 0 on one device, and rebuilt chunk `second` while that device was offline.
async fn node_with_two_chunks(dir: &Path, second: usize) -> (TestNode, Chunk) {
    let mut cluster = Cluster::start().await;
    cluster.nodes[4] = TestNode::start_with_config(config(dir, &cluster.master), &cluster.master).await;
    cluster.send_rebuild(4, cluster.request(0)).await.unwrap();
    unmount_fast(dir, &mut cluster.nodes[4]).await;
    let order = Some(wire::Order { record_version: 2, ..cluster.nodes[4].order() });
    let request = wire::RebuildChunkRequest { order, in_place: second == 0, ..cluster.request(second) };
    cluster.send_rebuild(4, request).await.unwrap();
    let mut node = cluster.nodes.remove(4);
    mount_fast(dir, &mut node).await;
    assert_eq!(node.stats().await.unwrap().sealed_chunks, 2);
    let indexes: Vec<usize> = list(&mut node).await.chunks.iter().map(|chunk| chunk.chunk_index as usize).collect();
    assert_eq!(indexes, [second]);
    (node, cluster.chunks.remove(second))
}

#[tokio::test]
async fn duplicate_on_returned_device_is_removed() {
    let dir = tempfile::tempdir().unwrap();
    let (mut node, chunk) = node_with_two_chunks(dir.path(), 0).await;
    wait_stats(&mut node, |stats| stats.sealed_chunks == 1).await;
    assert_eq!(node.read(&chunk, 0, 8).await.unwrap().len(), 8);
    node.stop().await.unwrap();
}

#[tokio::test]
async fn other_chunk_on_returned_device_is_hidden_until_the_segment_is_deleted() {
    let dir = tempfile::tempdir().unwrap();
    let (mut node, chunk) = node_with_two_chunks(dir.path(), 1).await;
    assert_eq!(node.read(&chunk, 0, 8).await.unwrap().len(), 8);
    assert_eq!(node.stats().await.unwrap().sealed_chunks, 2);
    delete(&mut node, &chunk).await;
    assert_eq!(node.stats().await.unwrap().sealed_chunks, 0);
    node.stop().await.unwrap();
}

#[tokio::test]
async fn damaged_store_is_offline_until_it_is_restored() {
    let (dir, master, mut node) = start().await;
    let (chunk, incarnation) = (node.sealed_chunk(1).await, node.info.incarnation.clone());
    node.stop().await.unwrap();
    let current = dir.path().join("fast/db/CURRENT");
    let intact = fs::read(&current).unwrap();
    fs::write(&current, "damaged").unwrap();
    let mut node = TestNode::start_with_config(config(dir.path(), &master), &master).await;
    assert!(node.info.offline_devices[0].cause.contains("cannot open"), "{:?}", node.info);
    assert_eq!(node.info.incarnation, incarnation);
    assert!(listed(&mut node).await.is_empty());
    fs::write(&current, intact).unwrap();
    wait_offline(&mut node, &[]).await;
    assert_eq!(node.read(&chunk, 0, 1).await.unwrap().len(), 1);
    node.stop().await.unwrap();
}

#[tokio::test]
async fn idle_node_stops_with_its_last_device_and_does_not_start_again() {
    let (dir, master, mut node) = start().await;
    unmount_fast(dir.path(), &mut node).await;
    fs::rename(dir.path().join("slow"), dir.path().join("gone")).unwrap();
    let failure = node.failure().await.to_string();
    assert!(failure.contains("device fast: ") && failure.contains("device slow: "), "{failure}");
    let refused = RunningNode::start(config(dir.path(), &master)).await.err();
    assert!(matches!(refused, Some(RunError::Identity(IdentityError::Device(DeviceError::Missing { .. })))));
}

#[tokio::test]
async fn disk_of_another_node_is_never_used() {
    let ((dir, master, mut node), (other_dir, _other_master, other)) = (start().await, start().await);
    other.stop().await.unwrap();
    unmount_fast(dir.path(), &mut node).await;
    fs::rename(other_dir.path().join("fast"), dir.path().join("fast")).unwrap();
    wait_stats(&mut node, |stats| stats.node.as_ref().unwrap().offline_devices[0].cause.contains("not of this node"))
        .await;
    node.stop().await.unwrap();
    let refused = RunningNode::start(config(dir.path(), &master)).await.err();
    assert!(matches!(refused, Some(RunError::Identity(IdentityError::Device(DeviceError::WrongNode { .. })))));
}
