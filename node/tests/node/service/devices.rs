use std::collections::BTreeSet;
use std::path::Path;

use bytes::Bytes;
use cairn_node::{Config, DeviceConfig};
use cairn_proto::ids::ClusterId;
use cairn_proto::wire;

use super::cluster::{FakeMaster, JoinResponse, TestNode, config, has_reason};
use crate::fixtures::{Chunk, SESSION, at, payload};

const CHUNK_BYTES: usize = 100_000;

/// Returns a configuration with a node directory and two separate device directories.
pub(super) fn with_devices(dir: &Path, master: &FakeMaster) -> Config {
    let device = |name: &str| DeviceConfig { name: name.to_owned(), dir: dir.join(name), limit: None };
    let mut config = config(&dir.join("home"), &[master.address.to_string()]);
    config.memory = "96MiB".parse().unwrap();
    config.devices = vec![device("fast"), device("slow")];
    config
}

pub(super) async fn sealed_chunks(node: &mut TestNode, count: u64) -> Vec<Chunk> {
    node.admit(SESSION).await.unwrap();
    let mut chunks = Vec::new();
    for sequence in 1..=count {
        let mut chunk = Chunk::new(sequence);
        let frames = vec![chunk.cell(at(0, 0), &payload(sequence, CHUNK_BYTES))];
        node.seal(&chunk, frames).await.unwrap();
        chunks.push(chunk);
    }
    chunks
}

pub(super) async fn listed(node: &mut TestNode) -> BTreeSet<Bytes> {
    let request = wire::ListBlobsRequest { order: Some(node.order()), ..wire::ListBlobsRequest::default() };
    let page = node.control.list_blobs(request).await.unwrap().into_inner();
    assert!(!page.more && page.chunks.is_sorted_by_key(|chunk| chunk.segment.clone()));
    page.chunks.into_iter().map(|chunk| chunk.segment).collect()
}

#[tokio::test]
async fn node_reports_usage_per_device() {
    let dir = tempfile::tempdir().unwrap();
    let master = FakeMaster::start(JoinResponse::Accept(ClusterId::generate())).await;
    let mut node = TestNode::start_with_config(with_devices(dir.path(), &master), &master).await;
    let chunks = sealed_chunks(&mut node, 20).await;
    let stats = node.stats().await.unwrap();
    let devices = stats.node.unwrap().devices;
    assert_eq!(devices.iter().map(|device| device.name.as_str()).collect::<Vec<_>>(), ["fast", "slow"]);
    for device in &devices {
        assert!(device.used_bytes >= 3 * CHUNK_BYTES as u64 && device.limit_bytes > device.used_bytes, "{device:?}");
    }
    assert_eq!((stats.sealed_chunks, listed(&mut node).await.len()), (20, 20));
    node.stop().await.unwrap();

    let mut node = TestNode::start_with_config(with_devices(dir.path(), &master), &master).await;
    for chunk in &chunks {
        assert_eq!(node.read(chunk, 0, 1).await.unwrap().len(), 1);
    }
    node.stop().await.unwrap();
}

#[tokio::test]
async fn lost_device_is_offline_until_it_is_removed() {
    let dir = tempfile::tempdir().unwrap();
    let master = FakeMaster::start(JoinResponse::Accept(ClusterId::generate())).await;
    let mut node = TestNode::start_with_config(with_devices(dir.path(), &master), &master).await;
    let (chunks, incarnation) = (sealed_chunks(&mut node, 20).await, node.info.incarnation.clone());
    node.stop().await.unwrap();
    std::fs::remove_dir_all(dir.path().join("slow")).unwrap();

    let node = TestNode::start_with_config(with_devices(dir.path(), &master), &master).await;
    assert!(node.info.offline_devices[0].cause.contains("device slow is missing"), "{:?}", node.info);
    node.stop().await.unwrap();
    assert!(!dir.path().join("slow").exists());

    let without = Config { without_devices: vec!["slow".to_owned()], ..with_devices(dir.path(), &master) };
    let mut node = TestNode::start_with_config(without, &master).await;
    assert_eq!(node.info.incarnation, incarnation, "the incarnation must not change while a device remains");
    assert_eq!(node.info.offline_devices, []);
    let left = listed(&mut node).await;
    assert!((3..=17).contains(&left.len()), "{} chunks are left", left.len());
    for chunk in &chunks {
        let read = node.read(chunk, 0, 1).await;
        if left.contains(&chunk.target.segment.to_wire()) {
            assert_eq!(read.unwrap().len(), 1);
        } else {
            assert!(has_reason(&read.unwrap_err(), "CHUNK_NOT_FOUND"));
        }
    }
    assert_eq!(node.stats().await.unwrap().node.unwrap().devices.len(), 1);
    node.stop().await.unwrap();
    // An empty replacement disk becomes a new device.
    let mut node = TestNode::start_with_config(with_devices(dir.path(), &master), &master).await;
    assert_eq!((node.info.devices.len(), listed(&mut node).await), (2, left));
    node.stop().await.unwrap();
}
