//! Tests of relaying copies of a chunk, and whole rows, to other nodes.

use std::time::Duration;

use bytes::Bytes;
use cairn_codec::{CellId, Frame};
use cairn_proto::ids::{BootId, ClusterId, IncarnationId, NodeId};
use cairn_proto::records::wire_layout;
use cairn_proto::{Refusal, wire};
use tempfile::TempDir;
use tokio::time::timeout;
use tokio_stream::StreamExt;
use tonic::Status;

use super::cluster::{FakeMaster, JoinResponse, TestNode, config, expected, has_reason};
use crate::fixtures::{Chunk, SESSION, at, payload};

const CELL: usize = 64 << 10;

/// Two nodes of one cluster. The first node relays its writes to the second.
struct Pair {
    first: TestNode,
    second: TestNode,
    chunk: Chunk,
    copy: Chunk,
    _dirs: [TempDir; 2],
}

impl Pair {
    async fn start() -> Self {
        let master = FakeMaster::start(JoinResponse::Accept(ClusterId::generate())).await;
        Self::start_with(&master, &[master.address.to_string()]).await
    }

    /// Starts both nodes with the addresses in `masters`, of which `master` accepts joins.
    async fn start_with(master: &FakeMaster, masters: &[String]) -> Self {
        let dirs = [tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap()];
        let mut first = TestNode::start_with_config(config(dirs[0].path(), masters), master).await;
        let mut second = TestNode::start_with_config(config(dirs[1].path(), masters), master).await;
        first.admit(SESSION).await.unwrap();
        second.admit(SESSION).await.unwrap();
        let chunk = Chunk::new(1);
        let mut copy = Chunk::new(1);
        copy.target = chunk.target;
        copy.target.chunk_index = 5;
        Self { first, second, chunk, copy, _dirs: dirs }
    }

    /// Builds the cell for `row` in both the chunk and its copy, and returns the chunk's cell.
    fn cell(&mut self, row: u32) -> Frame {
        let bytes = payload(u64::from(row), CELL);
        self.copy.cell(at(0, row), &bytes);
        self.chunk.cell(at(0, row), &bytes)
    }

    fn relay(&self) -> wire::RelayTarget {
        wire::RelayTarget { node: self.second.info.id.clone(), target: Some(self.second.target(&self.copy)) }
    }

    async fn put(&mut self, rows: u32, relay: wire::RelayTarget) -> Result<u64, Status> {
        let first = wire::PutChunkRequest {
            target: Some(self.first.target(&self.chunk)),
            relays: vec![relay],
            ..wire::PutChunkRequest::default()
        };
        let mut messages = vec![first];
        for row in 0..rows {
            let cells = vec![self.cell(row).into_bytes()];
            messages.push(wire::PutChunkRequest { cells, ..wire::PutChunkRequest::default() });
        }
        let response = self.first.chunks.put_chunk(tokio_stream::iter(messages)).await?;
        Ok(response.into_inner().stored_cells)
    }

    async fn assert_copy_is_missing(&mut self) {
        let refused = self.second.seal(&self.copy, Vec::new()).await.unwrap_err();
        assert!(has_reason(&refused, "SEAL_MISMATCH"), "{refused}");
    }
}

#[tokio::test]
async fn stream_is_stored_locally_and_relayed() {
    let mut pair = Pair::start().await;
    let relay = pair.relay();
    assert_eq!(pair.put(100, relay).await.unwrap(), 100);
    pair.first.seal(&pair.chunk, Vec::new()).await.unwrap();
    pair.second.seal(&pair.copy, Vec::new()).await.unwrap();
    let cells = pair.second.read(&pair.copy, 0, 100).await.unwrap();
    assert!(cells.iter().eq(pair.copy.cells.values().map(Frame::bytes)));
}

#[tokio::test]
async fn node_lookup_skips_unelected_master() {
    let waiting = FakeMaster::start(JoinResponse::Refuse(Refusal::NotElected { elected: String::new() })).await;
    let elected = FakeMaster::start(JoinResponse::Accept(ClusterId::generate())).await;
    let masters = [&waiting, &elected].map(|master| master.address.to_string());
    let mut pair = Pair::start_with(&elected, &masters).await;
    let relay = pair.relay();
    assert_eq!(pair.put(10, relay).await.unwrap(), 10);
    pair.second.seal(&pair.copy, Vec::new()).await.unwrap();
}

#[tokio::test]
async fn seal_relays_cells_but_does_not_seal_copy() {
    let mut pair = Pair::start().await;
    let request = wire::SealBlobRequest {
        cells: (0..3).map(|row| pair.cell(row).into_bytes()).collect(),
        target: Some(pair.first.target(&pair.chunk)),
        expected: Some(expected(&pair.chunk)),
        relays: vec![pair.relay()],
        commit: Bytes::new(),
    };
    pair.first.chunks.seal_blob(request).await.unwrap();
    let stats = pair.second.stats().await.unwrap();
    assert_eq!((stats.sealed_chunks, stats.open_segments), (0, 1));
    pair.second.seal(&pair.copy, Vec::new()).await.unwrap();
}

#[tokio::test]
async fn unreachable_copy_does_not_fail_local_write() {
    let mut pair = Pair::start().await;
    let target = pair.relay().target;
    let unknown = wire::RelayTarget { node: NodeId::generate().to_wire(), target };
    assert_eq!(pair.put(20, unknown).await.unwrap(), 20);
    pair.first.seal(&pair.chunk, Vec::new()).await.unwrap();
    pair.assert_copy_is_missing().await;
}

#[tokio::test]
async fn copy_with_wrong_incarnation_or_boot_is_skipped() {
    for another in ["incarnation", "boot"] {
        let mut pair = Pair::start().await;
        let mut relay = pair.relay();
        let target = relay.target.as_mut().unwrap();
        match another {
            "incarnation" => target.incarnation = IncarnationId::generate().to_wire(),
            _ => target.boot = BootId::generate().to_wire(),
        }
        assert_eq!(pair.put(20, relay).await.unwrap(), 20, "{another}");
        pair.first.seal(&pair.chunk, Vec::new()).await.unwrap();
        pair.assert_copy_is_missing().await;
    }
}

#[tokio::test]
async fn put_that_relays_to_the_node_itself_is_refused() {
    let mut pair = Pair::start().await;
    let to_itself = wire::RelayTarget { node: pair.first.info.id.clone(), ..pair.relay() };
    let refused = pair.put(1, to_itself).await.unwrap_err();
    assert!(has_reason(&refused, "INVALID_REQUEST"), "{refused}");
}

impl Pair {
    /// Sends rows of layout 1+5, whose code cells equal their data cell. `error` flips bits of the last checksum.
    async fn put_rows(&mut self, relay: wire::RelayTarget, error: u32) -> Result<wire::PutChunkResponse, Status> {
        let request = self.rows(relay, error);
        Ok(self.first.chunks.put_chunk(tokio_stream::iter([request])).await?.into_inner())
    }

    fn rows(&mut self, relay: wire::RelayTarget, error: u32) -> wire::PutChunkRequest {
        let frames: Vec<Frame> = (0..3).map(|row| self.cell(row)).collect();
        let of_chunk = |frame: &Frame, chunk| Frame::from_payload(&CellId { chunk, ..frame.id() }, &frame.payload());
        let checksums = frames.iter().flat_map(|frame| (1..=5).map(move |chunk| of_chunk(frame, chunk).crc()));
        let mut code_checksums: Vec<u32> = checksums.collect();
        *code_checksums.last_mut().unwrap() ^= error;
        wire::PutChunkRequest {
            target: Some(self.first.target(&self.chunk)),
            relays: vec![relay],
            layout: Some(wire_layout(&"1+5".parse().unwrap())),
            cells: frames.iter().map(|frame| of_chunk(frame, 0).into_bytes()).collect(),
            code_checksums,
            space: None,
        }
    }
}

#[tokio::test]
async fn rows_are_coded_relayed_and_confirmed() {
    let mut pair = Pair::start().await;
    let response = pair.put_rows(pair.relay(), 0).await.unwrap();
    assert_eq!((response.relays_rows, response.stored_cells, response.relayed_chunks), (true, 3, vec![5]));
    pair.first.seal(&pair.chunk, Vec::new()).await.unwrap();
    pair.second.seal(&pair.copy, Vec::new()).await.unwrap();
}

#[tokio::test]
async fn rows_are_stored_but_not_relayed_while_silent_writers_hold_all_slots() {
    let mut pair = Pair::start().await;
    let (request, mut silent) = (pair.rows(pair.relay(), 0), tokio::task::JoinSet::new());
    for _ in 0..16 {
        let (mut chunks, messages) = (pair.first.chunks.clone(), tokio_stream::iter([request.clone()]));
        silent.spawn(async move { chunks.put_chunk(messages.chain(tokio_stream::pending())).await });
    }
    // The first attempts may overtake some of the silent writers.
    loop {
        let response = timeout(Duration::from_secs(40), pair.put_rows(pair.relay(), 0)).await.unwrap().unwrap();
        assert_eq!(response.stored_cells, 3);
        if response.relayed_chunks.is_empty() {
            break;
        }
    }
}

#[tokio::test]
async fn rows_with_a_wrong_code_checksum_are_stored_nowhere() {
    let mut pair = Pair::start().await;
    let refused = pair.put_rows(pair.relay(), 1).await.unwrap_err();
    assert!(has_reason(&refused, "DAMAGED_CELL"), "{refused}");
    pair.assert_copy_is_missing().await;
}

#[tokio::test]
async fn rows_of_an_earlier_attempt_are_not_confirmed() {
    let mut pair = Pair::start().await;
    let target = wire::ChunkTarget { attempt: 1, ..pair.second.target(&pair.copy) };
    let cells = vec![pair.copy.cell(at(0, 0), b"sent again").into_bytes()];
    let direct = wire::PutChunkRequest { target: Some(target), cells, ..wire::PutChunkRequest::default() };
    pair.second.chunks.put_chunk(tokio_stream::iter([direct])).await.unwrap();
    assert_eq!(pair.put_rows(pair.relay(), 0).await.unwrap().relayed_chunks, [0; 0]);
}
