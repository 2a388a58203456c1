use std::collections::{BTreeMap, HashMap};
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use bytes::Bytes;
use cairn_codec::{CellId, Coder, Digest, FRAME_HEADER_BYTES, Frame, encode_slice};
use cairn_proto::ids::{BootId, IncarnationId, NodeId, SegmentId};
use cairn_proto::records::{Chunk, ChunkPlace, checked_layout};
use cairn_proto::transport::{MessageStream, Services};
use cairn_proto::wire::chunks_server::{Chunks, ChunksServer};
use cairn_proto::{BULK_MESSAGE_LIMIT_BYTES, Refusal, wire};
use futures_util::{Stream, StreamExt};
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, DuplexStream, ReadBuf};
use tokio::time::sleep;
use tokio_util::task::AbortOnDropHandle;
use tonic::{Request, Response, Status};

use super::pipes::{listen, spawn_server};

/// Fault injected into a fake node.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum NodeFault {
    /// Every request fails as if the node were down.
    Dead,
    /// The node reads nothing from its connections, including probes.
    Stopped,
    /// Seals take this long; all other requests, including probes, are served immediately.
    SealsAfter(Duration),
    /// The next seal is applied, but the writer gets an error.
    LosesSealResponse,
    /// Writes are refused.
    RefusesWrites(Refusal),
    /// Cells are stored but not relayed.
    DropsRelayedCells,
    /// A stream of rows hangs after its first message; all other requests are served.
    StallsRows,
}

/// State of every node in the cluster, by node id.
pub(crate) type Peers = Arc<Mutex<HashMap<Bytes, Arc<Mutex<FakeNodeState>>>>>;

/// Cells by stripe and row in the stripe.
type Cells = BTreeMap<(u32, u32), Bytes>;

#[derive(Debug, Default)]
pub(crate) struct FakeNodeState {
    pub(crate) chunks: HashMap<(SegmentId, u32), Cells>,
    pub(crate) sealed: HashMap<(SegmentId, u32), Chunk>,
    pub(crate) fault: Option<NodeFault>,
    /// Token required to read sealed chunks.
    pub(crate) token: Bytes,
    /// Read token that a seal returns.
    pub(crate) seal_token: Bytes,
    /// Size of the cells that writers have streamed to this node.
    pub(crate) streamed_bytes: usize,
    /// The attempt of the last stream.
    pub(crate) attempt: u32,
    /// Names of the requests received.
    pub(crate) requests: Vec<&'static str>,
    /// Wakers of the connections that wait for a stopped node to resume.
    pub(crate) halted: Vec<Waker>,
}

/// A storage node that keeps its cells in memory and checks seals as a real one does.
#[derive(Debug)]
pub(crate) struct FakeNode {
    pub(crate) info: wire::NodeInfo,
    pub(crate) stored: Arc<Mutex<FakeNodeState>>,
    _server: AbortOnDropHandle<()>,
}

#[derive(Debug, Clone)]
struct Service {
    place: ChunkPlace,
    peers: Peers,
    stored: Arc<Mutex<FakeNodeState>>,
}

impl FakeNode {
    /// Starts a node that can relay cells to `peers`.
    pub(crate) fn start(name: String, peers: &Peers) -> Self {
        let (address, incoming) = listen();
        let place = ChunkPlace { node: NodeId::generate(), incarnation: IncarnationId::generate() };
        let stored = Arc::<Mutex<FakeNodeState>>::default();
        let info = wire::NodeInfo {
            id: place.node.to_wire(),
            incarnation: place.incarnation.to_wire(),
            boot: BootId::generate().to_wire(),
            name,
            address,
            state: wire::NodeState::Active.into(),
            intended_state: wire::NodeState::Active.into(),
            ..wire::NodeInfo::default()
        };
        peers.lock().insert(info.id.clone(), Arc::clone(&stored));
        let service = Service { place, peers: Arc::clone(peers), stored: Arc::clone(&stored) };
        let service = ChunksServer::new(service).message_limit(BULK_MESSAGE_LIMIT_BYTES);
        let halting = Arc::clone(&stored);
        let incoming =
            incoming.map(move |accepted| accepted.map(|stream| HaltingStream { stream, stored: Arc::clone(&halting) }));
        Self { info, stored, _server: spawn_server(Services::default().with(service), incoming) }
    }

    pub(crate) fn fail(&self, fault: NodeFault) {
        self.set_fault(Some(fault));
    }

    /// Injects a fault, or clears it with `None`, which also resumes a stopped node.
    pub(crate) fn set_fault(&self, fault: Option<NodeFault>) {
        let mut stored = self.stored.lock();
        stored.fault = fault;
        stored.halted.drain(..).for_each(Waker::wake);
    }

    pub(crate) fn requests(&self) -> Vec<&'static str> {
        self.stored.lock().requests.clone()
    }

    /// Flips one bit of a stored cell, or removes it.
    pub(crate) fn corrupt_cell(&self, segment: SegmentId, chunk: usize, row: (u32, u32), remove: bool) {
        let mut stored = self.stored.lock();
        let cells = stored.chunks.get_mut(&(segment, u32::try_from(chunk).unwrap())).unwrap();
        if remove {
            cells.remove(&row);
        } else {
            let mut damaged = cells[&row].to_vec();
            *damaged.last_mut().unwrap() ^= 1;
            cells.insert(row, damaged.into());
        }
    }
}

impl Service {
    async fn admit(&self, name: &'static str, write: bool) -> Result<(), Status> {
        self.stored.lock().requests.push(name);
        self.apply_fault(write).await
    }

    async fn apply_fault(&self, write: bool) -> Result<(), Status> {
        let fault = self.stored.lock().fault.clone();
        match fault {
            Some(NodeFault::Dead) => Err(Status::unavailable("dead")),
            Some(NodeFault::Stopped) => std::future::pending().await,
            Some(NodeFault::RefusesWrites(refusal)) if write => Err(refusal.into()),
            Some(
                NodeFault::RefusesWrites(_)
                | NodeFault::DropsRelayedCells
                | NodeFault::StallsRows
                | NodeFault::LosesSealResponse
                | NodeFault::SealsAfter(_),
            )
            | None => Ok(()),
        }
    }

    fn relay(&self, relays: &[wire::RelayTarget], cells: &[Bytes]) {
        if self.stored.lock().fault == Some(NodeFault::DropsRelayedCells) {
            return;
        }
        for relay in relays {
            let (target, peers) = (relay.target.as_ref().unwrap(), self.peers.lock());
            let copy = |cell: &Bytes| {
                let frame = Frame::parse(cell.clone()).unwrap();
                let id = CellId { chunk: u8::try_from(target.chunk_index).unwrap(), ..frame.id() };
                Frame::from_payload(&id, &frame.payload()).into_bytes()
            };
            // A relay failure is ignored here, and detected when the copy is sealed.
            let _ = Self::store(&peers[&relay.node], target, cells.iter().map(copy).collect());
        }
    }

    /// Computes the code cells of whole rows, and returns the cells of each chunk.
    fn complete_rows(layout: &wire::Layout, message: &wire::PutChunkRequest) -> Vec<Vec<Bytes>> {
        let layout = checked_layout(layout).unwrap();
        let (coder, mut checksums) = (Coder::new(layout), message.code_checksums.iter());
        let mut chunks = vec![Vec::new(); layout.chunks()];
        for row in message.cells.chunks(layout.data()) {
            let first = Frame::parse(row[0].clone()).unwrap().id();
            let data: Vec<&[u8]> = row.iter().map(|cell| &cell[FRAME_HEADER_BYTES..]).collect();
            let mut code = vec![0; layout.code() * layout.cell_size_bytes()];
            coder.encode(&data, &mut code.chunks_mut(layout.cell_size_bytes()).collect::<Vec<_>>());
            for (chunk, payload) in (0..).zip(data.into_iter().chain(code.chunks(layout.cell_size_bytes()))) {
                let frame = Frame::from_payload(&CellId { chunk, ..first }, payload);
                assert!(usize::from(chunk) < layout.data() || checksums.next() == Some(&frame.crc()));
                chunks[usize::from(chunk)].push(frame.into_bytes());
            }
        }
        chunks
    }

    /// Forwards the cells of other chunks, and removes the relays that fail.
    fn relay_rows(&self, relays: &mut Vec<wire::RelayTarget>, chunks: &[Vec<Bytes>]) {
        let drops = self.stored.lock().fault == Some(NodeFault::DropsRelayedCells);
        relays.retain(|relay| {
            let (target, peer) = (relay.target.as_ref().unwrap(), Arc::clone(&self.peers.lock()[&relay.node]));
            let is_up = peer.lock().fault.is_none();
            !drops && is_up && Self::store(&peer, target, chunks[target.chunk_index as usize].clone()).is_ok()
        });
    }

    fn store(stored: &Mutex<FakeNodeState>, target: &wire::ChunkTarget, cells: Vec<Bytes>) -> Result<u64, Status> {
        let key = (SegmentId::from_wire(&target.segment).unwrap(), target.chunk_index);
        let mut stored = stored.lock();
        if stored.sealed.contains_key(&key) {
            return Err(Refusal::AlreadySealed { segment: key.0.to_string() }.into());
        }
        let count = cells.len() as u64;
        for cell in cells {
            let frame = Frame::parse(cell).map_err(|error| Refusal::DamagedCell { why: error.to_string() })?;
            assert_eq!((frame.id().segment, u32::from(frame.id().chunk)), (*key.0.as_bytes(), key.1));
            let position = (frame.id().stripe, frame.id().row);
            stored.chunks.entry(key).or_default().insert(position, frame.into_bytes());
        }
        Ok(count)
    }

    fn seal(&self, target: &wire::ChunkTarget, expected: &wire::Chunk) -> Result<Chunk, Status> {
        let key = (SegmentId::from_wire(&target.segment).unwrap(), target.chunk_index);
        let mut stored = self.stored.lock();
        let mut sealed = Chunk { place: Some(self.place), cells: 0, length_bytes: 0, digest: [0; 32] };
        let mut digest = Digest::ZERO;
        for cell in stored.chunks.get(&key).into_iter().flat_map(BTreeMap::values) {
            let frame = Frame::parse(cell.clone()).unwrap();
            sealed.cells += 1;
            sealed.length_bytes += frame.payload_len() as u64;
            digest.add(&frame.digest());
        }
        sealed.digest = *digest.as_bytes();
        if Chunk::try_from(expected.clone()).unwrap() != sealed {
            return Err(Refusal::SealMismatch { why: format!("{expected:?} is not {sealed:?}") }.into());
        }
        stored.sealed.insert(key, sealed.clone());
        Ok(sealed)
    }

    fn cells(&self, request: &wire::GetChunkRequest) -> Result<Vec<Result<wire::GetChunkResponse, Status>>, Refusal> {
        let segment = SegmentId::from_wire(&request.segment).unwrap();
        let key = (segment, request.chunk_index);
        let missing = || Refusal::ChunkNotFound { segment: segment.to_string() };
        let stored = self.stored.lock();
        let cells = stored.chunks.get(&key).ok_or_else(missing)?;
        match (&request.version, stored.sealed.get(&key)) {
            (Some(wire::get_chunk_request::Version::Digest(_)), _) if request.token != stored.token => {
                return Err(Refusal::TokenRefused { segment: segment.to_string() });
            }
            (Some(wire::get_chunk_request::Version::Digest(digest)), sealed) => {
                if sealed.ok_or_else(missing)?.digest != **digest {
                    return Err(Refusal::ChunkStale { segment: segment.to_string() });
                }
            }
            (Some(wire::get_chunk_request::Version::Unsealed(_)) | None, Some(_)) => return Err(missing()),
            (Some(wire::get_chunk_request::Version::Unsealed(_)) | None, None) => {}
        }
        let rows =
            request.ranges.iter().flat_map(|range| (0..range.rows).map(|row| (range.stripe, range.first_row + row)));
        let slice = request.slice;
        let sliced = |cell| slice.and_then(|range| encode_slice(cell, range.start as usize..range.end as usize));
        let message = |row| match cells.get(&row) {
            Some(cell) => Ok(wire::GetChunkResponse { cells: vec![sliced(cell).unwrap_or_else(|| cell.clone())] }),
            None => Err(missing().into()),
        };
        Ok(rows.map(message).collect())
    }
}

#[tonic::async_trait]
impl Chunks for Service {
    type GetChunkStream = Pin<Box<dyn Stream<Item = Result<wire::GetChunkResponse, Status>> + Send>>;

    async fn put_chunk(
        &self,
        request: Request<MessageStream<wire::PutChunkRequest>>,
    ) -> Result<Response<wire::PutChunkResponse>, Status> {
        self.admit("put", true).await?;
        let mut messages = request.into_inner();
        let (mut target, mut layout, mut relays) = (None, None, Vec::new());
        let mut stored_cells = 0;
        while let Some(mut message) = messages.message().await? {
            // A fault also breaks streams that are already open.
            self.apply_fault(true).await?;
            (target, layout) = (target.or(message.target.take()), layout.or(message.layout));
            relays.append(&mut message.relays);
            let target = target.as_ref().unwrap();
            self.stored.lock().streamed_bytes += message.cells.iter().map(Bytes::len).sum::<usize>();
            self.stored.lock().attempt = target.attempt;
            if let Some(layout) = &layout {
                let mut chunks = Self::complete_rows(layout, &message);
                self.relay_rows(&mut relays, &chunks);
                message.cells = chunks.swap_remove(target.chunk_index as usize);
            } else {
                self.relay(&relays, &message.cells);
            }
            stored_cells += Self::store(&self.stored, target, message.cells)?;
            if layout.is_some() && self.stored.lock().fault == Some(NodeFault::StallsRows) {
                std::future::pending::<()>().await;
            }
        }
        Ok(Response::new(wire::PutChunkResponse {
            relays_rows: true,
            relayed_chunks: relays.iter().filter_map(|relay| Some(relay.target.as_ref()?.chunk_index)).collect(),
            boot: Bytes::new(),
            granted_bytes: None,
            stored_cells,
            free_bytes: None,
            attempt: target.map_or(0, |target| target.attempt),
        }))
    }

    async fn seal_blob(
        &self,
        request: Request<wire::SealBlobRequest>,
    ) -> Result<Response<wire::SealBlobResponse>, Status> {
        self.admit("seal", true).await?;
        let fault = self.stored.lock().fault.clone();
        if let Some(NodeFault::SealsAfter(delay)) = fault {
            sleep(delay).await;
        }
        let request = request.into_inner();
        let target = request.target.unwrap();
        self.relay(&request.relays, &request.cells);
        if !request.cells.is_empty() {
            Self::store(&self.stored, &target, request.cells)?;
        }
        let chunk = self.seal(&target, &request.expected.unwrap())?;
        if self.stored.lock().fault.take_if(|fault| *fault == NodeFault::LosesSealResponse).is_some() {
            return Err(Refusal::NotReady { why: "the response was lost".to_owned() }.into());
        }
        let token = self.stored.lock().seal_token.clone();
        Ok(Response::new(wire::SealBlobResponse {
            chunk: Some(wire::Chunk::from(&chunk)),
            token,
            writer_token: Bytes::new(),
        }))
    }

    async fn get_chunk(
        &self,
        request: Request<wire::GetChunkRequest>,
    ) -> Result<Response<Self::GetChunkStream>, Status> {
        self.admit("get", false).await?;
        let cells = self.cells(&request.into_inner())?;
        Ok(Response::new(Box::pin(tokio_stream::iter(cells))))
    }
}

/// Server-side connection that stops reading while its node is stopped.
struct HaltingStream {
    stream: DuplexStream,
    stored: Arc<Mutex<FakeNodeState>>,
}

impl AsyncRead for HaltingStream {
    fn poll_read(mut self: Pin<&mut Self>, context: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        {
            let mut stored = self.stored.lock();
            if stored.fault == Some(NodeFault::Stopped) {
                stored.halted.push(context.waker().clone());
                return Poll::Pending;
            }
        }
        Pin::new(&mut self.stream).poll_read(context, into)
    }
}

impl AsyncWrite for HaltingStream {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
