//! Goal: in a secured cluster each call is for those whom it is meant for, and everybody else is refused.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use cairn_proto::Refusal;
use cairn_proto::security::{Authority, Credentials, Peer, Protection};
use cairn_proto::transport::{Connector, Liveness, TcpConnector, channel};
use cairn_proto::wire::PATHS;
use cairn_tests::{ClusterOptions, DevCluster, Machine};
use tokio::runtime::Runtime;
use tokio::time::timeout;
use tonic::client::Grpc;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::transport::Channel;
use tonic::{Request, Status};
use tonic_prost::ProstCodec;

/// A call that streams is let in if it has not been refused after so long.
const REFUSAL_DEADLINE: Duration = Duration::from_secs(2);

/// Whom a call is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum For {
    /// Whoever has credentials of the cluster.
    Members,
    /// Whoever reads and writes files.
    Clients,
    /// Of these, whoever has a right on its key.
    Entitled,
    Administrators,
    Nodes,
    Masters,
    /// Whoever has credentials: storage nodes know no access keys.
    NodesClients,
    /// The masters, at a storage node.
    NodesMasters,
}

const CALLS: [(For, &[&str]); 8] = [
    (For::Members, &["Metadata/GetLeader", "Admin/ListMasters", "Settings/GetSettings"]),
    (
        For::Clients,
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
        ],
    ),
    (
        For::Entitled,
        &[
            "Metadata/CommitBlob",
            "Metadata/List",
            "Metadata/Watch",
            "Metadata/Delete",
            "Metadata/SetAttributes",
            "Metadata/Rename",
            "KeyValue/Get",
            "KeyValue/List",
            "KeyValue/Put",
            "KeyValue/Append",
        ],
    ),
    (
        For::Administrators,
        &[
            "Metadata/GetHealStatus",
            "Metadata/StartHealing",
            "Metadata/Fsck",
            "Metadata/GetScrubStatus",
            "Metadata/StartScrubs",
            "Access/ListAccessKeys",
            "Access/PutAccessKey",
            "Admin/AddMaster",
            "Admin/RemoveMaster",
            "Admin/TransferElected",
            "Admin/Backup",
            "NodeAdmin/ListNodes",
            "NodeAdmin/ListNodeEvents",
            "NodeAdmin/GetActivity",
            "NodeAdmin/PlanDrain",
            "NodeAdmin/SetNodeIntent",
            "NodeAdmin/PlanRemoval",
            "NodeAdmin/RemoveNode",
            "NodeAdmin/GetRebalance",
            "NodeAdmin/SetRebalance",
            "NodeAdmin/AcceptOlderState",
            "NodeAdmin/ListOrphans",
            "NodeAdmin/AdoptOrphan",
            "Settings/ChangeSettings",
        ],
    ),
    (For::Nodes, &["Registry/Join", "Registry/Leave", "Registry/Locate"]),
    (
        For::Masters,
        &[
            "Raft/AppendEntries",
            "Raft/StreamAppend",
            "Raft/Vote",
            "Raft/InstallSnapshot",
            "Raft/TransferLeader",
            "Raft/Propose",
            "Raft/Introduce",
        ],
    ),
    (For::NodesClients, &["Chunks/PutChunk", "Chunks/SealBlob", "Chunks/GetChunk"]),
    (
        For::NodesMasters,
        &[
            "NodeControl/GetStats",
            "NodeControl/CreateBlob",
            "NodeControl/RevokeSession",
            "NodeControl/DeleteBlob",
            "NodeControl/ListBlobs",
            "NodeControl/RebuildChunk",
            "NodeControl/StartScrub",
        ],
    ),
];

impl For {
    fn is_at_a_node(self) -> bool {
        matches!(self, Self::NodesClients | Self::NodesMasters)
    }
}

/// Somebody who calls, and what is for them.
struct Caller {
    name: &'static str,
    pem: Option<String>,
    may: &'static [For],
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
    let administrator = &[For::Members, For::Clients, For::Entitled, For::Administrators, For::NodesClients];
    vec![
        Caller { name: "nobody", pem: None, may: &[] },
        Caller { name: "an administrator of another cluster", pem: Some(foreign), may: &[] },
        Caller { name: "a disabled key", pem: disabled, may: &[For::NodesClients] },
        Caller {
            name: "a key without a right",
            pem: entitled_elsewhere,
            may: &[For::Members, For::Clients, For::NodesClients],
        },
        Caller {
            name: "a node",
            pem: Some(authority.issue(Peer::Node).unwrap()),
            may: &[For::Members, For::Nodes, For::NodesClients],
        },
        Caller { name: "an administrator", pem: file(&cluster.credentials("administrator")), may: administrator },
        Caller {
            name: "a master",
            pem: Some(authority.issue(Peer::Master).unwrap()),
            may: &[
                For::Members,
                For::Clients,
                For::Entitled,
                For::Administrators,
                For::Masters,
                For::NodesClients,
                For::NodesMasters,
            ],
        },
    ]
}

impl Caller {
    fn reach(&self, address: &str, to: Peer) -> Channel {
        let credentials = self.pem.as_ref().map(|pem| Credentials::of_variable("the test", pem).unwrap());
        let protection = credentials.map(|credentials| Protection::new(&credentials, false).unwrap());
        let connector: Arc<dyn Connector> = Protection::over(protection.as_ref(), Arc::new(TcpConnector), to);
        channel(&*connector, address, Liveness::STANDARD).unwrap()
    }
}

/// Whether an empty request is refused because of who sends it.
async fn is_refused(channel: Channel, path: &'static str) -> bool {
    let mut grpc = Grpc::new(channel);
    let call = async {
        grpc.ready().await.map_err(|error| Status::unavailable(error.to_string()))?;
        let codec: ProstCodec<(), ()> = ProstCodec::default();
        grpc.unary(Request::new(()), PathAndQuery::from_static(path), codec).await
    };
    match timeout(REFUSAL_DEADLINE, call).await {
        Ok(Err(status)) => match Refusal::from_status(&status) {
            Some(refusal) => matches!(refusal, Refusal::AccessDenied { .. } | Refusal::NotAuthenticated { .. }),
            // Not even a connection.
            None => status.code() == tonic::Code::Unavailable,
        },
        Ok(Ok(_)) | Err(_) => false,
    }
}

#[test]
fn every_call_is_for_those_whom_it_is_meant_for() {
    let listed: BTreeSet<String> =
        CALLS.iter().flat_map(|(_, calls)| calls.iter()).map(|call| format!("/cairn.v1.{call}")).collect();
    let served: BTreeSet<String> = PATHS.iter().map(|path| (*path).to_owned()).collect();
    assert_eq!(listed, served, "a new call needs an entry");

    let _machine = Machine::shared();
    let cluster = DevCluster::start(ClusterOptions::small().secure());
    let [master, node] = ["master-1", "node-1"].map(|name| cluster.address(name));
    let runtime = Runtime::new().unwrap();
    for caller in callers(&cluster) {
        let (to_master, to_node) =
            runtime.block_on(async { (caller.reach(&master, Peer::Master), caller.reach(&node, Peer::Node)) });
        for (whom, calls) in CALLS {
            for path in PATHS.iter().filter(|path| calls.iter().any(|call| path.ends_with(&format!(".{call}")))) {
                let channel = if whom.is_at_a_node() { &to_node } else { &to_master };
                let refused = runtime.block_on(is_refused(channel.clone(), path));
                assert_eq!(refused, !caller.may.contains(&whom), "{} calls {path}, which is for {whom:?}", caller.name);
            }
        }
    }
}
