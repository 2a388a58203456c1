//! Tests of writes that wait on a full node while the masters free space.

use std::time::Duration;

use bytesize::ByteSize;
use cairn_codec::Frame;
use cairn_proto::ids::ClusterId;
use cairn_proto::wire;
use tempfile::TempDir;
use tokio::task::JoinHandle;
use tokio::time::timeout;
use tonic::Status;

use super::cluster::{FakeMaster, JoinResponse, TestNode, config, expected, has_reason};
use crate::fixtures::{Chunk, SESSION, at, payload};

const CELL: usize = 64 << 10;
/// The limit has space for one and a half chunks.
const ROWS: u32 = 32;
const LIMIT: ByteSize = ByteSize::mib(3);
/// Time in which a write that does not wait is refused.
const REFUSAL_TIME: Duration = Duration::from_millis(500);
/// Shorter than the node's limit on waiting.
const RESPONSE_DEADLINE: Duration = Duration::from_secs(10);

type PendingWrite = JoinHandle<Result<(), Status>>;

/// A node that holds one chunk and lacks the space for a second chunk.
struct FullNode {
    node: TestNode,
    old: Chunk,
    new: Chunk,
    _dir: TempDir,
}

impl FullNode {
    async fn start() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let master = FakeMaster::start(JoinResponse::Accept(ClusterId::generate())).await;
        let mut config = config(dir.path(), &[master.address.to_string()]);
        config.limit = Some(LIMIT);
        let mut node = TestNode::start_with_config(config, &master).await;
        node.admit(SESSION).await.unwrap();
        let mut old = Chunk::new(1);
        let frames = frames(&mut old);
        node.seal(&old, frames).await.unwrap();
        let mut full = Self { node, old, new: Chunk::new(2), _dir: dir };
        full.heartbeat(true).await;
        full
    }

    /// Returns true if a write has waited for space since the last heartbeat.
    async fn heartbeat(&mut self, reclaims_space: bool) -> bool {
        let order = Some(self.node.order());
        let request = wire::GetStatsRequest { order, reclaims_space, ..wire::GetStatsRequest::default() };
        self.node.control.get_stats(request).await.unwrap().into_inner().wants_space
    }

    /// Streams the new chunk, which fills the node midway.
    async fn waiting_stream(&mut self) -> PendingWrite {
        let mut target = Some(self.node.target(&self.new));
        let message = move |frame: Frame| wire::PutChunkRequest {
            target: target.take(),
            cells: vec![frame.into_bytes()],
            ..Default::default()
        };
        let messages: Vec<_> = frames(&mut self.new).into_iter().map(message).collect();
        let mut chunks = self.node.chunks.clone();
        assert_waits(tokio::spawn(async move { chunks.put_chunk(tokio_stream::iter(messages)).await.map(drop) })).await
    }

    /// Sends the whole new chunk with its seal.
    async fn waiting_seal(&mut self) -> PendingWrite {
        let cells = frames(&mut self.new).into_iter().map(Frame::into_bytes).collect();
        let request = wire::SealBlobRequest {
            target: Some(self.node.target(&self.new)),
            cells,
            expected: Some(expected(&self.new)),
            ..wire::SealBlobRequest::default()
        };
        let mut chunks = self.node.chunks.clone();
        assert_waits(tokio::spawn(async move { chunks.seal_blob(request).await.map(drop) })).await
    }

    async fn assert_deletion_completes(mut self, write: PendingWrite) {
        let segments = vec![self.old.target.segment.to_wire()];
        let request = wire::DeleteBlobRequest { order: Some(self.node.order()), segments };
        self.node.control.delete_blob(request).await.unwrap();
        response(write).await.unwrap();
        self.node.seal(&self.new, Vec::new()).await.unwrap();
        let cells = self.node.read(&self.new, 0, ROWS).await.unwrap();
        assert!(cells.iter().eq(self.new.cells.values().map(Frame::bytes)));
        self.node.stop().await.unwrap();
    }
}

fn frames(chunk: &mut Chunk) -> Vec<Frame> {
    (0..ROWS).map(|row| chunk.cell(at(0, row), &payload(u64::from(row), CELL))).collect()
}

async fn assert_waits(mut write: PendingWrite) -> PendingWrite {
    let early = timeout(REFUSAL_TIME, &mut write).await;
    assert!(early.is_err(), "the write must wait: {early:?}");
    write
}

async fn response(write: PendingWrite) -> Result<(), Status> {
    timeout(RESPONSE_DEADLINE, write).await.unwrap().unwrap()
}

async fn assert_refused(write: PendingWrite, reason: &str) {
    let status = response(write).await.unwrap_err();
    assert!(has_reason(&status, reason), "{status}");
}

#[tokio::test]
async fn waiting_stream_continues_after_a_deletion() {
    let mut full = FullNode::start().await;
    let write = full.waiting_stream().await;
    full.node.read(&full.old, 0, ROWS).await.unwrap();
    full.assert_deletion_completes(write).await;
}

#[tokio::test]
async fn waiting_seal_succeeds_after_a_deletion() {
    let mut full = FullNode::start().await;
    let write = full.waiting_seal().await;
    full.assert_deletion_completes(write).await;
}

#[tokio::test]
async fn waiting_write_fails_when_the_masters_cannot_free_space() {
    let mut full = FullNode::start().await;
    let write = full.waiting_stream().await;
    full.heartbeat(false).await;
    assert_refused(write, "NODE_REFUSES_WRITES").await;
    full.node.stop().await.unwrap();
}

#[tokio::test]
async fn waiting_write_fails_when_its_session_ends() {
    let mut full = FullNode::start().await;
    let write = full.waiting_seal().await;
    full.node.revoke(SESSION).await.unwrap();
    assert_refused(write, "NOT_ADMITTED").await;
    full.node.stop().await.unwrap();
}

#[tokio::test]
async fn waiting_write_fails_when_the_node_stops() {
    let mut full = FullNode::start().await;
    let write = full.waiting_seal().await;
    // A write that is still in transit would get a transport error instead.
    while !full.heartbeat(true).await {
        assert!(!write.is_finished(), "the write must wait");
    }
    full.node.stop().await.unwrap();
    assert_refused(write, "NODE_REFUSES_WRITES").await;
}
