//! Goal: in a secured cluster, each RPC accepts its intended callers and refuses all others.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use cairn_proto::Refusal;
use cairn_proto::security::{Authority, Credentials, InvitationToken, Peer, Protection};
use cairn_proto::transport::{Connector, Liveness, TcpConnector, channel};
use cairn_proto::wire::chunk_batches_client::ChunkBatchesClient;
use cairn_proto::wire::metadata_client::MetadataClient;
use cairn_proto::wire::queues_client::QueuesClient;
use cairn_proto::wire::{self, PATHS};
use cairn_tests::{COMMAND_DEADLINE, ClusterOptions, DevCluster, wait, workload};
use tokio::runtime::Runtime;
use tokio::time::timeout;
use tonic::client::Grpc;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::transport::Channel;
use tonic::{Request, Status};
use tonic_prost::ProstCodec;

/// An allowed streaming call counts as accepted if it is not refused within this time.
const REFUSAL_DEADLINE: Duration = Duration::from_secs(2);

/// The caller whose connection is refused.
const FOREIGN: &str = "an administrator of another cluster";
/// The caller that uses TLS without a certificate.
const GUEST: &str = "a guest";

/// The callers that may use an RPC.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Audience {
    /// Any caller with credentials of the cluster.
    Members,
    /// Any caller whose connection is accepted.
    Guests,
    /// Callers that read and write files.
    Clients,
    /// Clients with a right on the requested key.
    AuthorizedClients,
    Administrators,
    Nodes,
    Masters,
    /// Any caller with credentials, on a node. Nodes do not check access keys.
    ClientsOfNodes,
    /// Masters, on a node.
    MastersOfNodes,
}

const CALLS: [(Audience, &[&str]); 9] = [
    (Audience::Guests, &["Invitations/RedeemInvitation"]),
    (Audience::Members, &["Metadata/GetLeader", "Admin/ListMasters", "Settings/GetSettings"]),
    (
        Audience::Clients,
        &[
            "Metadata/OpenSession",
            "Metadata/Heartbeat",
            "Metadata/CloseSession",
            "Metadata/OpenTransaction",
            "Metadata/ReplaceTarget",
            "Metadata/AbortTransaction",
            "Metadata/LookUp",
            "Metadata/ChangeNames",
            "Metadata/GetStatus",
            // A request without keys needs no rights.
            "History/ListLostSettings",
            "Batches/ReadKeys",
            "Batches/ChangeKeys",
            "Directories/TouchDirectories",
            "ObjectVersions/DeleteObjects",
            "History/ResolvePoint",
            "History/ListSnapshots",
            // A request without a name means the session's temporary snapshot.
            "History/DeleteSnapshot",
            // An empty request is invalid before its rights are checked.
            "History/DiscardUnfinished",
            "Quotas/ListQuotas",
            "Quotas/GetQuotas",
            "Placement/ListPlacementRules",
            "Buckets/ListPublic",
            // An empty request is invalid before its rights are checked.
            "Buckets/SetBucketSetting",
            "Buckets/SetPublic",
            "Locks/ReleaseLocks",
            "Locks/ChangeWideLock",
            "Reservations/ReportReservations",
            // An empty request names no queue. `check_worker_of_a_queue` covers the rights on one.
            "Queues/ListQueues",
            "Queues/ListQueuedFiles",
            "Queues/RetryFiles",
            "Queues/ClaimFiles",
            "Queues/FinishFiles",
            "Queues/EndWrite",
        ],
    ),
    (
        Audience::AuthorizedClients,
        &[
            "Metadata/CommitBlob",
            "Metadata/List",
            "Metadata/Watch",
            "Metadata/Delete",
            "Metadata/SetAttributes",
            "Metadata/ChangeUserAttributes",
            "Metadata/Rename",
            "Directories/FindName",
            "Directories/FollowKey",
            "Directories/ListDirectory",
            "Directories/RemoveDirectory",
            "Directories/RenameDirectory",
            "History/ListVersions",
            "History/ListDeleted",
            "History/ListGaps",
            "History/ListChanges",
            "History/ListKeyChanges",
            "History/RestoreVersion",
            "History/CreateSnapshot",
            "Buckets/GetBucketSettings",
            "ObjectVersions/ListObjectVersions",
            "ObjectVersions/SetObjectLock",
            "ObjectVersions/ImportDeleteMarker",
            "ObjectVersions/CommitVersion",
            "ObjectVersions/ChangeVersionAttributes",
            "KeyValue/Get",
            "KeyValue/List",
            "KeyValue/Put",
            "KeyValue/Append",
            "Locks/AcquireLock",
            "Locks/TestLock",
            "Locks/ListLocks",
            "Reservations/ReserveKey",
            "Reservations/LeaseTree",
        ],
    ),
    (
        Audience::Administrators,
        &[
            "Invitations/CreateInvitation",
            "Invitations/ListInvitations",
            "Invitations/RevokeInvitation",
            "Metadata/GetHealStatus",
            "Metadata/StartHealing",
            "Metadata/Fsck",
            "Metadata/GetScrubStatus",
            "Metadata/StartScrubs",
            "History/Purge",
            "History/LockSnapshot",
            "History/SetSnapshotSchedule",
            "History/ListSnapshotSchedules",
            "Quotas/SetQuota",
            "Placement/SetPlacementRule",
            "Queues/CreateQueue",
            "Queues/DeleteQueue",
            "Buckets/ListLifecyclePasses",
            "Buckets/GetKeyAges",
            "Buckets/AdvanceLifecyclePass",
            "Buckets/ImportS3Key",
            "Access/ListAccessKeys",
            "Access/PutAccessKey",
            "Access/SetS3Secret",
            "Access/GetS3Secret",
            "Admin/AddMaster",
            "Admin/RemoveMaster",
            "Admin/TransferElected",
            "Admin/Backup",
            "ClientAdmin/ListClients",
            "ClientAdmin/EvictClient",
            "ClientAdmin/AcknowledgeLostWrites",
            "Recoding/Recode",
            "Recoding/ListFormerBlobs",
            "NodeAdmin/ListNodes",
            "NodeAdmin/ListNodeEvents",
            "NodeAdmin/GetActivity",
            "NodeAdmin/PlanDrain",
            "NodeAdmin/SetNodeIntent",
            "NodeAdmin/Retire",
            "NodeAdmin/SetNodePool",
            "NodeAdmin/PlanRemoval",
            "NodeAdmin/RemoveNode",
            "NodeAdmin/GetRebalance",
            "NodeAdmin/SetRebalance",
            "NodeAdmin/AcceptOlderState",
            "NodeAdmin/ListOrphans",
            "NodeAdmin/AdoptOrphan",
            "NodeAdmin/SupplyBlob",
            "Settings/ChangeSettings",
        ],
    ),
    (Audience::Nodes, &["Registry/Join", "Registry/Leave", "Registry/Locate"]),
    (
        Audience::Masters,
        &[
            "Raft/AppendEntries",
            "Raft/StreamAppend",
            "Raft/Vote",
            "Raft/InstallSnapshot",
            "Raft/TransferLeader",
            "Raft/Propose",
            "Raft/Introduce",
            "Connectivity/ProbeNodes",
            "Links/ProbeLinks",
            "Backups/ReportBackups",
            "Backups/ReportFileBackup",
            "Servers/ReportHost",
        ],
    ),
    (Audience::ClientsOfNodes, &["Chunks/PutChunk", "Chunks/SealBlob", "Chunks/GetChunk", "ChunkBatches/GetChunks"]),
    (
        Audience::MastersOfNodes,
        &[
            "NodeControl/GetStats",
            "NodeControl/CreateBlob",
            "NodeControl/RevokeSession",
            "NodeControl/DeleteBlob",
            "NodeControl/ListBlobs",
            "NodeControl/RebuildChunk",
            "NodeControl/StartScrub",
            "ChunkBatches/RebuildChunks",
            "ChunkRecoding/RecodePart",
            "Links/ProbeLinks",
        ],
    ),
];

impl Audience {
    fn is_served_by_nodes(self) -> bool {
        matches!(self, Self::ClientsOfNodes | Self::MastersOfNodes)
    }
}

/// A caller and the groups of RPCs that it may use.
struct Caller {
    name: &'static str,
    pem: Option<String>,
    allowed: &'static [Audience],
}

fn callers(cluster: &DevCluster) -> Vec<Caller> {
    let authority = Authority::read(&cluster.credentials("authority")).unwrap();
    let file = |path: &Path| Some(std::fs::read_to_string(path).unwrap());
    let key = |name: &str| {
        let path = cluster.scratch_dir("keys").join(name);
        let [authority, output] = [&cluster.credentials("authority"), &path].map(|path| path.display().to_string());
        let rights = ["--all", "mine/"];
        let create = ["key", "create", name, "--authority", &authority, "-o", &output];
        cluster.run(&[&create[..], &rights].concat()).expect_success();
        file(&path)
    };
    let (entitled_elsewhere, disabled) = (key("elsewhere"), key("disabled"));
    cluster.run(&["key", "disable", "disabled"]).expect_success();
    let foreign = Authority::create().unwrap().issue(Peer::Administrator).unwrap();
    let administrator = &[
        Audience::Members,
        Audience::Clients,
        Audience::AuthorizedClients,
        Audience::Administrators,
        Audience::ClientsOfNodes,
    ];
    vec![
        Caller { name: "an anonymous caller", pem: None, allowed: &[] },
        Caller { name: GUEST, pem: None, allowed: &[] },
        Caller { name: FOREIGN, pem: Some(foreign), allowed: &[] },
        Caller { name: "a disabled access key", pem: disabled, allowed: &[Audience::ClientsOfNodes] },
        Caller {
            name: "an access key for another prefix",
            pem: entitled_elsewhere,
            allowed: &[Audience::Members, Audience::Clients, Audience::ClientsOfNodes],
        },
        Caller {
            name: "a node",
            pem: Some(authority.issue(Peer::Node).unwrap()),
            allowed: &[Audience::Members, Audience::Nodes, Audience::ClientsOfNodes],
        },
        Caller { name: "an administrator", pem: file(&cluster.credentials("administrator")), allowed: administrator },
        Caller {
            name: "a master",
            pem: Some(authority.issue(Peer::Master).unwrap()),
            allowed: &[
                Audience::Members,
                Audience::Clients,
                Audience::AuthorizedClients,
                Audience::Administrators,
                Audience::Masters,
                Audience::ClientsOfNodes,
                Audience::MastersOfNodes,
            ],
        },
    ]
}

impl Caller {
    fn connect(&self, address: &str, to: Peer) -> Channel {
        let credentials = self.pem.as_ref().map(|pem| Credentials::of_variable("the test", pem).unwrap());
        let protection = credentials.map(|credentials| Protection::new(&credentials, false).unwrap());
        let connector: Arc<dyn Connector> = Protection::over(protection.as_ref(), Arc::new(TcpConnector), to);
        channel(&*connector, address, Liveness::STANDARD).unwrap()
    }
}

/// Returns true if an empty request is refused because of the caller's identity.
async fn is_refused(channel: Channel, path: &'static str, deadline: Duration) -> bool {
    let mut grpc = Grpc::new(channel);
    let call = async {
        grpc.ready().await.map_err(|error| Status::unavailable(error.to_string()))?;
        let codec: ProstCodec<(), ()> = ProstCodec::default();
        grpc.unary(Request::new(()), PathAndQuery::from_static(path), codec).await
    };
    match timeout(deadline, call).await {
        Ok(Err(status)) => match Refusal::from_status(&status) {
            Some(refusal) => matches!(refusal, Refusal::AccessDenied { .. } | Refusal::NotAuthenticated { .. }),
            // The connection itself was refused.
            None => status.code() == tonic::Code::Unavailable,
        },
        Ok(Ok(_)) | Err(_) => false,
    }
}

#[test]
fn every_rpc_accepts_only_its_intended_callers() {
    let listed: BTreeSet<String> =
        CALLS.iter().flat_map(|(_, calls)| calls.iter()).map(|call| format!("/cairn.v1.{call}")).collect();
    let served: BTreeSet<String> = PATHS.iter().map(|path| (*path).to_owned()).collect();
    assert_eq!(listed, served, "every RPC must be listed in CALLS");

    let cluster = DevCluster::start(ClusterOptions::small().secure());
    let [master, node] = ["master-1", "node-1"].map(|name| cluster.address(name));
    let runtime = Runtime::new().unwrap();
    for caller in callers(&cluster) {
        let (mut to_master, to_node) =
            runtime.block_on(async { (caller.connect(&master, Peer::Master), caller.connect(&node, Peer::Node)) });
        if caller.name == GUEST {
            let authority = Authority::read(&cluster.credentials("authority")).unwrap();
            let connector =
                InvitationToken::generate(true, Vec::new(), authority.certificate()).connector(Arc::new(TcpConnector));
            to_master = runtime.block_on(async { channel(&*connector, &master, Liveness::STANDARD).unwrap() });
        }
        for (audience, calls) in CALLS {
            for path in PATHS.iter().filter(|path| calls.iter().any(|call| path.ends_with(&format!(".{call}")))) {
                let channel = if audience.is_served_by_nodes() { &to_node } else { &to_master };
                let is_allowed =
                    caller.allowed.contains(&audience) || (audience == Audience::Guests && caller.name != FOREIGN);
                let deadline = if is_allowed { REFUSAL_DEADLINE } else { COMMAND_DEADLINE };
                let refused = runtime.block_on(is_refused(channel.clone(), path, deadline));
                assert_eq!(refused, !is_allowed, "{} calls {path}, which is for {audience:?}", caller.name);
            }
        }
    }
    check_tokens_in_a_batch(&cluster, &runtime);
    check_worker_of_a_queue(&cluster, &runtime);
}

/// Asserts that an access key can use its own queue, and that no response reveals the keys or the pattern of another.
fn check_worker_of_a_queue(cluster: &DevCluster, runtime: &Runtime) {
    let create = |arguments: &[&str]| cluster.run(&[&["queue", "create", "--settle", "0s"], arguments].concat());
    let refusal = create(&["wide", "*", "--worker", "elsewhere"]).expect_failure();
    assert!(refusal.stderr.contains("must be allowed to list and read"), "{refusal}");
    create(&["own", "mine/", "--worker", "elsewhere"]).expect_success();
    create(&["other", "secret/"]).expect_success();
    for key in ["mine/file", "secret/file"] {
        cluster.run(&["cp", "file", key]).expect_success();
    }
    let pem = std::fs::read_to_string(cluster.scratch_dir("keys").join("elsewhere")).ok();
    runtime.block_on(async {
        let channel = Caller { name: "", pem, allowed: &[] }.connect(&cluster.address("master-1"), Peer::Master);
        let (mut master, mut queues) = (MetadataClient::new(channel.clone()), QueuesClient::new(channel));
        let session = master
            .open_session(wire::OpenSessionRequest { version: cairn_proto::VERSION.to_owned(), ..Default::default() })
            .await
            .unwrap()
            .into_inner()
            .session;
        for (queue, is_allowed) in [("own", true), ("other", false)] {
            let name = || queue.to_owned();
            let results = [
                queues.list_queues(wire::ListQueuesRequest { name: name(), ..Default::default() }).await.err(),
                queues
                    .list_queued_files(wire::ListQueuedFilesRequest { name: name(), ..Default::default() })
                    .await
                    .err(),
                queues.retry_files(wire::RetryFilesRequest { name: name(), ..Default::default() }).await.err(),
                queues.claim_files(wire::ClaimFilesRequest { name: name(), session, ..Default::default() }).await.err(),
                queues.finish_files(wire::FinishFilesRequest { name: name(), results: Vec::new() }).await.err(),
            ];
            let codes = results.each_ref().map(|error| error.as_ref().map(Status::code));
            assert_eq!(codes, [(!is_allowed).then_some(tonic::Code::PermissionDenied); 5], "{queue}: {results:?}");
            assert!(!format!("{results:?}").contains("secret/"), "{results:?}");
        }
        let listed = queues.list_queues(wire::ListQueuesRequest::default()).await.unwrap();
        let status = master.get_status(wire::GetStatusRequest::default()).await.unwrap();
        let seen = format!("{listed:?} {status:?}");
        assert!(seen.contains("mine/file") && !seen.contains("secret/"), "{seen}");
    });
}

/// Asserts that a valid token for one read of a batch does not authorize the others.
fn check_tokens_in_a_batch(cluster: &DevCluster, runtime: &Runtime) {
    let file = workload::random_file(&cluster.scratch_dir("source"), "file", 5000, 1);
    cluster.run(&["put", file.path.to_str().unwrap()]).expect_success();
    let caller =
        Caller { name: "", pem: std::fs::read_to_string(cluster.credentials("administrator")).ok(), allowed: &[] };
    let read = async || {
        let mut master = MetadataClient::new(caller.connect(&cluster.address("master-1"), Peer::Master));
        let target = Some(wire::look_up_request::Target::Key("file".to_owned()));
        let found = master.look_up(wire::LookUpRequest { target, ..Default::default() }).await.ok()?.into_inner();
        let (segment, chunk) = (&found.segments[0], &found.segments[0].chunks[0]);
        let forged = wire::GetChunkRequest {
            segment: segment.id.clone(),
            ranges: vec![wire::CellRange { stripe: 0, first_row: 0, rows: 1 }],
            version: Some(wire::get_chunk_request::Version::Digest(chunk.digest.clone())),
            ..Default::default()
        };
        let chunks = vec![wire::GetChunkRequest { token: found.tokens[0].clone(), ..forged.clone() }, forged];
        let node = found.nodes.iter().find(|node| node.id == chunk.node)?;
        let mut node = ChunkBatchesClient::new(caller.connect(&node.address, Peer::Node));
        let chunks = node.get_chunks(wire::GetChunksRequest { chunks }).await.ok()?.into_inner().chunks;
        (!chunks[0].cells.is_empty()).then_some(chunks)
    };
    let chunks = wait::until("the node accepts the token", COMMAND_DEADLINE, || runtime.block_on(read()));
    assert_eq!(chunks[1], wire::ChunkContents::default());
}
