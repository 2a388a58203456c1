use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use cairn_proto::ids::SegmentId;
use cairn_proto::security::Caller;
use cairn_proto::{BATCH_CHUNKS_LIMIT, BATCH_LIMIT_BYTES, Refusal, wire};
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status};
use wire::chunk_batches_server::ChunkBatches;
use wire::get_chunk_request::Version;

use super::chunks::sealed_chunk;
use super::control::REPORT_INTERVAL;
use super::request::{RowRange, chunk_index, invalid, row_ranges};
use super::run_detached;
use crate::node::Node;
use crate::rebuild::{Rebuild, rebuild_batch};
use crate::store::Store;

/// Maximum size of the cells and commits in a response.
const RESPONSE_LIMIT_BYTES: u64 = BATCH_LIMIT_BYTES;
/// A chunk with a larger commit is not part of a batch.
const COMMIT_LIMIT_BYTES: usize = 64 << 10;

type RebuildMessage = Result<wire::RebuildChunksResponse, Status>;

/// The RPC service for batches of small chunks.
pub(crate) struct BatchService {
    node: Arc<Node>,
}

impl BatchService {
    pub(crate) fn new(node: Arc<Node>) -> Self {
        Self { node }
    }
}

#[tonic::async_trait]
impl ChunkBatches for BatchService {
    type RebuildChunksStream = ReceiverStream<RebuildMessage>;

    async fn rebuild_chunks(
        &self,
        request: Request<wire::RebuildChunksRequest>,
    ) -> Result<Response<Self::RebuildChunksStream>, Status> {
        let wire::RebuildChunksRequest { order, chunks, bytes_per_second } = request.into_inner();
        self.node.check_command(order.clone()).await?;
        check_count(chunks.len())?;
        let parse = |chunk: wire::RebuildChunkRequest| {
            if chunk.in_place || chunk.trim.is_some() {
                return Err(invalid("a batch cannot include a trimmed chunk or a repair in place"));
            }
            Rebuild::from_request(wire::RebuildChunkRequest { order: order.clone(), ..chunk }, &self.node.peers)
        };
        let rebuilds: Vec<Rebuild> = chunks.into_iter().map(parse).collect::<Result<_, _>>()?;
        let bytes = rebuilds.iter().map(|rebuild| rebuild.length_bytes).fold(0, u64::saturating_add);
        if bytes > BATCH_LIMIT_BYTES {
            return Err(invalid(format!("the batch has {bytes} bytes, but the maximum is {BATCH_LIMIT_BYTES}")).into());
        }
        let (responses, stream) = mpsc::channel(1);
        cairn_proto::spawn(stream_rebuilds(Arc::clone(&self.node), rebuilds, bytes_per_second, responses));
        Ok(Response::new(ReceiverStream::new(stream)))
    }

    async fn get_chunks(
        &self,
        request: Request<wire::GetChunksRequest>,
    ) -> Result<Response<wire::GetChunksResponse>, Status> {
        let (caller, chunks) = (request.extensions().get::<Caller>(), &request.get_ref().chunks);
        check_count(chunks.len())?;
        let parse = |chunk: &wire::GetChunkRequest| {
            let is_allowed = caller.is_none_or(|caller| caller.may_read_segment(&chunk.segment, &chunk.token));
            is_allowed.then(|| SealedRead::parse(chunk)).transpose()
        };
        let reads = chunks.iter().map(parse).collect::<Result<_, _>>()?;
        let permit = Arc::clone(&self.node.background_reads).acquire_owned().await;
        let node = Arc::clone(&self.node);
        let chunks = run_detached(async move {
            let _permit = permit;
            Ok(read_chunks(&node, reads).await)
        });
        Ok(Response::new(wire::GetChunksResponse { chunks: chunks.await? }))
    }
}

fn check_count(chunks: usize) -> Result<(), Refusal> {
    if chunks > BATCH_CHUNKS_LIMIT {
        return Err(invalid(format!("the batch has {chunks} chunks, but the maximum is {BATCH_CHUNKS_LIMIT}")));
    }
    Ok(())
}

/// Runs a batch of rebuilds, and sends empty messages meanwhile. The batch notices a disconnect and stops by itself.
async fn stream_rebuilds(
    node: Arc<Node>,
    rebuilds: Vec<Rebuild>,
    bytes_per_second: u64,
    responses: mpsc::Sender<RebuildMessage>,
) {
    let mut work = std::pin::pin!(async {
        let _permit = node.rebuilds.acquire().await;
        rebuild_batch(rebuilds, bytes_per_second, &node.devices, &node.background, || responses.is_closed()).await
    });
    let sealed = loop {
        match timeout(REPORT_INTERVAL, &mut work).await {
            Ok(sealed) => break sealed,
            // If the channel is full, its message serves the same purpose.
            Err(_) => _ = responses.try_send(Ok(wire::RebuildChunksResponse::default())),
        }
    };
    let result = |(tally, read_bytes)| {
        let chunk = sealed_chunk(&node, &tally);
        wire::RebuildChunkResponse { cells: chunk.cells, read_bytes, chunk: Some(chunk) }
    };
    let results = sealed.into_iter().map(|sealed| sealed.map_or_default(result)).collect();
    // If the master has disconnected, its retry finds the finished chunks.
    let _ = responses.send(Ok(wire::RebuildChunksResponse { results })).await;
}

/// Runs all `reads` with one task for each device. Does not wait for further devices once every chunk is found.
async fn read_chunks(node: &Arc<Node>, reads: Arc<[Option<SealedRead>]>) -> Vec<wire::ChunkContents> {
    let (mut tasks, read_bytes) = (FuturesUnordered::new(), Arc::new(AtomicU64::new(0)));
    for device in node.devices.online() {
        let (node, name) = (Arc::clone(node), device.name.clone());
        let (reads, read_bytes) = (Arc::clone(&reads), Arc::clone(&read_bytes));
        let read_all = move |store: &Store| {
            Ok(reads.iter().map(|read| read.as_ref()?.run(&node, &name, store, &read_bytes)).collect::<Vec<_>>())
        };
        tasks.push(async move { device.run_blocking(read_all).await });
    }
    let mut chunks = vec![None; reads.len()];
    while chunks.contains(&None)
        && let Some(found) = tasks.next().await
    {
        // A device that went offline has no chunks.
        for (chunk, found) in chunks.iter_mut().zip(found.unwrap_or_default()) {
            *chunk = chunk.take().or(found);
        }
    }
    node.background.spend(read_bytes.load(Ordering::Relaxed)).await;
    chunks.into_iter().map(Option::unwrap_or_default).collect()
}

/// A validated read of a sealed chunk.
struct SealedRead {
    segment: SegmentId,
    chunk: u8,
    digest: [u8; 32],
    ranges: Vec<RowRange>,
}

impl SealedRead {
    fn parse(request: &wire::GetChunkRequest) -> Result<Self, Refusal> {
        let digest = match &request.version {
            Some(Version::Digest(digest)) => digest.as_ref().try_into().ok(),
            _ => None,
        };
        Ok(Self {
            segment: SegmentId::from_wire(&request.segment)?,
            chunk: chunk_index(request.chunk_index)?,
            digest: digest.ok_or_else(|| invalid("a chunk of the batch has no digest of 32 bytes"))?,
            ranges: row_ranges(&request.ranges)?,
        })
    }

    /// Returns the contents if the store has all of them and the response has space. Reports a corrupt cell for repair.
    fn run(&self, node: &Node, device: &str, store: &Store, read_bytes: &AtomicU64) -> Option<wire::ChunkContents> {
        let fits =
            |bytes: usize| read_bytes.fetch_add(bytes as u64, Ordering::Relaxed) + bytes as u64 <= RESPONSE_LIMIT_BYTES;
        let stored = store.sealed_cells(self.segment, self.chunk, &self.digest).ok()?;
        let commit = store.commit(self.segment).ok().filter(|it| it.len() <= COMMIT_LIMIT_BYTES && fits(it.len()))?;
        let read = |position| match stored.read_raw(position) {
            Ok(cell) => cell.filter(|cell| fits(cell.len())),
            Err(error) => {
                node.scrubbers.record_damage(device, self.segment, self.chunk, &error.to_string());
                None
            }
        };
        let cells = self.ranges.iter().flat_map(|range| range.positions()).map(read).collect::<Option<_>>()?;
        Some(wire::ChunkContents { cells, commit })
    }
}
