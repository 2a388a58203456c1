use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cairn_proto::ids::{BootId, IncarnationId, NodeId, SegmentId, SessionId};
use cairn_proto::{Refusal, StatsVersions, WireRefusal, wire};
use parking_lot::Mutex;
use tonic::{Status, async_trait};

use crate::cluster::nodes::NodeClient;

/// The state of one fake storage node.
pub(crate) struct FakeNode {
    pub(crate) id: NodeId,
    pub(crate) incarnation: IncarnationId,
    pub(crate) boot: BootId,
    pub(crate) program: &'static str,
    pub(crate) up: bool,
    /// Number of calls made while the node was down.
    pub(crate) missed_calls: usize,
    /// If true, the node accepts calls and never responds.
    pub(crate) stuck: bool,
    pub(crate) limit_bytes: u64,
    /// The usage that the node reports, independent of the chunks it holds.
    pub(crate) used_bytes: u64,
    pub(crate) locality: Vec<wire::Label>,
    pub(crate) refusing_writes: String,
    /// Number of writes that wait for space.
    pub(crate) waiting_writes: usize,
    pub(crate) admitted: BTreeSet<SessionId>,
    pub(crate) revoked: BTreeSet<SessionId>,
    /// Sealed segments and their sessions.
    pub(crate) sealed: BTreeMap<SegmentId, SessionId>,
    /// The sealed segments on an offline device. If there are none, every device is online.
    pub(crate) offline: BTreeMap<SegmentId, SessionId>,
    /// Listing details for sealed chunks. Chunks without an entry are listed with default values.
    pub(crate) listed: BTreeMap<SegmentId, wire::ListedChunk>,
    pub(crate) admit_requests: usize,
    pub(crate) fail_rebuilds: bool,
    /// Time between reading the sources of a rebuild and storing its chunk.
    pub(crate) rebuild_delay: Option<Duration>,
    /// Index of the chunk with corrupt cells, by segment.
    pub(crate) damaged: BTreeMap<SegmentId, u32>,
    pub(crate) scrubs_started: usize,
    pub(crate) highest_epochs: (u64, u64),
    /// The latest state mark received from a master.
    pub(crate) told: Option<wire::StateMark>,
    stats_versions: StatsVersions,
    /// Number of heartbeat responses. `unchanged_heartbeats` counts the responses that omitted unchanged stats.
    pub(crate) beats: usize,
    pub(crate) unchanged_heartbeats: usize,
}

/// A set of in-memory storage nodes, keyed by address.
#[derive(Clone, Default)]
pub(crate) struct FakeNodes(Arc<Mutex<HashMap<String, FakeNode>>>);

impl FakeNodes {
    /// Adds a running node and returns the `NodeInfo` for its join request.
    pub(crate) fn add(&self, number: u8) -> wire::NodeInfo {
        self.add_at(number, &address(number))
    }

    /// Adds a running node at `address`.
    pub(crate) fn add_at(&self, number: u8, address: &str) -> wire::NodeInfo {
        let node = FakeNode {
            id: NodeId::from_bytes([number; 16]),
            incarnation: IncarnationId::generate(),
            boot: BootId::generate(),
            program: cairn_proto::VERSION,
            up: true,
            missed_calls: 0,
            stuck: false,
            limit_bytes: 1 << 30,
            used_bytes: 0,
            locality: Vec::new(),
            refusing_writes: String::new(),
            waiting_writes: 0,
            admitted: BTreeSet::new(),
            revoked: BTreeSet::new(),
            sealed: BTreeMap::new(),
            offline: BTreeMap::new(),
            listed: BTreeMap::new(),
            admit_requests: 0,
            fail_rebuilds: false,
            rebuild_delay: None,
            damaged: BTreeMap::new(),
            scrubs_started: 0,
            highest_epochs: (0, 0),
            told: None,
            stats_versions: StatsVersions::default(),
            beats: 0,
            unchanged_heartbeats: 0,
        };
        let info = info(address, &node);
        self.0.lock().insert(address.to_owned(), node);
        info
    }

    /// Returns the node's current `NodeInfo`.
    pub(crate) fn info(&self, number: u8) -> wire::NodeInfo {
        info(&address(number), &self.0.lock()[&address(number)])
    }

    /// Calls `change` with mutable access to a node.
    pub(crate) fn with<T>(&self, number: u8, change: impl FnOnce(&mut FakeNode) -> T) -> T {
        change(self.0.lock().get_mut(&address(number)).expect("the test should have added this node"))
    }

    /// Stores a sealed segment on the nodes with these ids.
    pub(crate) fn seal(&self, segment: SegmentId, session: SessionId, on: &[NodeId]) {
        for node in self.0.lock().values_mut().filter(|node| on.contains(&node.id)) {
            node.sealed.insert(segment, session);
        }
    }

    /// Sets the listing details of `chunks` on the nodes that hold them.
    pub(crate) fn set_listed_chunks(&self, segment: SegmentId, session: SessionId, chunks: &[wire::Chunk]) {
        let mut nodes = self.0.lock();
        for (index, chunk) in (0..).zip(chunks) {
            for node in nodes.values_mut().filter(|node| chunk.node == node.id.as_bytes().as_slice()) {
                node.listed.insert(segment, listed(segment, session, index, chunk));
            }
        }
    }

    /// Stores the commit with every chunk of the segment that it seals, as a writer does.
    pub(crate) fn store_commit(&self, commit: &wire::CommitBlobRequest) {
        let segment = SegmentId::from_wire(&commit.sealed.as_ref().unwrap().id).unwrap();
        for chunk in self.0.lock().values_mut().filter_map(|node| node.listed.get_mut(&segment)) {
            chunk.commit = prost::Message::encode_to_vec(commit).into();
        }
    }

    /// Rebuilds a node's chunk of a segment on another node, without the masters' knowledge.
    pub(crate) fn copy_chunk(&self, segment: SegmentId, from: u8, to: u8) {
        self.copy_chunk_as(SessionId::REBUILD, segment, from, to);
    }

    /// Has `writer` seal a chunk on node `to` that has the totals of the chunk on node `from`.
    pub(crate) fn copy_chunk_as(&self, writer: SessionId, segment: SegmentId, from: u8, to: u8) {
        let chunk = self.with(from, |node| node.listed[&segment].clone());
        let transaction = Some(wire::TransactionId { session: writer.0, sequence: 1 });
        self.with(to, |node| {
            node.sealed.insert(segment, writer);
            node.listed.insert(segment, wire::ListedChunk { transaction, ..chunk });
        });
    }

    /// Moves a node's chunk of a segment to another node, without the masters' knowledge.
    pub(crate) fn move_chunk(&self, segment: SegmentId, from: u8, to: u8) {
        self.copy_chunk(segment, from, to);
        self.with(from, |node| node.sealed.remove(&segment));
    }

    /// Returns the number of nodes that hold a chunk of the segment.
    pub(crate) fn holders(&self, segment: SegmentId) -> usize {
        self.0.lock().values().filter(|node| node.sealed.contains_key(&segment)).count()
    }

    async fn call<T>(
        &self,
        address: &str,
        order: &wire::Order,
        work: impl FnOnce(&mut FakeNode) -> T,
    ) -> Result<T, WireRefusal> {
        let stuck = self.0.lock().get(address).is_some_and(|node| node.stuck);
        if stuck {
            std::future::pending::<()>().await;
        }
        let mut nodes = self.0.lock();
        let Some(node) = nodes.get_mut(address) else { return Err(Status::unavailable("connection").into()) };
        if !node.up {
            node.missed_calls += 1;
            return Err(Status::unavailable("connection").into());
        }
        let epochs = (order.cluster_epoch, order.lease_epoch);
        if epochs < node.highest_epochs {
            return Err(Refusal::StaleOrder { seen: format!("{:?}", node.highest_epochs) }.into());
        }
        node.highest_epochs = epochs;
        if order.incarnation != node.incarnation.as_bytes().as_slice() {
            return Err(Refusal::WrongIncarnation { current: node.incarnation.to_string() }.into());
        }
        Ok(work(node))
    }
}

fn listed(segment: SegmentId, session: SessionId, chunk_index: u32, chunk: &wire::Chunk) -> wire::ListedChunk {
    wire::ListedChunk {
        segment: segment.to_wire(),
        transaction: Some(wire::TransactionId { session: session.0, sequence: 1 }),
        chunk_index,
        cells: chunk.cells,
        length_bytes: chunk.length_bytes,
        digest: if chunk.digest.is_empty() { vec![0; 32].into() } else { chunk.digest.clone() },
        commit: Bytes::new(),
        ..wire::ListedChunk::default()
    }
}

fn address(number: u8) -> String {
    format!("127.0.0.1:{}", 7100 + u16::from(number))
}

fn info(address: &str, node: &FakeNode) -> wire::NodeInfo {
    wire::NodeInfo {
        id: node.id.to_wire(),
        incarnation: node.incarnation.to_wire(),
        boot: node.boot.to_wire(),
        name: format!("node-{}", node.id.as_bytes()[0]),
        address: address.to_owned(),
        program: node.program.to_owned(),
        locality: node.locality.clone(),
        devices: vec![wire::Device {
            name: "disk".to_owned(),
            limit_bytes: node.limit_bytes,
            used_bytes: node.used_bytes,
            ..wire::Device::default()
        }],
        offline_devices: (!node.offline.is_empty()).then(wire::OfflineDevice::default).into_iter().collect(),
        state: wire::NodeState::Active.into(),
        ..wire::NodeInfo::default()
    }
}

/// Small, so that tests cross pages.
const DAMAGED_PER_PAGE: usize = 4;

fn damaged_chunk((segment, chunk_index): (&SegmentId, &u32)) -> wire::DamagedChunk {
    wire::DamagedChunk { segment: segment.to_wire(), chunk_index: *chunk_index }
}

#[async_trait]
impl NodeClient for FakeNodes {
    async fn get_stats(
        &self,
        address: &str,
        request: wire::GetStatsRequest,
    ) -> Result<wire::GetStatsResponse, WireRefusal> {
        let wire::GetStatsRequest { order, known_version, damaged_after, .. } = request;
        let order = order.ok_or_else(|| Status::invalid_argument("order is missing"))?;
        let mark = order.state.clone();
        let stats = |node: &mut FakeNode| {
            let told = node.told.clone().filter(|_| known_version == 0);
            node.told = mark.or_else(|| node.told.take());
            let mut damaged = node.damaged.iter().map(damaged_chunk).filter(|chunk| chunk.segment > damaged_after);
            let full = wire::GetStatsResponse {
                node: Some(info(address, node)),
                sealed_chunks: node.sealed.len() as u64,
                refusing_writes: node.refusing_writes.clone(),
                scrub: Some(wire::ScrubStatus {
                    unrepaired_chunks: node.damaged.len() as u64,
                    ..wire::ScrubStatus::default()
                }),
                damaged: damaged.by_ref().take(DAMAGED_PER_PAGE).collect(),
                more_damaged: damaged.next().is_some(),
                damaged_after: damaged_after.clone(),
                traffic: Some(wire::Traffic { read_bytes: 0, written_bytes: node.beats as u64 }),
                ..wire::GetStatsResponse::default()
            };
            let mut answer = node.stats_versions.answer(known_version, full);
            answer.wants_space = node.waiting_writes > 0;
            node.beats += 1;
            node.unchanged_heartbeats += usize::from(answer.unchanged);
            wire::GetStatsResponse { told, ..answer }
        };
        self.call(address, &order, stats).await
    }

    async fn admit(&self, address: &str, order: wire::Order, session: SessionId) -> Result<BootId, WireRefusal> {
        let admit = |node: &mut FakeNode| {
            node.admitted.insert(session);
            node.admit_requests += 1;
            node.boot
        };
        self.call(address, &order, admit).await
    }

    async fn revoke(&self, address: &str, order: wire::Order, session: SessionId) -> Result<(), WireRefusal> {
        let revoke = |node: &mut FakeNode| {
            node.admitted.remove(&session);
            node.revoked.insert(session);
        };
        self.call(address, &order, revoke).await
    }

    async fn delete(&self, address: &str, order: wire::Order, segments: &[SegmentId]) -> Result<(), WireRefusal> {
        let delete = |node: &mut FakeNode| node.sealed.retain(|segment, _| !segments.contains(segment));
        self.call(address, &order, delete).await
    }

    async fn list(
        &self,
        address: &str,
        request: wire::ListBlobsRequest,
    ) -> Result<wire::ListBlobsResponse, WireRefusal> {
        let start_after =
            SegmentId::from_wire_opt(&request.start_after).expect("the master should send a valid segment id");
        let (session, limit) = (SessionId(request.session), request.limit);
        let list = |node: &mut FakeNode| {
            let of_session = node.sealed.iter().filter(|(_, owner)| session.0 == 0 || **owner == session);
            let rest: Vec<SegmentId> =
                of_session.map(|(segment, _)| *segment).filter(|id| start_after.is_none_or(|at| *id > at)).collect();
            let chunk = |id: &SegmentId| match node.listed.get(id) {
                Some(chunk) => chunk.clone(),
                None => listed(*id, node.sealed[id], 0, &wire::Chunk::default()),
            };
            let limit = limit.min(2) as usize;
            wire::ListBlobsResponse {
                chunks: rest.iter().take(limit).map(chunk).collect(),
                more: rest.len() > limit,
                partial: !node.offline.is_empty(),
            }
        };
        self.call(address, &request.order.unwrap_or_default(), list).await
    }

    async fn start_scrub(&self, address: &str, order: wire::Order, _: u64) -> Result<(), WireRefusal> {
        self.call(address, &order, |node| node.scrubs_started += 1).await
    }

    async fn read_cells(&self, _: &str, _: wire::GetChunkRequest, _: &mut Vec<Bytes>) -> Result<(), WireRefusal> {
        Err(Status::unimplemented("a fake node stores no cells").into())
    }

    async fn recode(
        &self,
        _: &str,
        _: wire::RecodePartRequest,
        _: &(dyn Fn(u64) + Send + Sync),
    ) -> Result<wire::PartMeasurement, WireRefusal> {
        Err(Status::unimplemented("a fake node stores no cells").into())
    }

    /// Confirms no chunk, so that each is requested again alone.
    async fn rebuild_batch(
        &self,
        _: &str,
        _: wire::RebuildChunksRequest,
    ) -> Result<Vec<wire::RebuildChunkResponse>, WireRefusal> {
        Ok(Vec::new())
    }

    async fn rebuild(
        &self,
        address: &str,
        request: wire::RebuildChunkRequest,
        progress: &(dyn Fn(wire::RebuildChunkResponse) + Send + Sync),
    ) -> Result<wire::Chunk, WireRefusal> {
        let segment = request.segment.unwrap();
        let id = SegmentId::from_wire(&segment.id).unwrap();
        for source in &request.sources {
            let nodes = self.0.lock();
            let holder = nodes.get(&source.address).filter(|node| node.up && node.sealed.contains_key(&id));
            assert!(holder.is_some(), "source {source:?} is down or lacks the chunk");
        }
        let delay = self.0.lock().get(address).and_then(|node| node.rebuild_delay);
        if let Some(delay) = delay {
            tokio::time::sleep(delay).await;
        }
        let is_copied = request.sources.iter().any(|source| source.chunk_index == request.chunk_index);
        // An empty data chunk needs no source.
        let data_chunks = &segment.chunks[..segment.layout.unwrap().data as usize];
        let data = data_chunks.iter().filter(|chunk| chunk.cells > 0).count();
        let rebuild = |node: &mut FakeNode| {
            if (request.sources.len() < data && !is_copied) || node.fail_rebuilds {
                return Err(Refusal::RebuildFailed { why: "too few sources".to_owned() });
            }
            assert!(request.in_place || !node.sealed.contains_key(&id), "an existing chunk must be repaired in place");
            let rebuilder = SessionId(u64::MAX);
            node.damaged.remove(&id);
            if node.sealed.insert(id, rebuilder).is_none() {
                let made = &segment.chunks[request.chunk_index as usize];
                let commit = request.commit.clone();
                node.listed
                    .insert(id, wire::ListedChunk { commit, ..listed(id, rebuilder, request.chunk_index, made) });
            }
            let chunk = segment.chunks[request.chunk_index as usize].clone();
            Ok(wire::Chunk { node: node.id.to_wire(), incarnation: node.incarnation.to_wire(), ..chunk })
        };
        progress(wire::RebuildChunkResponse { cells: 1, read_bytes: 4096, chunk: None });
        Ok(self.call(address, &request.order.unwrap(), rebuild).await??)
    }
}
