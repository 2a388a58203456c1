use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use cairn_codec::Layout;
use cairn_proto::ids::{BlobId, ClusterId, SegmentId};
use cairn_proto::records::wire_layout;
use cairn_proto::transport::Services;
use cairn_proto::wire::metadata_server::{Metadata, MetadataServer};
use cairn_proto::{Refusal, wire};
use futures_util::stream::{self, BoxStream, StreamExt};
use parking_lot::Mutex;
use tokio_util::task::AbortOnDropHandle;
use tonic::{Request, Response, Status};

use super::pipes::{listen, spawn_server};

/// Fault injected into a fake master.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum MasterFault {
    /// Redirects to the given master, or to none if the address is empty.
    NotElected(String),
    /// Applies this many mutations but drops their responses.
    LosesReplies(usize),
    /// Drops abort requests.
    LosesAborts,
    /// Accepts requests and never responds.
    Stopped,
}

#[derive(Debug)]
pub(crate) struct FakeMasterState {
    pub(crate) index: u64,
    pub(crate) layout: Layout,
    pub(crate) nodes: Vec<wire::NodeInfo>,
    /// The transfer plan of every segment.
    pub(crate) relayed: Vec<wire::RelayedChunk>,
    pub(crate) entries: HashMap<String, wire::KeyEntry>,
    pub(crate) blobs: HashMap<BlobId, wire::Blob>,
    pub(crate) segments: HashMap<SegmentId, wire::Segment>,
    pub(crate) sessions: Vec<u64>,
    pub(crate) replies: HashMap<(u64, u64), wire::CommitBlobResponse>,
    pub(crate) requests_received: usize,
    pub(crate) openings_received: usize,
    /// Nodes that the last `OpenTransaction` request excluded.
    pub(crate) avoided: Vec<Bytes>,
    /// Refusals for the next `OpenTransaction` requests, in order.
    pub(crate) refused_openings: VecDeque<Refusal>,
    pub(crate) commits_received: usize,
    pub(crate) aborted: Vec<wire::TransactionId>,
    pub(crate) unused_aborts: usize,
    pub(crate) heartbeats: Vec<wire::HeartbeatRequest>,
    /// Whether heartbeats report degraded segments and failed nodes are reused.
    pub(crate) reports_degraded: bool,
    pub(crate) dead_boots: Vec<Bytes>,
    /// The node whose chunk heartbeats ask the client to move.
    pub(crate) crowded_node: Bytes,
    pub(crate) write_once: bool,
    /// Read token returned by lookups.
    pub(crate) token: Bytes,
    /// If set, every lookup fails with this refusal.
    pub(crate) denied: Option<Refusal>,
    /// Scripts for the next watch streams, in order.
    pub(crate) watches: VecDeque<WatchScript>,
    pub(crate) watched: Vec<wire::WatchRequest>,
    pub(crate) fault: Option<MasterFault>,
}

/// Scripted messages of one watch stream.
#[derive(Debug, Default)]
pub(crate) struct WatchScript {
    pub(crate) messages: Vec<wire::WatchResponse>,
    pub(crate) end: StreamEnd,
}

/// Behaviour of a watch stream after its last message.
#[derive(Debug, Default)]
pub(crate) enum StreamEnd {
    /// The stream stays open and sends nothing.
    #[default]
    Silence,
    /// The stream ends without an error.
    Break,
    /// The stream ends with a refusal.
    Refusal(Refusal),
}

/// Fake master that stores its metadata in memory.
#[derive(Debug)]
pub(crate) struct FakeMaster {
    pub(crate) address: String,
    pub(crate) state: Arc<Mutex<FakeMasterState>>,
    _server: AbortOnDropHandle<()>,
}

#[derive(Debug, Clone)]
struct Service {
    state: Arc<Mutex<FakeMasterState>>,
}

impl FakeMaster {
    pub(crate) fn start(layout: Layout, nodes: Vec<wire::NodeInfo>) -> Self {
        let (address, incoming) = listen();
        let state = Arc::new(Mutex::new(FakeMasterState {
            index: 10,
            layout,
            nodes,
            relayed: Vec::new(),
            entries: HashMap::new(),
            blobs: HashMap::new(),
            segments: HashMap::new(),
            sessions: Vec::new(),
            replies: HashMap::new(),
            requests_received: 0,
            openings_received: 0,
            avoided: Vec::new(),
            refused_openings: VecDeque::new(),
            commits_received: 0,
            aborted: Vec::new(),
            unused_aborts: 0,
            heartbeats: Vec::new(),
            reports_degraded: false,
            dead_boots: Vec::new(),
            crowded_node: Bytes::new(),
            write_once: false,
            token: Bytes::new(),
            denied: None,
            watches: VecDeque::new(),
            watched: Vec::new(),
            fault: None,
        }));
        let service = MetadataServer::new(Service { state: Arc::clone(&state) });
        Self { address, state, _server: spawn_server(Services::default().with(service), incoming) }
    }

    pub(crate) fn fail(&self, fault: MasterFault) {
        self.state.lock().fault = Some(fault);
    }
}

impl Service {
    async fn admit(&self) -> Result<(), Status> {
        let fault = {
            let mut state = self.state.lock();
            state.requests_received += 1;
            state.fault.clone()
        };
        match fault {
            Some(MasterFault::NotElected(elected)) => Err(Refusal::NotElected { elected }.into()),
            Some(MasterFault::Stopped) => std::future::pending().await,
            Some(MasterFault::LosesReplies(_) | MasterFault::LosesAborts) | None => Ok(()),
        }
    }

    /// Returns the response to an applied mutation, or drops it if that fault is injected.
    fn response<T>(&self, response: T) -> Result<Response<T>, Status> {
        match &mut self.state.lock().fault {
            Some(MasterFault::LosesReplies(left)) if *left > 0 => {
                *left -= 1;
                Err(Status::unavailable("connection broke"))
            }
            _ => Ok(Response::new(response)),
        }
    }

    fn check_session(&self, session: u64) -> Result<(), Status> {
        if self.state.lock().sessions.contains(&session) {
            return Ok(());
        }
        Err(Refusal::SessionExpired { session: session.to_string() }.into())
    }
}

impl FakeMasterState {
    fn degraded(&self, open: &wire::OpenTransactionState) -> Option<wire::DegradedSegment> {
        let is_current = |boot: &Bytes| self.nodes.iter().any(|node| node.boot == *boot);
        self.reports_degraded.then(|| wire::DegradedSegment {
            sequence: open.transaction.unwrap().sequence,
            ended_boots: open.boots.iter().filter(|boot| !is_current(boot)).cloned().collect(),
            dead_boots: self.dead_boots.clone(),
            has_free_node: true,
            crowded_node: self.crowded_node.clone(),
        })
    }

    fn commit(&mut self, request: &wire::CommitBlobRequest) -> wire::CommitBlobResponse {
        self.index += 1;
        if let Some(sealed) = request.sealed.clone() {
            let id = SegmentId::from_wire(&sealed.id).unwrap();
            assert!(self.segments.insert(id, sealed).is_none(), "a segment is committed once");
        }
        let blob = BlobId::from_wire(&request.blob).unwrap();
        let record = wire::Blob {
            id: request.blob.clone(),
            serial: self.index,
            key: request.key.clone(),
            size_bytes: request.size_bytes,
            extents: request.extents.clone(),
            digest: request.digest.clone(),
            state: wire::BlobState::Live.into(),
            ..wire::Blob::default()
        };
        assert!(self.blobs.insert(blob, record).is_none(), "a blob is committed once");
        let entry = wire::KeyEntry {
            blob: request.blob.clone(),
            serial: self.index,
            size_bytes: request.size_bytes,
            attributes: request.attributes,
            ..wire::KeyEntry::default()
        };
        self.entries.insert(request.key.clone(), entry.clone());
        wire::CommitBlobResponse { entry: Some(entry), applied_index: self.index, ..Default::default() }
    }

    fn look_up(&self, request: &wire::LookUpRequest) -> Result<wire::LookUpResponse, Refusal> {
        if let Some(why) = &self.denied {
            return Err(why.clone());
        }
        let (entry, blob) = match request.target.as_ref().unwrap() {
            wire::look_up_request::Target::Key(key) => {
                let entry = self.entries.get(key).ok_or_else(|| Refusal::KeyNotFound { key: key.clone() })?;
                (Some(entry.clone()), BlobId::from_wire(&entry.blob).unwrap())
            }
            wire::look_up_request::Target::Blob(blob) => (None, BlobId::from_wire(blob).unwrap()),
        };
        let blob = self.blobs.get(&blob).ok_or_else(|| Refusal::BlobNotFound { blob: blob.to_string() })?;
        let segment = |extent: &wire::Extent| self.segments[&SegmentId::from_wire(&extent.segment).unwrap()].clone();
        Ok(wire::LookUpResponse {
            is_public: false,
            trim: None,
            pages: Vec::new(),
            entry,
            blob: (!request.entry_only).then(|| blob.clone()),
            segments: blob.extents.iter().map(segment).collect(),
            nodes: self.nodes.clone(),
            applied_index: self.index,
            tokens: blob.extents.iter().map(|_| self.token.clone()).collect(),
            version: None,
            further: Vec::new(),
        })
    }
}

#[tonic::async_trait]
impl Metadata for Service {
    async fn open_session(
        &self,
        _request: Request<wire::OpenSessionRequest>,
    ) -> Result<Response<wire::OpenSessionResponse>, Status> {
        self.admit().await?;
        let mut state = self.state.lock();
        state.index += 1;
        let session = state.index;
        state.sessions.push(session);
        Ok(Response::new(wire::OpenSessionResponse {
            limits: None,
            previous_timed_out: false,
            allows_pages: true,
            serves_history: true,
            has_quotas: false,
            allows_file_tree: true,
            allows_file_identity: true,
            allows_tree_leases: true,
            serves_versions: true,
            session,
            cluster: ClusterId::generate().to_wire(),
            timeout_ms: 1000,
            open_file_timeout_ms: 0,
            heartbeat_interval_ms: 20,
            applied_index: session,
            default_layout: Some(wire_layout(&state.layout)),
            write_once: state.write_once,
            own_prefixes: Vec::new(),
            rights: None,
        }))
    }

    async fn heartbeat(
        &self,
        request: Request<wire::HeartbeatRequest>,
    ) -> Result<Response<wire::HeartbeatResponse>, Status> {
        self.admit().await?;
        self.check_session(request.get_ref().session)?;
        let mut state = self.state.lock();
        let degraded = request.get_ref().transactions.iter().filter_map(|open| state.degraded(open)).collect();
        state.heartbeats.push(request.into_inner());
        Ok(Response::new(wire::HeartbeatResponse {
            limits: None,
            allows_pages: true,
            serves_history: true,
            has_quotas: false,
            allows_file_tree: true,
            allows_file_identity: true,
            allows_tree_leases: true,
            serves_versions: true,
            applied_index: state.index,
            default_layout: Some(wire_layout(&state.layout)),
            write_once: Some(state.write_once),
            masters: Vec::new(),
            rights: None,
            wants_reservations: false,
            delays_writes: false,
            cluster_epoch: 0,
            degraded,
        }))
    }

    async fn close_session(
        &self,
        request: Request<wire::CloseSessionRequest>,
    ) -> Result<Response<wire::CloseSessionResponse>, Status> {
        self.admit().await?;
        self.state.lock().sessions.retain(|session| *session != request.get_ref().session);
        Ok(Response::new(wire::CloseSessionResponse {}))
    }

    async fn open_transaction(
        &self,
        request: Request<wire::OpenTransactionRequest>,
    ) -> Result<Response<wire::OpenTransactionResponse>, Status> {
        self.admit().await?;
        let request = request.into_inner();
        self.check_session(request.transaction.unwrap().session)?;
        let mut state = self.state.lock();
        state.openings_received += 1;
        if let Some(refusal) = state.refused_openings.pop_front() {
            return Err(refusal.into());
        }
        let exclusive = request.precondition.is_some_and(|precondition| {
            matches!(precondition.condition, Some(wire::precondition::Condition::Absent(_)))
        });
        if exclusive && state.entries.contains_key(&request.key) {
            return Err(Refusal::KeyExists { key: request.key }.into());
        }
        let layout = request.layout.unwrap_or_else(|| wire_layout(&state.layout));
        let chunks = (layout.data + layout.code) as usize;
        let avoided = |node: &wire::NodeInfo| request.avoid_nodes.contains(&node.id);
        let mut targets: Vec<_> = state.nodes.iter().filter(|node| !avoided(node)).cloned().collect();
        targets.resize(chunks, wire::NodeInfo::default());
        state.avoided.clone_from(&request.avoid_nodes);
        let opened = || wire::OpenedSegment {
            segment: SegmentId::generate().to_wire(),
            targets: targets.clone(),
            relayed: state.relayed.clone(),
            file: 0,
        };
        let wire::OpenedSegment { segment, targets, relayed, .. } = opened();
        let further = (0..request.further).map(|_| opened()).collect();
        let layout = Some(layout);
        Ok(Response::new(wire::OpenTransactionResponse {
            segment,
            layout,
            targets,
            further,
            relayed,
            ..Default::default()
        }))
    }

    async fn replace_target(
        &self,
        request: Request<wire::ReplaceTargetRequest>,
    ) -> Result<Response<wire::ReplaceTargetResponse>, Status> {
        self.admit().await?;
        let request = request.into_inner();
        let open = request.open.unwrap();
        self.check_session(open.transaction.unwrap().session)?;
        assert!(
            request.kept_nodes.iter().all(|kept| open.nodes.contains(kept)),
            "kept nodes must be nodes of the transaction"
        );
        let was_started_again = |node: &wire::NodeInfo| {
            let is_known = !request.boots.is_empty() && !request.boots.contains(&node.boot);
            is_known && !request.kept_nodes.contains(&node.id)
        };
        let is_free = |node: &&wire::NodeInfo| {
            (!open.nodes.contains(&node.id) || was_started_again(node)) && !request.avoid_nodes.contains(&node.id)
        };
        let state = self.state.lock();
        let is_reusable = |node: &&wire::NodeInfo| {
            let mut roles = open.nodes.iter().zip(open.roles());
            state.reports_degraded && roles.any(|(id, role)| *id == node.id && role == wire::NodeRole::Reusable)
        };
        let target = state.nodes.iter().find(is_free).or_else(|| state.nodes.iter().find(is_reusable));
        let target = target.cloned().ok_or_else(|| Refusal::TooFewNodes {
            needed: "1".to_owned(),
            serving: "0".to_owned(),
            missing: "no others are registered".to_owned(),
        })?;
        Ok(Response::new(wire::ReplaceTargetResponse { target: Some(target) }))
    }

    async fn abort_transaction(
        &self,
        request: Request<wire::AbortTransactionRequest>,
    ) -> Result<Response<wire::AbortTransactionResponse>, Status> {
        self.admit().await?;
        let mut state = self.state.lock();
        if state.fault == Some(MasterFault::LosesAborts) {
            return Err(Status::unavailable("connection broke"));
        }
        state.unused_aborts += usize::from(request.get_ref().unused);
        state.aborted.push(request.into_inner().transaction.unwrap());
        Ok(Response::new(wire::AbortTransactionResponse {}))
    }

    async fn commit_blob(
        &self,
        request: Request<wire::CommitBlobRequest>,
    ) -> Result<Response<wire::CommitBlobResponse>, Status> {
        self.state.lock().commits_received += 1;
        self.admit().await?;
        let request = request.into_inner();
        let id = request.request.unwrap();
        self.check_session(id.client)?;
        let response = {
            let mut state = self.state.lock();
            let known = state.replies.get(&(id.client, id.sequence)).cloned();
            let response = known.unwrap_or_else(|| state.commit(&request));
            state.replies.insert((id.client, id.sequence), response.clone());
            response
        };
        self.response(response)
    }

    async fn look_up(&self, request: Request<wire::LookUpRequest>) -> Result<Response<wire::LookUpResponse>, Status> {
        self.admit().await?;
        let state = self.state.lock();
        assert!(request.get_ref().min_applied_index <= state.index);
        Ok(Response::new(state.look_up(request.get_ref())?))
    }

    async fn list(&self, request: Request<wire::ListRequest>) -> Result<Response<wire::ListResponse>, Status> {
        self.admit().await?;
        let request = request.into_inner();
        let state = self.state.lock();
        let mut keys: Vec<&String> = state.entries.keys().filter(|key| **key > request.start_after).collect();
        keys.sort_unstable();
        let page = &keys[..keys.len().min(request.limit as usize)];
        let continue_after = page.last().filter(|_| page.len() < keys.len()).map(|key| (*key).clone());
        let listed = |key: &&String| wire::ListedKey { key: (*key).clone(), entry: state.entries.get(*key).cloned() };
        Ok(Response::new(wire::ListResponse {
            keys: page.iter().map(listed).collect(),
            continue_after: continue_after.unwrap_or_default(),
            applied_index: state.index,
            ..wire::ListResponse::default()
        }))
    }

    type FsckStream = BoxStream<'static, Result<wire::FsckResponse, Status>>;

    async fn fsck(&self, _request: Request<wire::FsckRequest>) -> Result<Response<Self::FsckStream>, Status> {
        self.admit().await?;
        let progress = Some(wire::FsckProgress { finished: true, ..wire::FsckProgress::default() });
        let message = wire::FsckResponse { problems: Vec::new(), progress };
        Ok(Response::new(stream::iter([Ok(message)]).boxed()))
    }

    type WatchStream = BoxStream<'static, Result<wire::WatchResponse, Status>>;

    async fn watch(&self, request: Request<wire::WatchRequest>) -> Result<Response<Self::WatchStream>, Status> {
        self.admit().await?;
        let mut state = self.state.lock();
        state.watched.push(request.into_inner());
        let script = state.watches.pop_front().unwrap_or_default();
        let messages = stream::iter(script.messages.into_iter().map(Ok));
        let rest = match script.end {
            StreamEnd::Silence => stream::pending().boxed(),
            StreamEnd::Break => stream::empty().boxed(),
            StreamEnd::Refusal(refusal) => stream::iter([Err(Status::from(refusal))]).boxed(),
        };
        Ok(Response::new(messages.chain(rest).boxed()))
    }

    async fn delete(&self, request: Request<wire::DeleteRequest>) -> Result<Response<wire::DeleteResponse>, Status> {
        self.admit().await?;
        let request = request.into_inner();
        self.check_session(request.request.unwrap().client)?;
        let mut state = self.state.lock();
        if state.entries.remove(&request.key).is_none() {
            return Err(Refusal::KeyNotFound { key: request.key }.into());
        }
        state.index += 1;
        Ok(Response::new(wire::DeleteResponse { applied_index: state.index }))
    }

    async fn change_user_attributes(
        &self,
        _request: Request<wire::ChangeUserAttributesRequest>,
    ) -> Result<Response<wire::ChangeUserAttributesResponse>, Status> {
        Err(Status::unimplemented("not needed by these tests"))
    }

    async fn set_attributes(
        &self,
        _request: Request<wire::SetAttributesRequest>,
    ) -> Result<Response<wire::SetAttributesResponse>, Status> {
        Err(Status::unimplemented("not needed by these tests"))
    }

    async fn rename(&self, _request: Request<wire::RenameRequest>) -> Result<Response<wire::RenameResponse>, Status> {
        Err(Status::unimplemented("not needed by these tests"))
    }

    async fn change_names(
        &self,
        _request: Request<wire::ChangeNamesRequest>,
    ) -> Result<Response<wire::ChangeNamesResponse>, Status> {
        Err(Status::unimplemented("not needed by these tests"))
    }

    async fn get_status(
        &self,
        _request: Request<wire::GetStatusRequest>,
    ) -> Result<Response<wire::GetStatusResponse>, Status> {
        Err(Status::unimplemented("not needed by these tests"))
    }

    async fn get_heal_status(
        &self,
        _request: Request<wire::GetHealStatusRequest>,
    ) -> Result<Response<wire::GetHealStatusResponse>, Status> {
        Err(Status::unimplemented("not needed by these tests"))
    }

    async fn start_healing(
        &self,
        _request: Request<wire::StartHealingRequest>,
    ) -> Result<Response<wire::StartHealingResponse>, Status> {
        Err(Status::unimplemented("not needed by these tests"))
    }

    async fn get_scrub_status(
        &self,
        _request: Request<wire::GetScrubStatusRequest>,
    ) -> Result<Response<wire::GetScrubStatusResponse>, Status> {
        Err(Status::unimplemented("not needed by these tests"))
    }

    async fn start_scrubs(
        &self,
        _request: Request<wire::StartScrubsRequest>,
    ) -> Result<Response<wire::StartScrubsResponse>, Status> {
        Err(Status::unimplemented("not needed by these tests"))
    }

    async fn get_leader(
        &self,
        _request: Request<wire::GetLeaderRequest>,
    ) -> Result<Response<wire::GetLeaderResponse>, Status> {
        Err(Status::unimplemented("not needed by these tests"))
    }
}
