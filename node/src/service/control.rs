use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cairn_proto::ids::{SegmentId, SessionId};
use cairn_proto::{Refusal, wire};
use tokio::sync::{mpsc, watch};
use tokio::time::sleep;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status};
use wire::TrimStep;
use wire::node_control_server::NodeControl;

use super::chunks::sealed_chunk;
use super::request::{invalid, segments};
use super::run_detached;
use crate::node::Node;
use crate::rebuild::{Rebuild, RebuildError, RebuildProgress};
use crate::store::{KeptCells, ListedChunk, StoreError, Tally};

/// Interval between the progress messages of a rebuild.
pub(super) const REPORT_INTERVAL: Duration = Duration::from_millis(500);
/// Default and maximum number of chunks in an inventory page.
const PAGE_CHUNKS: u32 = 8_192;

/// The RPC service for commands from the elected master.
pub(crate) struct ControlService {
    node: Arc<Node>,
}

impl ControlService {
    pub(crate) fn new(node: Arc<Node>) -> Self {
        Self { node }
    }
}

#[tonic::async_trait]
impl NodeControl for ControlService {
    async fn get_stats(
        &self,
        request: Request<wire::GetStatsRequest>,
    ) -> Result<Response<wire::GetStatsResponse>, Status> {
        let node = &self.node;
        let request = request.into_inner();
        node.check_heartbeat(request.order).await?;
        if !request.probe.is_empty() {
            return Ok(Response::new(super::probe::respond(&node.devices, request.probe).await?));
        }
        if request.wakes_disks {
            for device in node.devices.online() {
                device.request_probe();
            }
        }
        node.token_keys.update(request.token_keys);
        node.space_wait.record_heartbeat(request.reclaims_space, request.delays_writes);
        if request.delays_writes == Some(true) {
            node.relays.record_delay();
        }
        let damaged_after = SegmentId::from_wire_opt(&request.damaged_after).map_err(Refusal::from)?;
        let full = node.stats(damaged_after).map_err(Refusal::from)?;
        let told = if request.known_version == 0 { node.last_seen_state.latest().await } else { None };
        let answer = node.stats_versions.answer(request.known_version, full);
        let uses_object_lock = node.object_lock_use.update(request.uses_object_lock).await.map_err(Refusal::from)?;
        let wants_space = node.space_wait.take_has_waited();
        Ok(Response::new(wire::GetStatsResponse { told, wants_space, uses_object_lock, ..answer }))
    }

    async fn create_blob(
        &self,
        request: Request<wire::CreateBlobRequest>,
    ) -> Result<Response<wire::CreateBlobResponse>, Status> {
        let request = request.into_inner();
        let session = session(request.session)?;
        self.node.check_light_command(request.order).await?;
        self.node.admission.admit(session)?;
        Ok(Response::new(wire::CreateBlobResponse { boot: self.node.admission.boot().to_wire() }))
    }

    async fn revoke_session(
        &self,
        request: Request<wire::RevokeSessionRequest>,
    ) -> Result<Response<wire::RevokeSessionResponse>, Status> {
        let request = request.into_inner();
        let session = session(request.session)?;
        self.node.check_light_command(request.order).await?;
        self.node.admission.end(session);
        let node = Arc::clone(&self.node);
        run_detached(async move { Ok(node.devices.drop_session(session).await.map_err(Refusal::from)?) }).await?;
        Ok(Response::new(wire::RevokeSessionResponse {}))
    }

    async fn delete_blob(
        &self,
        request: Request<wire::DeleteBlobRequest>,
    ) -> Result<Response<wire::DeleteBlobResponse>, Status> {
        let request = request.into_inner();
        let segments = segments(&request.segments)?;
        let deleted_at = request.order.as_ref().map_or(0, |order| order.record_version);
        self.node.check_command(request.order).await?;
        let node = Arc::clone(&self.node);
        run_detached(async move { Ok(node.devices.delete(&segments, deleted_at).await.map_err(Refusal::from)?) })
            .await?;
        Ok(Response::new(wire::DeleteBlobResponse {}))
    }

    type RebuildChunkStream = ReceiverStream<Result<wire::RebuildChunkResponse, Status>>;

    async fn rebuild_chunk(
        &self,
        request: Request<wire::RebuildChunkRequest>,
    ) -> Result<Response<Self::RebuildChunkStream>, Status> {
        let request = request.into_inner();
        self.node.check_command(request.order.clone()).await?;
        let (in_place, step) = (request.in_place, request.trim_step());
        let rebuild = Rebuild::from_request(request, &self.node.peers)?;
        let (responses, stream) = mpsc::channel(1);
        cairn_proto::spawn(stream_rebuild(Arc::clone(&self.node), rebuild, in_place, step, responses));
        Ok(Response::new(ReceiverStream::new(stream)))
    }

    async fn start_scrub(
        &self,
        request: Request<wire::StartScrubRequest>,
    ) -> Result<Response<wire::StartScrubResponse>, Status> {
        let request = request.into_inner();
        self.node.check_command(request.order).await?;
        self.node.scrubbers.request_pass(request.bytes_per_second);
        Ok(Response::new(wire::StartScrubResponse {}))
    }

    async fn list_blobs(
        &self,
        request: Request<wire::ListBlobsRequest>,
    ) -> Result<Response<wire::ListBlobsResponse>, Status> {
        let request = request.into_inner();
        let start_after = SegmentId::from_wire_opt(&request.start_after).map_err(Refusal::from)?;
        self.node.check_list_request(request.order, request.with_commits || !request.segments.is_empty()).await?;
        let session = (request.session != 0).then_some(SessionId(request.session));
        let limit = if request.limit == 0 { PAGE_CHUNKS } else { request.limit.min(PAGE_CHUNKS) };
        if request.segments.len() > PAGE_CHUNKS as usize {
            return Err(Refusal::invalid(format!("a listing may name at most {PAGE_CHUNKS} segments")).into());
        }
        let (devices, limit) = (&self.node.devices, limit as usize);
        let listed = if request.segments.is_empty() || session.is_some() {
            devices.list(session, start_after, limit).await
        } else {
            let selected: Result<Vec<_>, _> = request.segments.iter().map(|id| SegmentId::from_wire(id)).collect();
            let mut selected = selected.map_err(Refusal::from)?;
            selected.retain(|id| Some(*id) > start_after);
            selected.sort_unstable();
            devices.list_with(move |store| store.list_selected(&selected, limit, false), limit).await
        };
        let (page, partial) = listed.map_err(Refusal::from)?;
        let with_commits = request.with_commits;
        let extract = move |kept: KeptCells| {
            (Bytes::copy_from_slice(kept.tally.digest.as_bytes()), (limit == 1).then(|| wire::Trim::from(&kept.trim)))
        };
        let mut trims = self.node.devices.trims_of(&page, extract).await.map_err(Refusal::from)?;
        let listed = |chunk: ListedChunk| {
            let (kept_digest, trim) = trims.remove(&chunk.segment).unwrap_or_default();
            wire::ListedChunk { kept_digest, trim, ..to_listed_chunk(chunk, with_commits) }
        };
        let chunks = page.chunks.into_iter().map(listed).collect();
        Ok(Response::new(wire::ListBlobsResponse { chunks, more: page.more, partial }))
    }
}

fn session(session: u64) -> Result<SessionId, Refusal> {
    if session == 0 { Err(invalid("the session id must not be 0")) } else { Ok(SessionId(session)) }
}

fn to_listed_chunk(chunk: ListedChunk, with_commit: bool) -> wire::ListedChunk {
    wire::ListedChunk {
        segment: chunk.segment.to_wire(),
        transaction: Some(chunk.transaction.into()),
        chunk_index: u32::from(chunk.chunk_index),
        cells: chunk.tally.cells,
        length_bytes: chunk.tally.length_bytes,
        digest: Bytes::copy_from_slice(chunk.tally.digest.as_bytes()),
        commit: if with_commit { chunk.commit } else { Bytes::new() },
        ..wire::ListedChunk::default()
    }
}

/// Runs a rebuild and streams its progress until it ends or the master disconnects. The rebuild task is never aborted:
/// it notices the disconnect and stops by itself.
async fn stream_rebuild(
    node: Arc<Node>,
    rebuild: Rebuild,
    in_place: bool,
    step: TrimStep,
    responses: mpsc::Sender<Result<wire::RebuildChunkResponse, Status>>,
) {
    let (sender, receiver) = watch::channel(RebuildProgress::default());
    let mut work = cairn_proto::spawn(run_rebuild(Arc::clone(&node), rebuild, in_place, step, sender));
    let message = |chunk| {
        let RebuildProgress { cells, read_bytes } = *receiver.borrow();
        wire::RebuildChunkResponse { cells, read_bytes, chunk }
    };
    let outcome = loop {
        tokio::select! {
            outcome = &mut work => break outcome,
            () = sleep(REPORT_INTERVAL) => {
                if responses.send(Ok(message(None))).await.is_err() {
                    return;
                }
            }
        }
    };
    let answer = match outcome {
        Ok(Ok(tally)) => Ok(message(Some(sealed_chunk(&node, &tally)))),
        Ok(Err(error)) => Err(Refusal::from(error).into()),
        Err(error) => Err(Status::internal(format!("the rebuild task failed: {error}"))),
    };
    // If the master has disconnected, its retry finds the finished chunk.
    let _ = responses.send(answer).await;
}

/// Runs a step of a trim, and reports the damage that it finds for repair.
async fn run_trim_step(
    node: &Node,
    request: Rebuild,
    step: TrimStep,
    progress: watch::Sender<RebuildProgress>,
) -> Result<Tally, RebuildError> {
    let (segment, chunk_index) = (request.segment, request.chunk_index);
    let device = node.devices.find(segment).await?.ok_or(StoreError::NotFound { segment })?;
    let outcome = if step == TrimStep::Apply {
        request.apply_trim(&device, &node.background, progress).await
    } else {
        request.measure_trim(&device, &node.background, progress).await
    };
    if let Err(RebuildError::Store(error @ (StoreError::CellCorrupt { .. } | StoreError::SealMismatch { .. }))) =
        &outcome
        && device.run_blocking(move |store| store.chunk_index(segment)).await?.is_some()
    {
        node.scrubbers.record_damage(&device.name, segment, chunk_index, &error.to_string());
    }
    outcome
}

async fn run_rebuild(
    node: Arc<Node>,
    rebuild: Rebuild,
    in_place: bool,
    step: TrimStep,
    progress: watch::Sender<RebuildProgress>,
) -> Result<Tally, RebuildError> {
    // A rebuild that was cancelled while queued stops soon after it gets its permit.
    let _permit = node.rebuilds.acquire().await.map_err(|_| RebuildError::Abandoned)?;
    if step != TrimStep::Unspecified {
        return run_trim_step(&node, rebuild, step, progress).await;
    }
    if !in_place {
        return rebuild.run(Arc::clone(&node.devices), &node.background, progress).await;
    }
    let segment = rebuild.segment;
    let repaired = rebuild.repair_in_place(Arc::clone(&node.devices), &node.background, progress).await;
    if repaired.is_ok() {
        node.scrubbers.repaired(segment);
    }
    repaired
}
