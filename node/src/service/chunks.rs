use std::mem;
use std::sync::Arc;

use bytes::Bytes;
use cairn_proto::ids::SegmentId;
use cairn_proto::transport::MessageStream;
use cairn_proto::{Refusal, records, wire};
use fail::fail_point;
use futures_util::future::join;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status};
use wire::chunks_server::Chunks;
use wire::get_chunk_request::Version;

use super::read_cursor::{CellSource, ChunkRead};
use super::read_stream::{CellMessages, ReadPurpose, ReadStream};
use super::relay_request::relay_targets;
use super::request::{WriteTarget, check_commit, chunk_index, expected_tally, frames, invalid, row_ranges};
use super::run_detached;
use crate::admission::not_admitted;
use crate::device_set::OnlineDevice;
use crate::node::Node;
use crate::relay::{ROW_SILENCE_TIMEOUT, RowCoder};
use crate::store::{StoreError, Tally, Target};

/// Maximum space that is kept for one chunk.
const MAX_GRANT_BYTES: u64 = 64 << 20;

/// The RPC service for writing, sealing and reading chunks.
pub(crate) struct ChunkService {
    node: Arc<Node>,
}

impl ChunkService {
    pub(crate) fn new(node: Arc<Node>) -> Self {
        Self { node }
    }
}

#[tonic::async_trait]
impl Chunks for ChunkService {
    async fn put_chunk(
        &self,
        request: Request<MessageStream<wire::PutChunkRequest>>,
    ) -> Result<Response<wire::PutChunkResponse>, Status> {
        let node = Arc::clone(&self.node);
        Ok(Response::new(run_detached(receive_cells(node, request.into_inner())).await?))
    }

    async fn seal_blob(
        &self,
        request: Request<wire::SealBlobRequest>,
    ) -> Result<Response<wire::SealBlobResponse>, Status> {
        let node = Arc::clone(&self.node);
        let answer = run_detached(async move { Ok(seal(&node, request.into_inner()).await?) }).await?;
        Ok(Response::new(answer))
    }

    type GetChunkStream = CellMessages;

    async fn get_chunk(
        &self,
        request: Request<wire::GetChunkRequest>,
    ) -> Result<Response<Self::GetChunkStream>, Status> {
        let request = request.into_inner();
        let segment = SegmentId::from_wire(&request.segment).map_err(Refusal::from)?;
        let ranges = row_ranges(&request.ranges)?;
        let sealed_chunk = match &request.version {
            Some(Version::Digest(_)) => Some(chunk_index(request.chunk_index)?),
            _ => None,
        };
        let purpose = if request.background { ReadPurpose::Background } else { ReadPurpose::Client };
        let slice = request.slice.map(|range| range.start as usize..range.end as usize);
        let (device, source) = readable_cells(&self.node, segment, request).await?;
        let chunk = ChunkRead { device, segment, source, sealed_chunk, slice };
        Ok(Response::new(ReadStream::start(&self.node, chunk, ranges, purpose).await?))
    }
}

/// Receives and stores a stream of cells until the stream or its session ends.
async fn receive_cells(
    node: Arc<Node>,
    mut stream: MessageStream<wire::PutChunkRequest>,
) -> Result<wire::PutChunkResponse, Status> {
    let Some(first) = stream.message().await? else { return Err(invalid("the PutChunk stream is empty").into()) };
    let target = WriteTarget::try_from(first.target)?;
    let session = require_writer(&node, &target).await?;
    let target = target.target;
    if let Some(space) = first.space {
        if !first.cells.is_empty() || !first.relays.is_empty() || stream.message().await?.is_some() {
            return Err(invalid("a request for space must have no cells, relays or further messages").into());
        }
        let bytes = (space.needed_bytes.min(MAX_GRANT_BYTES), space.wanted_bytes.min(MAX_GRANT_BYTES));
        let granted = node.devices.grant(&target, bytes, may_open(session.clone(), target.segment)).await;
        let granted_bytes = Some(granted.map_err(|error| write_refusal(&node, error, &session, &target))?);
        let boot = node.admission.boot().to_wire();
        return Ok(wire::PutChunkResponse { granted_bytes, boot, ..wire::PutChunkResponse::default() });
    }
    let relays = relay_targets(node.id(), &target, first.relays)?;
    let chunks = relays.iter().map(|relay| relay.chunk_index).chain([target.chunk_index]);
    let coder = match &first.layout {
        Some(layout) => Some(RowCoder::new(records::checked_layout(layout)?, target.segment, chunks)?),
        None => None,
    };
    let mut relaying = node.relays.start(relays, coder.is_some()).await;
    let mut stored = 0;
    let (mut cells, mut code_checksums) = (first.cells, first.code_checksums);
    loop {
        let (passed, frames) = if let Some(coder) = &coder {
            let mut chunks = coder.complete(cells, &code_checksums)?;
            let own = mem::take(&mut chunks[usize::from(target.chunk_index)]);
            (relaying.distribute(chunks), own)
        } else {
            let own = frames(&target, cells)?;
            (relaying.share(&own), own)
        };
        let (count, bytes) = (frames.len() as u64, frames.iter().map(|frame| frame.bytes().len() as u64).sum());
        let put = node
            .space_wait
            .retry(&session, || node.devices.put(&target, frames.clone(), may_open(session.clone(), target.segment)));
        let (put, ()) = join(put, relaying.forward(passed)).await;
        put.map_err(|error| write_refusal(&node, error, &session, &target))?;
        fail_point!("cells-stored");
        node.traffic.wrote(bytes);
        stored += count;
        let next = tokio::select! {
            biased;
            () = session.cancelled() => return Err(not_admitted(target.transaction.session).into()),
            next = stream.message() => next?,
            () = sleep(ROW_SILENCE_TIMEOUT), if coder.is_some() => {
                return Err(Status::deadline_exceeded("the writer of the relayed rows is silent"));
            }
        };
        let Some(next) = next else {
            let relayed_chunks = relaying.finish().await;
            let free = node.devices.free_bytes(&target).await;
            let free_bytes = Some(free.map_err(|error| write_refusal(&node, error, &session, &target))?);
            return Ok(wire::PutChunkResponse {
                stored_cells: stored,
                attempt: target.attempt,
                free_bytes,
                relays_rows: true,
                relayed_chunks,
                ..wire::PutChunkResponse::default()
            });
        };
        if next.target.is_some() || !next.relays.is_empty() || next.layout.is_some() {
            return Err(invalid("only the first message of a stream may set `target`, `relays` or `layout`").into());
        }
        (cells, code_checksums) = (next.cells, next.code_checksums);
    }
}

async fn seal(node: &Node, request: wire::SealBlobRequest) -> Result<wire::SealBlobResponse, Refusal> {
    let target = WriteTarget::try_from(request.target)?;
    let expected = expected_tally(request.expected)?;
    check_commit(&request.commit)?;
    target.require_incarnation(node)?;
    // A repeated seal succeeds even after a restart or the end of the session. The caller is therefore not necessarily
    // the writer, and gets no read token. The device also checks this, so most seals save a thread switch here.
    let writer = require_writer(node, &target).await;
    if (writer.is_err() || !request.relays.is_empty())
        && let Some(tally) = node.devices.sealed(&target.target, &expected).await?
    {
        return Ok(wire::SealBlobResponse { chunk: Some(sealed_chunk(node, &tally)), ..Default::default() });
    }
    let session = writer?;
    let target = target.target;
    let relays = relay_targets(node.id(), &target, request.relays)?;
    let bytes = total_bytes(&request.cells);
    let frames = frames(&target, request.cells)?;
    let pass_on = async {
        let mut relaying = node.relays.start(if frames.is_empty() { Vec::new() } else { relays }, false).await;
        let passed = relaying.share(&frames);
        relaying.forward(passed).await;
        relaying.finish().await;
    };
    let write = || {
        node.devices.seal(
            &target,
            frames.clone(),
            &expected,
            request.commit.clone(),
            may_open(session.clone(), target.segment),
        )
    };
    let (sealed, ()) = join(node.space_wait.retry(&session, write), pass_on).await;
    let (tally, is_repeated) = sealed.map_err(|error| write_refusal(node, error, &session, &target))?;
    let token = if is_repeated {
        Bytes::new()
    } else {
        node.traffic.wrote(bytes);
        node.token_keys.sign(target.segment)
    };
    let writer_token = if token.is_empty() {
        Bytes::new()
    } else {
        node.writer_tokens.sign(target.transaction.session, target.segment)
    };
    Ok(wire::SealBlobResponse { chunk: Some(sealed_chunk(node, &tally)), token, writer_token })
}

fn total_bytes(cells: &[Bytes]) -> u64 {
    cells.iter().map(|cell| cell.len() as u64).sum()
}

async fn require_writer(node: &Node, target: &WriteTarget) -> Result<CancellationToken, Refusal> {
    target.require_incarnation(node)?;
    target.require_boot(node).await?;
    node.admission.require(target.target.transaction.session)
}

/// Returns the check that keeps an ended session from opening a segment.
fn may_open(session: CancellationToken, segment: SegmentId) -> impl FnOnce() -> Result<(), StoreError> {
    move || if session.is_cancelled() { Err(StoreError::Dropped { segment }) } else { Ok(()) }
}

/// Converts a write error to a refusal. If the session has ended, that is reported instead, because it is the root
/// cause.
fn write_refusal(node: &Node, error: StoreError, session: &CancellationToken, target: &Target) -> Refusal {
    if session.is_cancelled() {
        return not_admitted(target.transaction.session);
    }
    if matches!(error, StoreError::WriteFailed { .. } | StoreError::CellCorrupt { .. }) {
        tracing::error!(node = node.name(), segment = %target.segment, %error, "cannot write cells");
    }
    error.into()
}

pub(super) fn sealed_chunk(node: &Node, tally: &Tally) -> wire::Chunk {
    wire::Chunk::from(&records::Chunk {
        place: Some(records::ChunkPlace { node: node.id(), incarnation: node.incarnation() }),
        cells: tally.cells,
        length_bytes: tally.length_bytes,
        digest: *tally.digest.as_bytes(),
    })
}

/// Returns the cells that the request may read: a sealed chunk with the requested digest, or the unsealed cells of the
/// caller's own transaction.
async fn readable_cells(
    node: &Arc<Node>,
    segment: SegmentId,
    request: wire::GetChunkRequest,
) -> Result<(Arc<OnlineDevice>, CellSource), Status> {
    let index = chunk_index(request.chunk_index)?;
    match request.version {
        Some(Version::Digest(digest)) => {
            let digest: [u8; 32] = digest
                .as_ref()
                .try_into()
                .map_err(|_| invalid(format!("the digest has length {}, expected 32", digest.len())))?;
            if let Some(device) = node.devices.only_device() {
                return Ok((device, CellSource::Sealed { index, digest }));
            }
            let (device, cells) = node.devices.sealed_cells(segment, index, &digest).await.map_err(Refusal::from)?;
            Ok((device, CellSource::Found(cells)))
        }
        Some(Version::Unsealed(target)) => {
            let target = WriteTarget::try_from(Some(target))?;
            if target.target.segment != segment || target.target.chunk_index != index {
                return Err(invalid("the unsealed target does not match the requested segment and chunk").into());
            }
            require_writer(node, &target).await?;
            let node = Arc::clone(node);
            let last_stripe = request.ranges.iter().map(|range| range.stripe).max().unwrap_or(0);
            // The future is large, and reads of sealed chunks would copy it too.
            let cells = Box::pin(async move { node.devices.unsealed_cells_through(&target.target, last_stripe).await });
            let (device, cells) = run_detached(async move { Ok(cells.await.map_err(Refusal::from)?) }).await?;
            Ok((device, CellSource::Found(cells)))
        }
        None => Err(invalid("the request has no `version` field").into()),
    }
}
