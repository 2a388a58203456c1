//! The authorization requirements of each request type. A new RPC does not compile without an entry here.

use super::Right;
use crate::ids::{BlobId, SessionId};
use crate::records::{PAGED_EXTENTS_LIMIT, literal_start};
use crate::wire::{
    AbortTransactionRequest, AcceptOlderStateRequest, AddMasterRequest, AdoptOrphanRequest, AppendEntriesRequest,
    AppendValueRequest, BackupRequest, ChangeNamesRequest, ChangeSettingsRequest, CloseSessionRequest,
    CommitBlobRequest, CreateBlobRequest, DeleteBlobRequest, DeleteRequest, FsckRequest, GetActivityRequest,
    GetChunkRequest, GetHealStatusRequest, GetLeaderRequest, GetRebalanceRequest, GetScrubStatusRequest,
    GetSettingsRequest, GetStatsRequest, GetStatusRequest, GetValueRequest, HeartbeatRequest, IntroduceRequest,
    JoinRequest, LeaveRequest, ListAccessKeysRequest, ListBlobsRequest, ListMastersRequest, ListNodeEventsRequest,
    ListNodesRequest, ListOrphansRequest, ListRequest, ListValuesRequest, LocateRequest, LookUpRequest, NameChange,
    OpenSessionRequest, OpenTransactionRequest, PlanDrainRequest, PlanRemovalRequest, ProposeRequest,
    PutAccessKeyRequest, PutChunkRequest, PutValueRequest, RebuildChunkRequest, RemoveMasterRequest, RemoveNodeRequest,
    RenameRequest, ReplaceTargetRequest, RequestId, RetireRequest, RevokeSessionRequest, SealBlobRequest,
    SetAttributesRequest, SetNodeIntentRequest, SetRebalanceRequest, SnapshotPiece, StartHealingRequest,
    StartScrubRequest, StartScrubsRequest, TransactionId, TransferElectedRequest, TransferLeaderRequest, VoteRequest,
    WatchRequest,
};
use crate::wire::{
    AcknowledgeLostWritesRequest, EvictClientRequest, ListClientsRequest, ReportBackupsRequest, ReportHostRequest,
};
use crate::wire::{
    AcquireLockRequest, ChangeWideLockRequest, ListLocksRequest, LockTarget, RangeLock, ReleaseLocksRequest,
    TestLockRequest,
};
use crate::wire::{
    AdvanceLifecyclePassRequest, GetBucketSettingsRequest, GetKeyAgesRequest, ImportS3KeyRequest,
    ListLifecyclePassesRequest, ListPublicRequest, SetBucketSettingRequest, SetPublicRequest,
};
use crate::wire::{ChangeKeysRequest, ReadKeysRequest, batched_change, batched_read};
use crate::wire::{
    ChangeUserAttributesRequest, FindNameRequest, ListDirectoryRequest, RemoveDirectoryRequest, RenameDirectoryRequest,
    TouchDirectoriesRequest,
};
use crate::wire::{
    ClaimFilesRequest, CreateQueueRequest, DeleteQueueRequest, EndWriteRequest, FinishFilesRequest,
    ListQueuedFilesRequest, ListQueuesRequest, RetryFilesRequest,
};
use crate::wire::{CreateInvitationRequest, ListInvitationsRequest, RedeemInvitationRequest, RevokeInvitationRequest};
use crate::wire::{
    CreateSnapshotRequest, DeleteSnapshotRequest, DiscardUnfinishedRequest, GetQuotasRequest, ListDeletedRequest,
    ListQuotasRequest, ListSnapshotsRequest, ListVersionsRequest, PurgeRequest, ResolvePointRequest,
    RestoreVersionRequest, SetQuotaRequest,
};
use crate::wire::{DeleteObjectsRequest, ImportDeleteMarkerRequest, ListObjectVersionsRequest, SetObjectLockRequest};
use crate::wire::{FileBackupEvent, ProbeLinksRequest, ReportFileBackupRequest};
use crate::wire::{FollowKeyRequest, GetS3SecretRequest, ProbeNodesRequest, SetS3SecretRequest, SupplyBlobRequest};
use crate::wire::{GetChunksRequest, ListKeyChangesRequest, ListLostSettingsRequest, RebuildChunksRequest};
use crate::wire::{
    LeaseTreeRequest, ListChangesRequest, ListGapsRequest, ReportReservationsRequest, ReserveKeyRequest,
};
use crate::wire::{ListFormerBlobsRequest, RecodePartRequest, RecodeRequest, recode_request};
use crate::wire::{ListPlacementRulesRequest, SetNodePoolRequest, SetPlacementRuleRequest};
use crate::wire::{ListSnapshotSchedulesRequest, LockSnapshotRequest, SetSnapshotScheduleRequest};
use crate::wire::{get_chunk_request, get_quotas_request, look_up_request, name_change};

/// The role that the sender of a request must have.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// Any holder of the cluster's credentials.
    Member,
    /// An administrator or the holder of an access key.
    Client,
    /// An administrator.
    Administrator,
    /// A storage node.
    Node,
    /// A master.
    Master,
}

/// The authorization requirements of a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Needs<'a> {
    /// The role that the sender must have.
    pub role: Role,
    /// The session that the request uses. It must belong to the sender.
    pub session: Option<SessionId>,
    /// The required rights, each on a key or key prefix.
    pub keys: Vec<(Right, &'a str)>,
    /// Blobs that the sender must be allowed to read, each under a key that leads to it.
    pub blobs: Vec<BlobId>,
    /// A segment id and the read token presented for it.
    pub segment: Option<(&'a [u8], &'a [u8])>,
}

impl Needs<'_> {
    pub(super) fn of(role: Role) -> Self {
        Self { role, session: None, keys: Vec::new(), blobs: Vec::new(), segment: None }
    }
}

impl<'a> Needs<'a> {
    pub(super) fn keys(keys: impl Into<Vec<(Right, &'a str)>>) -> Self {
        Self { keys: keys.into(), ..Self::of(Role::Client) }
    }

    /// Returns the requirements for listing former versions of the keys that begin with `start`.
    fn to_read_history(start: &'a str) -> Self {
        Self::keys([(Right::List, start), (Right::Read, start)])
    }

    /// Returns the requirements for listing the keys that begin with `start`, at log index `at_index` or now if it is 0.
    fn to_list(start: &'a str, at_index: u64) -> Self {
        if at_index == 0 { Self::keys([(Right::List, start)]) } else { Self::to_read_history(start) }
    }

    /// Returns the requirements of a client's batch of `calls`, without their sessions.
    fn of_all(calls: impl Iterator<Item = Self>) -> Self {
        calls.fold(Self::of(Role::Client), |mut all, call| {
            if call.role != Role::Client {
                all.role = call.role;
            }
            all.keys.extend(call.keys);
            all.blobs.extend(call.blobs);
            all
        })
    }

    fn in_session(self, session: u64) -> Self {
        Self { session: Some(SessionId(session)), ..self }
    }

    fn in_request_session(self, request: Option<&RequestId>) -> Self {
        self.in_session(request.map_or(0, |request| request.client))
    }

    fn in_transaction_session(self, transaction: Option<&TransactionId>) -> Self {
        self.in_session(transaction.map_or(0, |transaction| transaction.session))
    }
}

/// A request message with authorization requirements.
pub(crate) trait AuthorizedRequest {
    /// Returns the requirements that the sender must meet.
    fn needs(&self) -> Needs<'_>;

    /// Returns whether only administrators may send this request.
    fn is_administrative(&self) -> bool {
        self.needs().role == Role::Administrator
    }

    /// Returns whether the request needs no credentials, because its service checks a secret in it.
    fn is_open_to_guests(&self) -> bool {
        false
    }

    /// Returns whether every client sends this request when it connects, regardless of its rights.
    fn is_connection_probe(&self) -> bool {
        false
    }
}

macro_rules! require_role {
    ($role:ident: $($request:ident),+ $(,)?) => {$(
        impl AuthorizedRequest for $request {
            fn needs(&self) -> Needs<'_> {
                Needs::of(Role::$role)
            }
        }
    )+};
}

macro_rules! needs {
    ($($request:ident: |$this:ident| $needs:expr;)+) => {$(
        impl AuthorizedRequest for $request {
            fn needs(&self) -> Needs<'_> {
                let $this = self;
                $needs
            }
        }
    )+};
}

require_role!(Member: GetLeaderRequest, ListMastersRequest, GetSettingsRequest);
// Writing cells also requires an admitted session and the segment's random id, which only its writer receives.
require_role!(Member: PutChunkRequest, SealBlobRequest);
require_role!(Client: OpenSessionRequest, GetStatusRequest, ResolvePointRequest, ListSnapshotsRequest);
// The service omits the prefixes that the sender may not list.
require_role!(Client: ListQuotasRequest, ListPublicRequest, ListPlacementRulesRequest);
// The service admits only the worker of each queue.
require_role!(Client: ListQueuesRequest, ListQueuedFilesRequest, RetryFilesRequest, FinishFilesRequest);
require_role!(Administrator:
    AddMasterRequest, RemoveMasterRequest, TransferElectedRequest, BackupRequest,
    ListNodesRequest, ListNodeEventsRequest, GetActivityRequest, PlanDrainRequest, SetNodeIntentRequest,
    PlanRemovalRequest, RemoveNodeRequest, GetRebalanceRequest, SetRebalanceRequest,
    AcceptOlderStateRequest, ListOrphansRequest, AdoptOrphanRequest,
    GetHealStatusRequest, StartHealingRequest, FsckRequest, GetScrubStatusRequest, StartScrubsRequest,
    ListAccessKeysRequest, PutAccessKeyRequest, SetS3SecretRequest, GetS3SecretRequest,
    ImportS3KeyRequest, GetKeyAgesRequest, ListLifecyclePassesRequest, ListClientsRequest, EvictClientRequest,
    ListSnapshotSchedulesRequest, AcknowledgeLostWritesRequest,
);
require_role!(Master: RecodePartRequest, ProbeLinksRequest);
require_role!(Administrator: ListFormerBlobsRequest, RetireRequest, SetNodePoolRequest);
require_role!(Administrator: CreateInvitationRequest, ListInvitationsRequest, RevokeInvitationRequest);
require_role!(Node: JoinRequest, LeaveRequest, LocateRequest);
require_role!(Master:
    AppendEntriesRequest, VoteRequest, SnapshotPiece, TransferLeaderRequest, ProposeRequest, IntroduceRequest,
    GetStatsRequest, CreateBlobRequest, RevokeSessionRequest, DeleteBlobRequest, ListBlobsRequest,
    RebuildChunkRequest, RebuildChunksRequest, StartScrubRequest, ProbeNodesRequest, ReportBackupsRequest,
    ReportHostRequest,
);
// The service checks the token of each chunk.
require_role!(Member: GetChunksRequest);

needs! {
    GetChunkRequest: |it| match it.version {
        // Only the writing transaction can read an unsealed chunk, so no token is needed.
        Some(get_chunk_request::Version::Unsealed(_)) => Needs::of(Role::Member),
        _ => Needs { segment: Some((&it.segment, &it.token)), ..Needs::of(Role::Member) },
    };
    ChangeSettingsRequest: |it| Needs::of(Role::Administrator).in_request_session(it.request.as_ref());
    ReportFileBackupRequest: |it| {
        use FileBackupEvent::{Acknowledge, Added, Forget, Started};
        let is_command = it.is_unassigned || matches!(it.event(), Forget | Started | Added | Acknowledge);
        Needs::of(if is_command { Role::Administrator } else { Role::Master })
    };
    SupplyBlobRequest: |it| Needs::of(Role::Administrator).in_session(it.session);
    HeartbeatRequest: |it| Needs::of(Role::Client).in_session(it.session);
    ReserveKeyRequest: |it| Needs::keys([(Right::Write, it.key.as_str())]).in_session(it.session);
    LeaseTreeRequest: |it| {
        let right = if it.watched.is_some() { Right::Read } else { Right::Write };
        let rights = [(Right::List, it.marker.as_str()), (right, it.marker.as_str())];
        // Only the holder knows its random number.
        if it.releases { Needs::of(Role::Client) } else { Needs::keys(rights).in_session(it.session) }
    };
    // The service restores only the keys that the sender may write.
    ReportReservationsRequest: |it| Needs::of(Role::Client).in_session(it.session);
    CloseSessionRequest: |it| Needs::of(Role::Client).in_session(it.session);
    // Transactions opened in advance have no key yet. Their key is checked at the commit.
    OpenTransactionRequest: |it| {
        let keys: Vec<_> = (!it.key.is_empty()).then_some((Right::Write, it.key.as_str())).into_iter().collect();
        Needs::keys(keys).in_transaction_session(it.transaction.as_ref())
    };
    ReplaceTargetRequest: |it| {
        let transaction = it.open.as_ref().and_then(|open| open.transaction.as_ref());
        Needs::of(Role::Client).in_transaction_session(transaction)
    };
    AbortTransactionRequest: |it| Needs::of(Role::Client).in_transaction_session(it.transaction.as_ref());
    // The service checks the right to overwrite an existing key separately.
    CommitBlobRequest: |it| {
        let required = it.required_keys.iter().map(|key| (Right::List, key.as_str())).collect();
        let needs = Needs::keys([rights_for_changes(&it.before), vec![(Right::Write, it.key.as_str())], required].concat());
        // The service refuses a request with more parts.
        let sources = it.parts.iter().take(PAGED_EXTENTS_LIMIT).chain([&it.source]);
        let blobs = sources.filter_map(|id| BlobId::from_wire(id).ok()).collect();
        Needs { blobs, ..needs }.in_request_session(it.request.as_ref())
    };
    RecodeRequest: |it| match &it.target {
        Some(recode_request::Target::Key(key)) if it.pool.is_empty() => {
            Needs::keys([Right::Read, Right::Write, Right::Delete].map(|right| (right, key.as_str())))
        }
        _ => Needs::of(Role::Administrator),
    };
    LookUpRequest: |it| {
        let mut needs = match &it.target {
            Some(look_up_request::Target::Key(key))
                if it.entry_only && it.at_index == 0 && it.version_id == 0 && !it.with_user_attributes =>
            {
                Needs::keys([(Right::List, key.as_str())])
            }
            Some(look_up_request::Target::Key(key)) => Needs::keys([(Right::Read, key.as_str())]),
            Some(look_up_request::Target::Blob(id)) => {
                Needs { blobs: BlobId::from_wire(id).into_iter().collect(), ..Needs::of(Role::Client) }
            }
            None => Needs::of(Role::Client),
        };
        needs.keys.extend(it.further_keys.iter().map(|key| (Right::Read, key.as_str())));
        needs
    };
    WatchRequest: |it| Needs::keys([(Right::List, literal_start(&it.pattern))]);
    DeleteRequest: |it| Needs::keys([(Right::Delete, it.key.as_str())]).in_request_session(it.request.as_ref());
    SetAttributesRequest: |it| Needs::keys([(Right::Write, it.key.as_str())]).in_request_session(it.request.as_ref());
    ChangeUserAttributesRequest: |it| {
        Needs::keys([(Right::Write, it.key.as_str())]).in_request_session(it.request.as_ref())
    };
    RenameRequest: |it| {
        let (from, to) = (it.from.as_str(), it.to.as_str());
        Needs::keys([(Right::Read, from), (Right::Delete, from), (Right::Write, to)]).in_request_session(it.request.as_ref())
    };
    ChangeNamesRequest: |it| Needs::keys(rights_for_changes(&it.changes)).in_request_session(it.request.as_ref());
    ReadKeysRequest: |it| Needs::of_all(it.reads.iter().filter_map(|read| read.call.as_ref()).map(needs_of_read));
    ChangeKeysRequest: |it| {
        let calls = it.changes.iter().filter_map(|change| change.call.as_ref());
        Needs::of_all(calls.map(needs_of_change)).in_request_session(it.request.as_ref())
    };
    // The service omits the file of the same name if the sender may not look it up.
    FindNameRequest: |it| Needs::to_list(&it.marker, it.at_index);
    // The service omits a new key that the sender may not list.
    FollowKeyRequest: |it| Needs::keys([(Right::List, it.key.as_str())]);
    ListDirectoryRequest: |it| Needs::to_list(&it.prefix, it.at_index);
    RemoveDirectoryRequest: |it| Needs::keys([(Right::Delete, it.marker.as_str())]).in_request_session(it.request.as_ref());
    // The service checks the right to replace a marker separately.
    RenameDirectoryRequest: |it| {
        let (from, to) = (it.from.as_str(), it.to.as_str());
        Needs::keys([(Right::Read, from), (Right::Delete, from), (Right::Write, to)]).in_request_session(it.request.as_ref())
    };
    TouchDirectoriesRequest: |it| {
        let keys: Vec<_> = it.touches.iter().map(|touch| (Right::Write, touch.marker.as_str())).collect();
        Needs::keys(keys).in_request_session(it.request.as_ref())
    };
    ListVersionsRequest: |it| Needs::keys([(Right::Read, it.key.as_str())]);
    ListGapsRequest: |it| match it.key.as_str() {
        "" => Needs::to_read_history(it.list.as_ref().map_or("", |list| literal_start(&list.pattern))),
        key => Needs::keys([(Right::Read, key)]),
    };
    ListChangesRequest: |it| Needs::to_read_history(&it.prefix);
    ListKeyChangesRequest: |it| Needs::to_read_history(&it.prefix);
    ListLostSettingsRequest: |it| {
        Needs::keys(it.keys.iter().map(|past| (Right::Read, past.key.as_str())).collect::<Vec<_>>())
    };
    ListDeletedRequest: |it| Needs::to_read_history(it.list.as_ref().map_or("", |list| literal_start(&list.pattern)));
    // The service checks the right to overwrite an existing key separately.
    RestoreVersionRequest: |it| {
        let key = it.key.as_str();
        Needs::keys([(Right::Read, key), (Right::Write, key)]).in_request_session(it.request.as_ref())
    };
    // The service checks the right to delete, which the version's writer does not need.
    DiscardUnfinishedRequest: |it| Needs::of(Role::Client).in_request_session(it.request.as_ref());
    PurgeRequest: |it| Needs::of(Role::Administrator).in_request_session(it.request.as_ref());
    CreateSnapshotRequest: |it| {
        let needs = if it.name.is_empty() { Needs::to_read_history(&it.prefix) } else { Needs::of(Role::Administrator) };
        needs.in_request_session(it.request.as_ref())
    };
    DeleteSnapshotRequest: |it| {
        Needs::of(if it.name.is_empty() { Role::Client } else { Role::Administrator }).in_request_session(it.request.as_ref())
    };
    LockSnapshotRequest: |it| Needs::of(Role::Administrator).in_request_session(it.request.as_ref());
    SetSnapshotScheduleRequest: |it| Needs::of(Role::Administrator).in_request_session(it.request.as_ref());
    SetQuotaRequest: |it| Needs::of(Role::Administrator).in_request_session(it.request.as_ref());
    SetPlacementRuleRequest: |it| Needs::of(Role::Administrator).in_request_session(it.request.as_ref());
    CreateQueueRequest: |it| Needs::of(Role::Administrator).in_request_session(it.request.as_ref());
    DeleteQueueRequest: |it| Needs::of(Role::Administrator).in_request_session(it.request.as_ref());
    // The service admits only the worker of the queue.
    ClaimFilesRequest: |it| Needs::of(Role::Client).in_session(it.session);
    // It affects only the files that the session has committed.
    EndWriteRequest: |it| Needs::of(Role::Client).in_session(it.session);
    GetQuotasRequest: |it| match &it.target {
        Some(get_quotas_request::Target::Key(key)) => Needs::keys([(Right::Write, key.as_str())]),
        Some(get_quotas_request::Target::Prefix(prefix)) => Needs::keys([(Right::List, prefix.as_str())]),
        None => Needs::of(Role::Client),
    };
    GetBucketSettingsRequest: |it| Needs::keys([(Right::Read, it.marker.as_str())]);
    // The service checks the rights of these two.
    SetBucketSettingRequest: |it| Needs::of(Role::Client).in_request_session(it.request.as_ref());
    SetPublicRequest: |it| Needs::of(Role::Client).in_request_session(it.request.as_ref());
    AdvanceLifecyclePassRequest: |it| Needs::of(Role::Administrator).in_request_session(it.request.as_ref());
    ListObjectVersionsRequest: |it| Needs::keys([(Right::List, it.prefix.as_str())]);
    // The service checks the right to manage versions for these three.
    DeleteObjectsRequest: |it| {
        let keys: Vec<_> = it.deletions.iter().map(|deletion| (Right::Delete, deletion.key.as_str())).collect();
        Needs::keys(keys).in_request_session(it.request.as_ref())
    };
    SetObjectLockRequest: |it| Needs::keys([(Right::Write, it.key.as_str())]).in_request_session(it.request.as_ref());
    ImportDeleteMarkerRequest: |it| {
        let key = it.key.as_str();
        Needs::keys([(Right::Write, key), (Right::Delete, key)]).in_request_session(it.request.as_ref())
    };
    AcquireLockRequest: |it| {
        let watched = it.watch.as_ref().map(|watch| (Right::List, watch.prefix.as_str()));
        let keys: Vec<_> = [right_for_lock(it.target.as_ref(), it.lock.as_ref())].into_iter().chain(watched).collect();
        Needs::keys(keys).in_request_session(it.request.as_ref())
    };
    ChangeWideLockRequest: |it| {
        let locked = it.lock.as_ref().map(|lock| right_for_lock(it.target.as_ref(), Some(lock)));
        let watched = it.watch.as_ref().map(|watch| (Right::List, watch.prefix.as_str()));
        Needs::keys(locked.into_iter().chain(watched).collect::<Vec<_>>()).in_session(it.session)
    };
    ReleaseLocksRequest: |it| Needs::of(Role::Client).in_request_session(it.request.as_ref());
    TestLockRequest: |it| {
        // A reader may test for any lock, as with `F_GETLK`.
        let right = if it.target.as_ref().is_some_and(|target| target.as_writer) { Right::Write } else { Right::Read };
        Needs::keys([(right, it.target.as_ref().map_or("", |target| &target.key))]).in_session(it.session)
    };
    ListLocksRequest: |it| Needs::keys([(Right::Read, it.key.as_str())]);
    GetValueRequest: |it| Needs::keys([(Right::Read, it.key.as_str())]);
    ListValuesRequest: |it| Needs::keys([(Right::List, it.prefix.as_str()), (Right::Read, it.prefix.as_str())]);
    PutValueRequest: |it| Needs::keys([(Right::Write, it.key.as_str())]).in_request_session(it.request.as_ref());
    AppendValueRequest: |it| Needs::keys([(Right::Write, it.key.as_str())]).in_request_session(it.request.as_ref());
}

impl AuthorizedRequest for RedeemInvitationRequest {
    fn needs(&self) -> Needs<'_> {
        Needs::of(Role::Member)
    }

    fn is_open_to_guests(&self) -> bool {
        true
    }
}

impl AuthorizedRequest for ListRequest {
    fn needs(&self) -> Needs<'_> {
        let start = literal_start(&self.pattern);
        if self.only_with_user_attributes && self.at_index == 0 {
            return Needs::keys([(Right::List, start), (Right::Read, start)]);
        }
        Needs::to_list(start, self.at_index)
    }

    fn is_connection_probe(&self) -> bool {
        *self == Self::connection_probe()
    }
}

impl ListRequest {
    /// Returns the request with which a client of any release checks that an elected master responds.
    #[doc(hidden)]
    #[must_use]
    pub fn connection_probe() -> Self {
        Self { limit: 1, ..Self::default() }
    }
}

impl Right {
    /// Returns the right that acquiring `lock` needs. As on a local disk, `flock` works with either right.
    #[must_use]
    pub fn to_lock(target: Option<&LockTarget>, lock: Option<&RangeLock>) -> Self {
        let as_writer = target.is_some_and(|target| target.as_writer);
        if lock.is_some_and(|lock| if lock.flock { as_writer } else { lock.exclusive }) {
            Self::Write
        } else {
            Self::Read
        }
    }
}

fn right_for_lock<'a>(target: Option<&'a LockTarget>, lock: Option<&RangeLock>) -> (Right, &'a str) {
    (Right::to_lock(target, lock), target.map_or("", |target| &target.key))
}

fn needs_of_read(call: &batched_read::Call) -> Needs<'_> {
    match call {
        batched_read::Call::LookUp(call) => call.needs(),
        batched_read::Call::List(call) => call.needs(),
        batched_read::Call::FindName(call) => call.needs(),
        batched_read::Call::ListDirectory(call) => call.needs(),
        batched_read::Call::ListVersions(call) => call.needs(),
    }
}

fn needs_of_change(call: &batched_change::Call) -> Needs<'_> {
    match call {
        batched_change::Call::Delete(call) => call.needs(),
        batched_change::Call::RemoveDirectory(call) => call.needs(),
        batched_change::Call::RestoreVersion(call) => call.needs(),
        batched_change::Call::CommitBlob(call) => call.needs(),
        batched_change::Call::SetAttributes(call) => call.needs(),
        batched_change::Call::Rename(call) => call.needs(),
        batched_change::Call::ChangeNames(call) => call.needs(),
        batched_change::Call::Purge(call) => call.needs(),
    }
}

fn rights_for_changes(changes: &[NameChange]) -> Vec<(Right, &str)> {
    let require_role = changes.iter().filter_map(|one| one.change.as_ref()).flat_map(|change| match change {
        name_change::Change::Delete(delete) => delete.needs().keys,
        // Always require the right to overwrite the target, because a batched change cannot report that it is missing.
        name_change::Change::Rename(rename) => {
            [rename.needs().keys, vec![(Right::Delete, rename.to.as_str())]].concat()
        }
        name_change::Change::Attributes(attributes) => attributes.needs().keys,
    });
    require_role.collect()
}

#[cfg(test)]
mod tests {
    use super::{AuthorizedRequest, Right, Role};
    use crate::ids::SessionId;
    use crate::wire::name_change::Change;
    use crate::wire::{ChangeNamesRequest, CommitBlobRequest, DeleteRequest, ListRequest, NameChange, RequestId};

    #[test]
    fn list_needs_right_on_pattern_prefix() {
        let list = ListRequest { pattern: "photos/2026-*".to_owned(), ..ListRequest::default() };
        assert_eq!(list.needs().keys, [(Right::List, "photos/2026-")]);
    }

    #[test]
    fn lookup_of_extended_attributes_needs_the_read_right() {
        let target = Some(crate::wire::look_up_request::Target::Key("a".to_owned()));
        let entry = crate::wire::LookUpRequest { target, entry_only: true, ..Default::default() };
        assert_eq!(entry.needs().keys, [(Right::List, "a")]);
        let values = crate::wire::LookUpRequest { with_user_attributes: true, ..entry };
        assert_eq!(values.needs().keys, [(Right::Read, "a")]);
    }

    #[test]
    fn each_further_key_of_a_lookup_needs_the_read_right() {
        let (target, further_keys) = (Some(crate::wire::look_up_request::Target::Key("a".into())), vec!["b".into()]);
        let lookup = crate::wire::LookUpRequest { target, entry_only: true, further_keys, ..Default::default() };
        assert_eq!(lookup.needs().keys, [(Right::List, "a"), (Right::Read, "b")]);
    }

    #[test]
    fn batch_needs_rights_for_every_change() {
        let delete = |key: &str| NameChange {
            change: Some(Change::Delete(DeleteRequest { key: key.to_owned(), ..DeleteRequest::default() })),
            ..NameChange::default()
        };
        let request = Some(RequestId { client: 7, ..RequestId::default() });
        let both = ChangeNamesRequest { request, changes: vec![delete("a"), delete("b")] };
        assert_eq!(both.needs().session, Some(SessionId(7)));
        assert_eq!(both.needs().keys, [(Right::Delete, "a"), (Right::Delete, "b")]);
    }

    #[test]
    fn joined_calls_need_all_their_rights_and_only_the_session_of_the_batch() {
        use crate::wire::batched_change::Call;
        let id = |client| Some(RequestId { client, ..RequestId::default() });
        let source = crate::ids::BlobId::generate();
        let calls = [
            Call::Purge(crate::wire::PurgeRequest::default()),
            Call::Delete(DeleteRequest { request: id(8), key: "a".into(), precondition: None }),
            Call::CommitBlob(CommitBlobRequest {
                key: "b".into(),
                parts: vec![source.to_wire()],
                ..Default::default()
            }),
        ];
        let changes = calls.map(|call| crate::wire::BatchedChange { call: Some(call) }).into();
        let batch = crate::wire::ChangeKeysRequest { request: id(7), changes };
        let needs = batch.needs();
        assert_eq!((needs.role, needs.session, needs.blobs), (Role::Administrator, Some(SessionId(7)), vec![source]));
        assert_eq!(needs.keys, [(Right::Delete, "a"), (Right::Write, "b")]);
    }

    #[test]
    fn commit_needs_session_of_its_request_id() {
        let request = Some(RequestId { client: 7, ..RequestId::default() });
        let commit = CommitBlobRequest { key: "a".into(), request, ..CommitBlobRequest::default() };
        let needs = commit.needs();
        assert_eq!((needs.role, needs.session), (Role::Client, Some(SessionId(7))));
        assert_eq!(needs.keys, [(Right::Write, "a")]);
    }
}
