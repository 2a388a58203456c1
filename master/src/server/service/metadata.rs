use std::sync::Arc;
use std::sync::atomic::Ordering;

use cairn_proto::ids::SessionId;
use cairn_proto::records::literal_start;
use cairn_proto::security::{Caller, Requester, Right};
use cairn_proto::wire;
use cairn_proto::wire::metadata_server::Metadata;
use futures_util::future::ready;
use futures_util::stream::{self, BoxStream, StreamExt};
use prost::Message;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, async_trait};

use super::request_gate::RequestGate;
use super::sender::{Sender, commit_permissions, drop_forbidden_key_locks, has_right, overwrite_audit, peer_of};
use super::state_check::admit_listing;
use super::{LeaderService, RpcResult, lookups, plain_handlers};
use crate::cluster::status::{unknown_facts, unprobed_disks};
use crate::cluster::transactions::{AbortRequest, OpenRequest, ReplaceRequest};
use crate::maintenance::fsck::FSCK_CHANNEL_CAPACITY;
use crate::metadata::access::permits;
use crate::metadata::queues::QueueManager;
use crate::metadata::watch::{WatchRequest, Watcher};
use crate::server::group_status::{addresses, confirm_daemons};
use crate::server::leader_state::LeaderState;
use crate::state::State;
use crate::state::failure::Failure;

/// Maximum number of abandoned versions that a status names.
const NAMED_VERSIONS_LIMIT: usize = 100;

impl LeaderService {
    fn leader(&self) -> Result<wire::GetLeaderResponse, Failure> {
        let view = self.gate.leadership().dependencies().store.view()?;
        let lease = State(view.as_ref()).lease()?;
        let address = lease.as_ref().map_or_default(|lease| lease.address.clone());
        Ok(wire::GetLeaderResponse { lease, address })
    }
}

/// The gRPC service for clients: sessions, transactions, keys and cluster status.
#[async_trait]
impl Metadata for LeaderService {
    plain_handlers! {
        look_up(LookUpRequest) -> LookUpResponse:
            read |leader, request| lookups::look_up(&leader, request).await;
        list(ListRequest) -> ListResponse:
            read |leader, request| {
                admit_listing(&leader, &request)?;
                leader.list(request).await
            };
        get_heal_status(GetHealStatusRequest) -> GetHealStatusResponse:
            read |leader, _| leader.heal_status();
        get_scrub_status(GetScrubStatusRequest) -> GetScrubStatusResponse:
            read |leader, _| Ok(wire::GetScrubStatusResponse { nodes: leader.nodes.scrubs() });
    }

    async fn open_session(&self, request: Request<wire::OpenSessionRequest>) -> RpcResult<wire::OpenSessionResponse> {
        // The first release has no user agent by which the transport could refuse it.
        cairn_proto::check_release("the client", &request.get_ref().version)?;
        let opener = peer_of(&request);
        self.gate.change(move |leader| async move { leader.open_session(request.into_inner(), opener).await }).await
    }

    async fn heartbeat(&self, request: Request<wire::HeartbeatRequest>) -> RpcResult<wire::HeartbeatResponse> {
        let masters = addresses(self.group.as_ref());
        let beat = |leader: Arc<LeaderState>| async move {
            let rights = leader.rights(peer_of(&request))?;
            let mut request = request.into_inner();
            drop_forbidden_key_locks(rights.as_ref(), &mut request.transactions);
            let known = request.limits_index;
            let limits = known.map(|known| leader.write_limits(known, rights.as_ref())).transpose()?;
            Ok(wire::HeartbeatResponse { masters, rights, limits, ..leader.heartbeat(request)? })
        };
        self.gate.read(beat).await
    }

    async fn close_session(
        &self,
        request: Request<wire::CloseSessionRequest>,
    ) -> RpcResult<wire::CloseSessionResponse> {
        let session = SessionId(request.get_ref().session);
        let close = move |leader: Arc<LeaderState>| async move {
            if let Some(report) = &request.get_ref().lost_writes {
                // No heartbeat will repeat this report to the next master.
                leader.sessions.record_losses(session, report)?;
                leader.sessions.store_losses().await?;
            }
            leader.close_session(session).await?;
            Ok(wire::CloseSessionResponse {})
        };
        self.gate.change(close).await
    }

    async fn open_transaction(
        &self,
        request: Request<wire::OpenTransactionRequest>,
    ) -> RpcResult<wire::OpenTransactionResponse> {
        let request = OpenRequest::try_from(request.into_inner())?;
        self.gate.read(|leader| async move { leader.open_transaction(request).await }).await
    }

    async fn replace_target(
        &self,
        request: Request<wire::ReplaceTargetRequest>,
    ) -> RpcResult<wire::ReplaceTargetResponse> {
        let replace = |leader: Arc<LeaderState>| async move {
            let (rights, mut request) = (leader.rights(peer_of(&request))?, request.into_inner());
            drop_forbidden_key_locks(rights.as_ref(), request.open.as_mut_slice());
            leader.replace_target(ReplaceRequest::try_from(request)?).await
        };
        self.gate.read(replace).await
    }

    async fn abort_transaction(
        &self,
        request: Request<wire::AbortTransactionRequest>,
    ) -> RpcResult<wire::AbortTransactionResponse> {
        let request = AbortRequest::try_from(request.into_inner())?;
        let abort = |leader: Arc<LeaderState>| async move {
            leader.abort_transaction(request).await?;
            Ok(wire::AbortTransactionResponse {})
        };
        self.gate.change(abort).await
    }

    async fn commit_blob(&self, request: Request<wire::CommitBlobRequest>) -> RpcResult<wire::CommitBlobResponse> {
        let wire::CommitBlobRequest { key, precondition, .. } = request.get_ref();
        let (origin, audit) = commit_permissions(&request, "CommitBlob", key, precondition.as_ref());
        let size_bytes = request.get_ref().encoded_len();
        let commit = move |leader: Arc<LeaderState>| async move {
            let blobs =
                leader.blobs.on_behalf_of(Requester::of(&request)).with_rights(leader.rights(peer_of(&request))?);
            blobs.commit_from(origin, request.into_inner()).await.inspect_err(audit)
        };
        self.gate.change_with(size_bytes, commit).await
    }

    type WatchStream = BoxStream<'static, Result<wire::WatchResponse, Status>>;

    async fn watch(&self, request: Request<wire::WatchRequest>) -> RpcResult<Self::WatchStream> {
        let (caller, request) = (request.extensions().get::<Caller>().cloned(), request.into_inner());
        let start = literal_start(&request.pattern).to_owned();
        let request = WatchRequest::try_from(request)?;
        let watcher = self.gate.read(|leader| async move { Ok(leader.watchers.admit(request)?) }).await?.into_inner();
        // Recheck for each message, because the access key may be disabled during the watch.
        let is_still_allowed = move || caller.as_ref().is_none_or(|caller| caller.may(Right::List, &start));
        let messages = messages(watcher, self.gate.clone()).take_while(move |_| ready(is_still_allowed()));
        Ok(Response::new(messages.boxed()))
    }

    async fn delete(&self, request: Request<wire::DeleteRequest>) -> RpcResult<wire::DeleteResponse> {
        let (by, request) = (Requester::of(&request), request.into_inner());
        self.gate.change(|leader| async move { leader.blobs.on_behalf_of(by).delete(request).await }).await
    }

    async fn rename(&self, request: Request<wire::RenameRequest>) -> RpcResult<wire::RenameResponse> {
        let may_replace = has_right(&request, Right::Delete, &request.get_ref().to);
        let audit = overwrite_audit(&request, "Rename", !may_replace && !request.get_ref().no_replace);
        let (by, mut request) = (Requester::of(&request), request.into_inner());
        request.no_replace |= !may_replace;
        let rename = |leader: Arc<LeaderState>| async move {
            let (from, to, blobs) = (request.from.clone(), request.to.clone(), leader.blobs.on_behalf_of(by));
            leader.reservations.follow_rename(&from, &to, blobs.rename(request)).await.inspect_err(audit)
        };
        self.gate.change(rename).await
    }

    async fn change_names(&self, request: Request<wire::ChangeNamesRequest>) -> RpcResult<wire::ChangeNamesResponse> {
        let (by, request) = (Requester::of(&request), request.into_inner());
        let size_bytes = request.encoded_len();
        self.gate
            .change_with(size_bytes, |leader| async move { leader.blobs.on_behalf_of(by).change_names(request).await })
            .await
    }

    async fn set_attributes(
        &self,
        request: Request<wire::SetAttributesRequest>,
    ) -> RpcResult<wire::SetAttributesResponse> {
        let (by, request) = (Requester::of(&request), request.into_inner());
        self.gate.change(|leader| async move { leader.blobs.on_behalf_of(by).set_attributes(request).await }).await
    }

    async fn change_user_attributes(
        &self,
        request: Request<wire::ChangeUserAttributesRequest>,
    ) -> RpcResult<wire::ChangeUserAttributesResponse> {
        let (by, request) = (Requester::of(&request), request.into_inner());
        let size_bytes = request.encoded_len();
        let change = |leader: Arc<LeaderState>| async move {
            leader.blobs.on_behalf_of(by).change_user_attributes(request).await
        };
        self.gate.change_with(size_bytes, change).await
    }

    async fn get_status(&self, request: Request<wire::GetStatusRequest>) -> RpcResult<wire::GetStatusResponse> {
        let (masters, peer) = (self.group.masters(), peer_of(&request));
        let scope = request.get_ref().scope();
        let wakes_disks = request.get_ref().wakes_disks && scope == wire::StatusScope::ConfirmedHealth;
        let status = |leader: Arc<LeaderState>| async move {
            let mut status = leader.status_for(scope, masters).await?;
            status.expected_masters = self.gate.leadership().expected_masters.load(Ordering::Relaxed);
            if let Some(tolerance) = &mut status.tolerance {
                tolerance.is_recoding = leader.recode_requests.are_running();
            }
            if scope != wire::StatusScope::Capacity {
                leader.planner.add_to(&mut status);
            }
            let mut confirmed_at = None;
            if scope == wire::StatusScope::ConfirmedHealth {
                let daemons = confirm_daemons(&mut status, self.group.as_ref(), &leader.nodes, wakes_disks);
                confirmed_at = Some(tokio::join!(leader.links.confirm(), daemons).0);
            }
            if scope != wire::StatusScope::Capacity {
                let mut evidence = leader.links.evidence(&status, confirmed_at);
                evidence.unknown.extend(unknown_facts(&status, |host| leader.planner.is_silent(host)));
                if wakes_disks {
                    evidence.unknown.extend(unprobed_disks(&status));
                }
                status.evidence = Some(evidence);
            }
            self.gate.leadership().backup_reports.add_to(&mut status, tokio::time::Instant::now());
            if scope != wire::StatusScope::Capacity && !status.pools.is_empty() {
                leader.misplaced().await?.add_to(&mut status.pools);
            }
            let rights = leader.rights(peer)?;
            status.abandoned_versions.retain(|version| permits(rights.as_ref(), Right::Read, &version.key));
            status.abandoned_versions.truncate(NAMED_VERSIONS_LIMIT);
            if rights.is_some() {
                // The access key may not be allowed to list these keys.
                status.lost_keys.clear();
                status.pools.iter_mut().filter_map(|pool| pool.misplaced.as_mut()).for_each(|it| it.problem.clear());
                status.sibling_rights.iter_mut().for_each(|rights| rights.first.clear());
                status.queues.iter_mut().for_each(QueueManager::redact);
                if let Some(paused) = status.versioning.as_mut().and_then(|it| it.paused_buckets.as_mut()) {
                    paused.keys.clear();
                }
                status.failing_jobs.iter_mut().for_each(|job| job.cause.clear());
                for mount in &mut status.lost_writes {
                    let wire::MountLosses { count, at_ms, is_acknowledged, .. } = *mount;
                    *mount = wire::MountLosses { count, at_ms, is_acknowledged, ..Default::default() };
                }
            }
            Ok(status)
        };
        self.gate.read(status).await
    }

    async fn start_healing(
        &self,
        request: Request<wire::StartHealingRequest>,
    ) -> RpcResult<wire::StartHealingResponse> {
        let start = |leader: Arc<LeaderState>| async move {
            Sender::of(&request).log_command("heal", "cluster");
            leader.start_healing().await
        };
        self.gate.change(start).await
    }

    type FsckStream = ReceiverStream<Result<wire::FsckResponse, Status>>;

    async fn fsck(&self, request: Request<wire::FsckRequest>) -> RpcResult<Self::FsckStream> {
        let begun = self.gate.read(|leader| async move { Ok(leader.fsck_runner.begin()?) }).await?.into_inner();
        Sender::of(&request).log_command("fsck", "cluster");
        let (messages, stream) = mpsc::channel(FSCK_CHANNEL_CAPACITY);
        cairn_proto::spawn(begun.with_masters(&self.group.masters()).run(messages));
        Ok(Response::new(ReceiverStream::new(stream)))
    }

    async fn start_scrubs(&self, request: Request<wire::StartScrubsRequest>) -> RpcResult<wire::StartScrubsResponse> {
        let start = |leader: Arc<LeaderState>| async move {
            let nodes = match request.get_ref().nodes.len() {
                0 => "all nodes".to_owned(),
                count => format!("{count} of the nodes"),
            };
            Sender::of(&request).log_command("scrub", nodes);
            Ok(leader.nodes.start_scrubs(request.into_inner()).await)
        };
        self.gate.change(start).await
    }

    async fn get_leader(&self, _request: Request<wire::GetLeaderRequest>) -> RpcResult<wire::GetLeaderResponse> {
        let leader = self.leader().map_err(|failure| failure.into_status(None))?;
        Ok(Response::new(leader))
    }
}

/// Returns the stream of a watcher's responses. The last item is the error that ended the watch.
fn messages(watcher: Watcher, gate: RequestGate) -> BoxStream<'static, Result<wire::WatchResponse, Status>> {
    let next = |(watcher, gate): (Option<Watcher>, RequestGate)| async move {
        let mut watcher = watcher?;
        match watcher.next().await {
            Ok(message) => Some((Ok(message), (Some(watcher), gate))),
            Err(failure) => Some((Err(gate.status(failure)), (None, gate))),
        }
    };
    stream::unfold((Some(watcher), gate), next).boxed()
}
