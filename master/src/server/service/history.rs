use std::sync::Arc;

use cairn_proto::security::{Requester, Right};
use cairn_proto::wire;
use cairn_proto::wire::history_server::History;
use tonic::{Request, async_trait};

use super::sender::{Sender, commit_permissions, peer_of};
use super::{LeaderService, RpcResult, plain_handlers};
use crate::metadata::access::permits;
use crate::server::leader_state::LeaderState;

/// The gRPC service for former versions and snapshots.
#[async_trait]
impl History for LeaderService {
    plain_handlers! {
        resolve_point(ResolvePointRequest) -> ResolvePointResponse:
            read |leader, request| leader.history.resolve(request).await;
        list_deleted(ListDeletedRequest) -> ListDeletedResponse:
            read |leader, request| leader.blobs.list_deleted(request, leader.silence()).await;
        list_gaps(ListGapsRequest) -> ListGapsResponse:
            read |leader, request| leader.history.list_gaps(request).await;
        list_changes(ListChangesRequest) -> ListChangesResponse:
            read |leader, request| leader.history.list_changes(request).await;
        list_key_changes(ListKeyChangesRequest) -> ListKeyChangesResponse:
            read |leader, request, rights| leader.history.list_key_changes(rights, request).await;
        discard_unfinished(DiscardUnfinishedRequest) -> DiscardUnfinishedResponse:
            change |leader, request, rights| leader.blobs.discard_unfinished(rights, request).await;
        list_lost_settings(ListLostSettingsRequest) -> ListLostSettingsResponse:
            read |leader, request| leader.history.list_lost_settings(request).await;
        list_snapshot_schedules(ListSnapshotSchedulesRequest) -> ListSnapshotSchedulesResponse:
            read |leader, request| leader.snapshot_retention.list_schedules(request).await;
    }

    async fn list_versions(
        &self,
        request: Request<wire::ListVersionsRequest>,
    ) -> RpcResult<wire::ListVersionsResponse> {
        let list = |leader: Arc<LeaderState>| async move {
            let rights = leader.rights(peer_of(&request))?;
            let mut page = leader.history.list_versions(request.into_inner()).await?;
            for version in &mut page.versions {
                if !permits(rights.as_ref(), Right::List, &version.renamed_to) {
                    version.renamed_to.clear();
                }
            }
            Ok(page)
        };
        self.gate.read(list).await
    }

    async fn restore_version(
        &self,
        request: Request<wire::RestoreVersionRequest>,
    ) -> RpcResult<wire::CommitBlobResponse> {
        let wire::RestoreVersionRequest { key, precondition, .. } = request.get_ref();
        let (origin, audit) = commit_permissions(&request, "RestoreVersion", key, precondition.as_ref());
        let restore = move |leader: Arc<LeaderState>| async move {
            let blobs = leader.blobs.on_behalf_of(Requester::of(&request));
            let rights = leader.rights(peer_of(&request))?;
            blobs.restore(origin, rights.as_ref(), request.into_inner()).await.inspect_err(audit)
        };
        self.gate.change(restore).await
    }

    async fn purge(&self, request: Request<wire::PurgeRequest>) -> RpcResult<wire::PurgeResponse> {
        let purge = |leader: Arc<LeaderState>| async move {
            Sender::of(&request).log_command("purge", &request.get_ref().key);
            leader.blobs.on_behalf_of(Requester::of(&request)).purge(request.into_inner()).await
        };
        self.gate.change(purge).await
    }

    async fn create_snapshot(
        &self,
        request: Request<wire::CreateSnapshotRequest>,
    ) -> RpcResult<wire::CreateSnapshotResponse> {
        let create = |leader: Arc<LeaderState>| async move {
            log_unless_temporary(&request, "create snapshot", &request.get_ref().name);
            leader.history.create_snapshot(request.into_inner()).await
        };
        self.gate.change(create).await
    }

    async fn list_snapshots(
        &self,
        request: Request<wire::ListSnapshotsRequest>,
    ) -> RpcResult<wire::ListSnapshotsResponse> {
        let list = |leader: Arc<LeaderState>| async move {
            let rights = leader.rights(peer_of(&request))?;
            let mut listed = leader.history.list_snapshots(request.into_inner()).await?;
            for snapshot in &mut listed.snapshots {
                if !snapshot.prefix.is_empty() && !permits(rights.as_ref(), Right::List, &snapshot.prefix) {
                    (snapshot.prefix, snapshot.prefix_hidden) = (String::new(), true);
                }
            }
            Ok(listed)
        };
        self.gate.read(list).await
    }

    async fn delete_snapshot(
        &self,
        request: Request<wire::DeleteSnapshotRequest>,
    ) -> RpcResult<wire::DeleteSnapshotResponse> {
        let delete = |leader: Arc<LeaderState>| async move {
            log_unless_temporary(&request, "delete snapshot", &request.get_ref().name);
            leader.history.delete_snapshot(request.into_inner()).await
        };
        self.gate.change(delete).await
    }

    async fn lock_snapshot(
        &self,
        request: Request<wire::LockSnapshotRequest>,
    ) -> RpcResult<wire::LockSnapshotResponse> {
        let lock = |leader: Arc<LeaderState>| async move {
            let wire::LockSnapshotRequest { name, period_ms, create, .. } = request.get_ref();
            let command = if *create { "create locked snapshot" } else { "lock snapshot" };
            Sender::of(&request).log_command(command, format!("{name} period_ms={period_ms}"));
            leader.snapshot_retention.lock(request.into_inner()).await
        };
        self.gate.change(lock).await
    }

    async fn set_snapshot_schedule(
        &self,
        request: Request<wire::SetSnapshotScheduleRequest>,
    ) -> RpcResult<wire::SetSnapshotScheduleResponse> {
        let set = |leader: Arc<LeaderState>| async move {
            let (sender, name) = (Sender::of(&request), &request.get_ref().name);
            if let Some(wire::SnapshotSchedule { every_ms, keep, prefix, lock_ms }) = &request.get_ref().schedule {
                let what = format!("{name} every_ms={every_ms} keep={keep} lock_ms={lock_ms} prefix={prefix}");
                sender.log_command("set snapshot schedule", what);
            } else {
                sender.log_command("remove snapshot schedule", name);
            }
            leader.snapshot_retention.set_schedule(request.into_inner()).await
        };
        self.gate.change(set).await
    }
}

fn log_unless_temporary<T>(request: &Request<T>, command: &str, name: &str) {
    if !name.is_empty() {
        Sender::of(request).log_command(command, name);
    }
}
