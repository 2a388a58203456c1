//! Tests of rebuilding a chunk from the other chunks of its segment.

use std::collections::BTreeMap;

use bytes::Bytes;
use cairn_codec::{Coder, Layout};
use cairn_node::store::Target;
use cairn_proto::ids::{ClusterId, SegmentId, TransactionId};
use cairn_proto::transport::{Liveness, TcpConnector, channel};
use cairn_proto::wire;
use cairn_proto::wire::chunk_batches_client::ChunkBatchesClient;
use tempfile::TempDir;
use tonic::Status;

use super::cluster::{FakeMaster, JoinResponse, TestNode, expected, has_reason};
use crate::fixtures::{Chunk, SESSION, at, payload};

/// Number of full rows, enough for more than one batch.
const FULL_ROWS: u64 = 700;
/// Length of the last row, which has only one data cell.
const LAST_ROW_BYTES: usize = 100;

fn layout() -> Layout {
    Layout::new(2, 2, 4096, 1 << 20).unwrap()
}

/// Five nodes, four of which store a segment with layout 2+2.
pub(super) struct Cluster {
    pub(super) dirs: Vec<TempDir>,
    pub(super) nodes: Vec<TestNode>,
    pub(super) chunks: Vec<Chunk>,
    pub(super) master: FakeMaster,
    segment: SegmentId,
    layout: Layout,
    full_rows: u64,
}

impl Cluster {
    pub(super) async fn start() -> Self {
        Self::start_with(layout(), FULL_ROWS).await
    }

    pub(super) async fn start_with(layout: Layout, full_rows: u64) -> Self {
        let master = FakeMaster::start(JoinResponse::Accept(ClusterId::generate())).await;
        let (mut dirs, mut nodes) = (Vec::new(), Vec::new());
        for _ in 0..5 {
            let dir = tempfile::tempdir().unwrap();
            nodes.push(TestNode::start_with(dir.path(), &master).await);
            dirs.push(dir);
        }
        let segment = SegmentId::generate();
        let mut chunks = encoded(segment, layout, full_rows);
        for (node, chunk) in nodes.iter_mut().zip(&mut chunks) {
            node.admit(SESSION).await.unwrap();
            let frames = chunk.cells.values().cloned().collect();
            node.put(chunk, frames).await.unwrap();
            node.seal(chunk, Vec::new()).await.unwrap();
        }
        Self { dirs, nodes, chunks, master, segment, layout, full_rows }
    }

    /// Builds a request to rebuild a chunk on the fifth node from all other chunks.
    pub(super) fn request(&self, chunk: usize) -> wire::RebuildChunkRequest {
        let others = (0..4).filter(|other| *other != chunk);
        let record = |(index, chunk): (usize, &Chunk)| wire::Chunk {
            node: self.nodes[index].info.id.clone(),
            incarnation: self.nodes[index].info.incarnation.clone(),
            ..expected(chunk)
        };
        wire::RebuildChunkRequest {
            order: Some(self.nodes[4].order()),
            segment: Some(wire::Segment {
                id: self.segment.to_wire(),
                layout: Some(wire::Layout {
                    data: 2,
                    code: 2,
                    cell_size_bytes: u32::try_from(self.layout.cell_size_bytes()).unwrap(),
                    stripe_size_bytes: 1 << 20,
                }),
                length_bytes: self.full_rows * self.layout.row_size_bytes() as u64 + LAST_ROW_BYTES as u64,
                chunks: self.chunks.iter().enumerate().map(record).collect(),
                uses: 1,
                version: 1,
                transaction: Some(self.chunks[0].target.transaction.into()),
                ..wire::Segment::default()
            }),
            chunk_index: u32::try_from(chunk).unwrap(),
            sources: others.map(|other| self.source(other)).collect(),
            bytes_per_second: 0,
            in_place: false,
            token: Bytes::new(),
            commit: Bytes::new(),
            ..wire::RebuildChunkRequest::default()
        }
    }

    fn source(&self, chunk: usize) -> wire::RebuildSource {
        wire::RebuildSource {
            chunk_index: u32::try_from(chunk).unwrap(),
            address: self.nodes[chunk].address.to_string(),
        }
    }

    async fn rebuild(&mut self, request: wire::RebuildChunkRequest) -> Result<wire::Chunk, Status> {
        self.send_rebuild(4, request).await
    }

    /// Sends a rebuild request to a node and returns the final result.
    pub(super) async fn send_rebuild(
        &mut self,
        node: usize,
        request: wire::RebuildChunkRequest,
    ) -> Result<wire::Chunk, Status> {
        let mut answers = self.nodes[node].control.rebuild_chunk(request).await?.into_inner();
        while let Some(answer) = answers.message().await? {
            if let Some(chunk) = answer.chunk {
                return Ok(chunk);
            }
        }
        panic!("the response ended without a chunk");
    }

    /// Rebuilds a chunk on the fifth node. Returns the chunk and the number of bytes read.
    async fn rebuild_counting_bytes(&mut self, request: wire::RebuildChunkRequest) -> (wire::Chunk, u64) {
        let mut answers = self.nodes[4].control.rebuild_chunk(request).await.unwrap().into_inner();
        while let Some(answer) = answers.message().await.unwrap() {
            if let Some(chunk) = answer.chunk {
                return (chunk, answer.read_bytes);
            }
        }
        panic!("the response ended without a chunk");
    }

    /// Sends a batch to the fifth node, and returns for each chunk whether it was rebuilt.
    async fn rebuild_batch(&self, chunks: Vec<wire::RebuildChunkRequest>) -> Result<Vec<bool>, Status> {
        let (node, order) = (self.nodes[4].address.to_string(), Some(self.nodes[4].order()));
        let mut client = ChunkBatchesClient::new(channel(&TcpConnector, &node, Liveness::STANDARD).unwrap());
        let request = wire::RebuildChunksRequest { order, chunks, bytes_per_second: 0 };
        let (mut answers, mut rebuilt) = (client.rebuild_chunks(request).await?.into_inner(), Vec::new());
        while let Some(answer) = answers.message().await? {
            rebuilt.extend(answer.results.iter().map(|result| result.chunk.is_some()));
        }
        Ok(rebuilt)
    }

    pub(super) async fn delete_segment(&mut self) {
        self.delete_at_index(1).await;
    }

    /// Deletes the segment from the fifth node, as decided at the given Raft log index.
    async fn delete_at_index(&mut self, record_version: u64) {
        let order = Some(wire::Order { record_version, ..self.nodes[4].order() });
        let segments = vec![self.segment.to_wire()];
        self.nodes[4].control.delete_blob(wire::DeleteBlobRequest { order, segments }).await.unwrap();
    }

    async fn assert_nothing_left(&mut self) {
        let stats = self.nodes[4].stats().await.unwrap();
        assert_eq!((stats.sealed_chunks, stats.open_segments), (0, 0));
    }
}

/// Encodes a segment and returns its four chunks.
fn encoded(segment: SegmentId, layout: Layout, full_rows: u64) -> Vec<Chunk> {
    let coder = Coder::new(layout);
    let transaction = TransactionId { session: SESSION, sequence: 1 };
    let target = |index: u8| Target { segment, transaction, chunk_index: index, attempt: 0 };
    let mut chunks: Vec<Chunk> = (0..4).map(|index| Chunk { target: target(index), cells: BTreeMap::new() }).collect();
    for row in 0..=full_rows {
        let length = if row < full_rows { layout.row_size_bytes() } else { LAST_ROW_BYTES };
        let bytes = payload(row, length);
        let data: Vec<&[u8]> = bytes.chunks(layout.cell_size_bytes()).collect();
        let mut code = vec![vec![0; data[0].len()]; 2];
        coder.encode(&data, &mut code.iter_mut().map(Vec::as_mut_slice).collect::<Vec<_>>());
        let position = layout.position(row);
        let position = at(position.stripe, position.row);
        let code = code.iter().map(Vec::as_slice).enumerate().map(|(index, cell)| (2 + index, cell));
        for (index, cell) in data.iter().copied().enumerate().chain(code) {
            chunks[index].cell(position, cell);
        }
    }
    chunks
}

#[tokio::test]
async fn rebuilt_chunks_match_originals() {
    let mut cluster = Cluster::start().await;
    for chunk in 0..4 {
        let made = cluster.rebuild(cluster.request(chunk)).await.unwrap();
        let (node, wanted) = (&cluster.nodes[4].info, expected(&cluster.chunks[chunk]));
        let place = (node.id.clone(), node.incarnation.clone());
        assert_eq!(made, wire::Chunk { node: place.0, incarnation: place.1, ..wanted });
        let again = cluster.rebuild(cluster.request(chunk)).await.unwrap();
        assert_eq!(again, made, "a repeated rebuild must return the same chunk");
        let read = cluster.nodes[4].read(&cluster.chunks[chunk], 0, 128).await.unwrap();
        let written: Vec<Bytes> =
            cluster.chunks[chunk].cells.values().take(128).map(|cell| cell.bytes().clone()).collect();
        assert_eq!(read, written);
        // The node can store another chunk of the segment only after this chunk is deleted.
        cluster.delete_segment().await;
    }
}

#[tokio::test]
async fn failed_source_is_skipped() {
    let mut cluster = Cluster::start().await;
    let request = cluster.request(0);
    let mut dead = request.clone();
    dead.sources[0].address = "127.0.0.1:1".to_owned();
    cluster.rebuild(dead).await.unwrap();
    cluster.delete_segment().await;
    // The record has a different digest than the source node's chunk.
    let mut stale = request;
    stale.segment.as_mut().unwrap().chunks[2].digest = vec![7; 32].into();
    cluster.rebuild(stale).await.unwrap();
}

#[tokio::test]
async fn rebuild_with_too_few_sources_fails_and_can_be_retried() {
    let mut cluster = Cluster::start().await;
    let request = cluster.request(3);
    let mut few = request.clone();
    few.sources.truncate(1);
    let status = cluster.rebuild(few).await.unwrap_err();
    assert!(has_reason(&status, "REBUILD_FAILED"), "{status}");
    let mut broken = request.clone();
    broken.sources[0].address = "127.0.0.1:1".to_owned();
    broken.sources.truncate(2);
    let status = cluster.rebuild(broken).await.unwrap_err();
    assert!(has_reason(&status, "REBUILD_FAILED"), "{status}");
    cluster.assert_nothing_left().await;
    cluster.rebuild(request).await.unwrap();
}

#[tokio::test]
async fn move_copies_original_and_falls_back_to_reconstruction() {
    let mut cluster = Cluster::start().await;
    let mut request = cluster.request(1);
    request.sources.insert(0, cluster.source(1));
    let length_bytes = expected(&cluster.chunks[1]).length_bytes;
    let (made, read_bytes) = cluster.rebuild_counting_bytes(request.clone()).await;
    assert_eq!((made.digest, read_bytes), (expected(&cluster.chunks[1]).digest, length_bytes));
    cluster.delete_segment().await;
    let mut alone = request.clone();
    alone.sources.truncate(1);
    assert_eq!(cluster.rebuild_counting_bytes(alone).await.1, length_bytes, "a move must not read other chunks");
    cluster.delete_segment().await;
    request.sources[0].address = "127.0.0.1:1".to_owned();
    assert!(cluster.rebuild_counting_bytes(request).await.1 > length_bytes);
}

#[tokio::test]
async fn rebuilt_chunk_with_digest_mismatch_is_discarded() {
    let mut cluster = Cluster::start().await;
    let mut request = cluster.request(1);
    request.segment.as_mut().unwrap().chunks[1].digest = vec![7; 32].into();
    let status = cluster.rebuild(request).await.unwrap_err();
    assert!(has_reason(&status, "SEAL_MISMATCH"), "{status}");
    cluster.assert_nothing_left().await;
}

#[tokio::test]
async fn invalid_rebuild_requests_are_refused() {
    let mut cluster = Cluster::start().await;
    let request = cluster.request(1);
    let hostile = |change: &dyn Fn(&mut wire::RebuildChunkRequest)| {
        let mut request = request.clone();
        change(&mut request);
        request
    };
    let orders = [
        hostile(&|request| request.chunk_index = 4),
        hostile(&|request| request.chunk_index = 300),
        hostile(&|request| request.segment = None),
        hostile(&|request| request.sources[..2].iter_mut().for_each(|source| source.chunk_index = 1)),
        hostile(&|request| request.sources[0].chunk_index = 9),
        hostile(&|request| request.sources[0].address = "no address".to_owned()),
        hostile(&|request| request.segment.as_mut().unwrap().chunks[1].cells = 0),
        hostile(&|request| request.segment.as_mut().unwrap().length_bytes = u64::MAX),
    ];
    for order in orders {
        let status = cluster.rebuild(order).await.unwrap_err();
        assert!(has_reason(&status, "INVALID_REQUEST"), "{status}");
    }
    let mut stale = request;
    stale.order.as_mut().unwrap().cluster_epoch = 0;
    assert!(cluster.rebuild(stale).await.is_err());
    cluster.assert_nothing_left().await;
}

#[tokio::test]
async fn delayed_delete_keeps_rebuilt_chunk() {
    let mut cluster = Cluster::start().await;
    let ordered_at = |request: wire::RebuildChunkRequest, record_version| wire::RebuildChunkRequest {
        order: request.order.map(|order| wire::Order { record_version, ..order }),
        ..request
    };
    let made = cluster.rebuild(ordered_at(cluster.request(1), 9)).await.unwrap();
    cluster.delete_at_index(8).await;
    // A new master may repeat the rebuild at a later log index. The existing chunk keeps its original index.
    assert_eq!(cluster.rebuild(ordered_at(cluster.request(1), 12)).await.unwrap(), made);
    cluster.delete_at_index(8).await;
    assert_eq!(cluster.nodes[4].stats().await.unwrap().sealed_chunks, 1);
    cluster.delete_at_index(10).await;
    cluster.assert_nothing_left().await;
}

#[tokio::test]
async fn batch_rebuilds_or_copies_each_chunk_and_skips_those_that_fail() {
    let mut cluster = Cluster::start_with(layout(), 3).await;
    let (mut unknown, mut different) = (cluster.request(0), cluster.request(0));
    unknown.segment.as_mut().unwrap().id = SegmentId::generate().to_wire();
    different.segment.as_mut().unwrap().chunks[0].digest = vec![7; 32].into();
    assert_eq!(cluster.rebuild_batch(vec![different]).await.unwrap(), [false]);
    cluster.assert_nothing_left().await;
    let copy = wire::RebuildChunkRequest { sources: vec![cluster.source(2)], ..cluster.request(2) };
    let mut wrong_source = wire::RebuildChunkRequest { commit: "commit".into(), ..cluster.request(3) };
    wrong_source.sources[0].address = cluster.source(1).address;
    for request in [cluster.request(0), cluster.request(1), copy, wrong_source] {
        cluster.delete_segment().await;
        for _ in 0..2 {
            assert_eq!(cluster.rebuild_batch(vec![unknown.clone(), request.clone()]).await.unwrap(), [false, true]);
        }
        let chunk = &cluster.chunks[request.chunk_index as usize];
        let stored = cluster.nodes[4].read(chunk, 0, chunk.cells.len().try_into().unwrap()).await.unwrap();
        assert!(stored.into_iter().eq(chunk.cells.values().cloned().map(cairn_codec::Frame::into_bytes)));
    }
    cluster.nodes.swap(3, 4);
    cluster.delete_segment().await;
    let copy = wire::RebuildChunkRequest { sources: vec![cluster.source(3)], ..cluster.request(3) };
    assert_eq!(cluster.rebuild_batch(vec![copy]).await.unwrap(), [true]);
    let list =
        wire::ListBlobsRequest { order: Some(cluster.nodes[4].order()), with_commits: true, ..Default::default() };
    assert_eq!(cluster.nodes[4].control.list_blobs(list).await.unwrap().into_inner().chunks[0].commit, "commit");
    let too_many = cluster.rebuild_batch(vec![unknown; cairn_proto::BATCH_CHUNKS_LIMIT + 1]).await;
    assert!(has_reason(&too_many.unwrap_err(), "INVALID_REQUEST"));
}
