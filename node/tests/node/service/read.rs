use std::time::{Duration, Instant};

use bytes::Bytes;
use bytesize::ByteSize;
use cairn_node::Config;
use cairn_proto::ids::ClusterId;
use cairn_proto::wire;
use wire::get_chunk_request::Version;

use super::cluster::{FakeMaster, JoinResponse, TestNode, config, has_reason};
use crate::fixtures::{Chunk, SESSION, at, payload};

/// Number of 100 kB cells in a long read. The total of 8 MB is about twice the rate limiter's burst size.
const LONG_READ_CELLS: u32 = 80;

#[tokio::test]
async fn ranges_are_returned_in_request_order() {
    let dir = tempfile::tempdir().unwrap();
    let mut node = TestNode::start(dir.path()).await;
    let chunk = node.sealed_chunk(10).await;
    let request = wire::GetChunkRequest {
        segment: chunk.target.segment.to_wire(),
        chunk_index: 1,
        ranges: [(7, 2), (0, 1)].map(|(first_row, rows)| wire::CellRange { stripe: 0, first_row, rows }).to_vec(),
        version: Some(Version::Digest(Bytes::copy_from_slice(chunk.tally().digest.as_bytes()))),
        background: false,
        token: Bytes::new(),
        slice: None,
    };
    let mut stream = node.chunks.get_chunk(request).await.unwrap().into_inner();
    let cells = stream.message().await.unwrap().unwrap().cells;
    let rows: Vec<u32> = cells.into_iter().map(|cell| cairn_codec::Frame::parse(cell).unwrap().id().row).collect();
    assert_eq!(rows, [7, 8, 0]);
    node.stop().await.unwrap();
}

#[tokio::test]
async fn read_fails_for_wrong_digest_or_missing_row() {
    let dir = tempfile::tempdir().unwrap();
    let mut node = TestNode::start(dir.path()).await;
    let chunk = node.sealed_chunk(3).await;
    let stale = Version::Digest(Bytes::from_static(&[7; 32]));
    let status = node.read_version(&chunk, 0, 1, stale).await.unwrap_err();
    assert!(has_reason(&status, "CHUNK_STALE"), "{status}");
    let status = node.read(&chunk, 2, 2).await.unwrap_err();
    assert!(has_reason(&status, "CHUNK_NOT_FOUND"), "{status}");
    node.stop().await.unwrap();
}

#[tokio::test]
async fn invalid_reads_are_refused() {
    let dir = tempfile::tempdir().unwrap();
    let mut node = TestNode::start(dir.path()).await;
    let chunk = node.sealed_chunk(1).await;
    let short = Version::Digest(Bytes::from_static(&[7; 31]));
    let status = node.read_version(&chunk, 0, 1, short).await.unwrap_err();
    assert!(has_reason(&status, "INVALID_REQUEST"), "{status}");
    for (first_row, rows) in [(0, 0), (u32::MAX, 2), (0, u32::MAX)] {
        let status = node.read(&chunk, first_row, rows).await.unwrap_err();
        assert!(has_reason(&status, "INVALID_REQUEST"), "{status}");
    }
    node.stop().await.unwrap();
}

#[tokio::test]
async fn background_read_is_limited_to_the_background_bandwidth() {
    let dir = tempfile::tempdir().unwrap();
    let master = FakeMaster::start(JoinResponse::Accept(ClusterId::generate())).await;
    let slow = Config { background_bandwidth: ByteSize::mib(16), ..config(dir.path(), &[master.address.to_string()]) };
    let mut node = TestNode::start_with_config(slow, &master).await;
    node.admit(SESSION).await.unwrap();
    let mut chunk = Chunk::new(1);
    let cell = |row| chunk.cell(at(0, row), &payload(u64::from(row), 100_000));
    let frames = (0..LONG_READ_CELLS).map(cell).collect();
    node.seal(&chunk, frames).await.unwrap();
    let request = |background| wire::GetChunkRequest {
        segment: chunk.target.segment.to_wire(),
        chunk_index: 1,
        ranges: vec![wire::CellRange { stripe: 0, first_row: 0, rows: LONG_READ_CELLS }],
        version: Some(Version::Digest(Bytes::copy_from_slice(chunk.tally().digest.as_bytes()))),
        background,
        token: Bytes::new(),
        slice: None,
    };
    let bytes: u64 = chunk.cells.values().map(|frame| frame.bytes().len() as u64).sum();
    let begun = Instant::now();
    let mut stream = node.chunks.get_chunk(request(true)).await.unwrap().into_inner();
    let mut read = 0;
    while let Some(message) = stream.message().await.unwrap() {
        read += message.cells.len();
    }
    assert_eq!(read, LONG_READ_CELLS as usize);
    // The rate limiter allows a burst of a quarter of a second.
    let least = Duration::from_millis((bytes.saturating_sub(4 << 20)) * 1000 / (16 << 20));
    assert!(begun.elapsed() >= least, "{:?} for {bytes} bytes", begun.elapsed());
    node.stop().await.unwrap();
}

#[tokio::test]
async fn traffic_stats_count_bytes_read_and_written_by_clients() {
    let dir = tempfile::tempdir().unwrap();
    let mut node = TestNode::start(dir.path()).await;
    let chunk = node.sealed_chunk(3).await;
    let cells = node.read(&chunk, 0, 2).await.unwrap();
    let read_bytes: u64 = cells.iter().map(|cell| cell.len() as u64).sum();
    let traffic = node.stats().await.unwrap().traffic.unwrap();
    assert_eq!((traffic.read_bytes, traffic.written_bytes), (read_bytes, read_bytes / 2 * 3));
    node.stop().await.unwrap();
}
