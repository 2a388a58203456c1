use std::time::{Duration, Instant};

use bytes::Bytes;
use bytesize::ByteSize;
use cairn_node::Config;
use cairn_proto::ids::ClusterId;
use cairn_proto::wire;
use wire::get_chunk_request::Version;

use super::cluster::{FakeMaster, JoinResponse, TestNode, config, has_reason};
use super::repair;
use crate::fixtures::{Chunk, SESSION, at, payload};

/// Number of 100 kB cells in a long read. The total of 8 MB is about twice the rate limiter's burst size.
const LONG_READ_CELLS: u32 = 80;

async fn long_chunk(node: &mut TestNode) -> Chunk {
    node.admit(SESSION).await.unwrap();
    let mut chunk = Chunk::new(1);
    let frames = (0..LONG_READ_CELLS).map(|row| chunk.cell(at(0, row), &payload(u64::from(row), 100_000))).collect();
    node.seal(&chunk, frames).await.unwrap();
    chunk
}

fn first_rows(chunk: &Chunk, rows: u32) -> wire::GetChunkRequest {
    wire::GetChunkRequest {
        segment: chunk.target.segment.to_wire(),
        chunk_index: 1,
        ranges: vec![wire::CellRange { stripe: 0, first_row: 0, rows }],
        version: Some(Version::Digest(Bytes::copy_from_slice(chunk.tally().digest.as_bytes()))),
        ..wire::GetChunkRequest::default()
    }
}

async fn read_until_error(node: &mut TestNode, request: wire::GetChunkRequest) -> (Vec<Bytes>, tonic::Status) {
    let mut stream = node.chunks.get_chunk(request).await.unwrap().into_inner();
    let mut cells = Vec::new();
    loop {
        match stream.message().await {
            Ok(message) => cells.extend(message.expect("the read must fail").cells),
            Err(status) => return (cells, status),
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn long_read_returns_every_cell_before_a_damaged_one() {
    let mut cluster = repair::cluster().await;
    cluster.damage(1, &[77, 127, 130]).await;
    let chunk = &cluster.chunks[1];
    for intact in [0..77, 78..127, 128..130] {
        let positions: Vec<_> = (intact.start..repair::ROWS).map(repair::position).collect();
        let ranges = positions.chunk_by(|a, b| a.stripe == b.stripe).map(|rows| wire::CellRange {
            stripe: rows[0].stripe,
            first_row: rows[0].row,
            rows: rows.len().try_into().unwrap(),
        });
        let request = wire::GetChunkRequest { ranges: ranges.collect(), ..first_rows(chunk, 1) };
        let (cells, status) = read_until_error(&mut cluster.nodes[1], request).await;
        let expected = intact.clone().map(|row| chunk.cells[&repair::position(row)].bytes());
        assert!(cells.iter().eq(expected) && has_reason(&status, "CELL_CORRUPT"), "{intact:?}: {status}");
    }
}

#[tokio::test]
async fn messages_stay_short_if_the_cells_of_a_chunk_differ_in_size() {
    let dir = tempfile::tempdir().unwrap();
    let mut node = TestNode::start(dir.path()).await;
    node.admit(SESSION).await.unwrap();
    let mut chunk = Chunk::new(1);
    let cell = |row| chunk.cell(at(0, row), &payload(u64::from(row), if row < 20 { 300_000 } else { 10 }));
    let frames = (0..200).map(cell).collect();
    node.seal(&chunk, frames).await.unwrap();
    let mut stream = node.chunks.get_chunk(first_rows(&chunk, 20)).await.unwrap().into_inner();
    let mut lengths = Vec::new();
    while let Some(message) = stream.message().await.unwrap() {
        lengths.push(message.cells.len());
    }
    assert_eq!(lengths, [2; 10]);
    node.stop().await.unwrap();
}

#[tokio::test]
async fn read_can_end_or_fail_at_any_place_in_a_message() {
    let dir = tempfile::tempdir().unwrap();
    let mut node = TestNode::start(dir.path()).await;
    let chunk = long_chunk(&mut node).await;
    // Messages have six and five cells in turn.
    for rows in 1..=23 {
        let expected: Vec<_> = (0..rows).map(|row| chunk.cells[&at(0, row)].bytes().clone()).collect();
        assert!(node.read(&chunk, 0, rows).await.unwrap() == expected, "{rows} rows");

        let mut request = first_rows(&chunk, rows);
        request.ranges.push(wire::CellRange { stripe: 0, first_row: LONG_READ_CELLS, rows: 1 });
        let (cells, status) = read_until_error(&mut node, request).await;
        assert!(cells == expected && has_reason(&status, "CHUNK_NOT_FOUND"), "{rows} rows: {status}");
    }
    node.stop().await.unwrap();
}

#[tokio::test]
async fn cancelled_reads_release_their_permits() {
    let dir = tempfile::tempdir().unwrap();
    let mut node = TestNode::start(dir.path()).await;
    let chunk = long_chunk(&mut node).await;
    // The response exceeds the stream's window, so it cannot end before it is cancelled.
    let mut request = first_rows(&chunk, LONG_READ_CELLS);
    request.ranges = request.ranges.repeat(2);
    // More reads than the node has permits.
    for _ in 0..50 {
        let response = tokio::time::timeout(Duration::from_secs(20), node.chunks.get_chunk(request.clone()));
        drop(response.await.expect("a permit is free before any stream times out").unwrap());
    }
    assert_eq!(node.read(&chunk, 0, 1).await.unwrap().len(), 1);
    node.stop().await.unwrap();
}

#[tokio::test]
async fn ranges_are_returned_in_request_order() {
    let dir = tempfile::tempdir().unwrap();
    let mut node = TestNode::start(dir.path()).await;
    let chunk = node.sealed_chunk(10).await;
    let ranges = [(7, 2), (0, 1)].map(|(first_row, rows)| wire::CellRange { stripe: 0, first_row, rows }).to_vec();
    let request = wire::GetChunkRequest { ranges, ..first_rows(&chunk, 1) };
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
    let chunk = long_chunk(&mut node).await;
    let request = wire::GetChunkRequest { background: true, ..first_rows(&chunk, LONG_READ_CELLS) };
    let bytes: u64 = chunk.cells.values().map(|frame| frame.bytes().len() as u64).sum();
    let begun = Instant::now();
    let mut stream = node.chunks.get_chunk(request).await.unwrap().into_inner();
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
