//! End-to-end tests of a master over gRPC.

use std::sync::Arc;
use std::time::Duration;

use cairn_proto::ids::{SegmentId, SessionId};
use cairn_proto::records::Key;
use cairn_proto::transport::{DirectChannel, Liveness, SeenState, TcpConnector};
use cairn_proto::wire::metadata_client::MetadataClient;
use cairn_proto::wire::registry_client::RegistryClient;
use cairn_proto::{Refusal, wire};
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;
use tonic::Status;
use tonic::transport::Channel;

use super::{ListeningMaster, MemoryBudget, RunError, serve, services};
use crate::clock::SystemClock;
use crate::cluster::nodes::GrpcNodeClient;
use crate::fakes::{FakeNodeService, FakeNodes, elected_store, settings, written};
use crate::server::config::Config;
use crate::server::environment::Environment;
use crate::server::group_status::Group;
use crate::server::leader_state::{Dependencies, Settings};
use crate::server::leadership::Leadership;
use crate::state::encode;
use crate::state::keys;
use crate::store::{CLUSTER_KEY, Command, Epoch, LeaderStatus, MemoryStore, Store};

const TEST_TIMEOUT: Duration = Duration::from_secs(20);

struct SingleMaster;

#[tonic::async_trait]
impl Group for SingleMaster {
    fn masters(&self) -> Vec<wire::MasterStatus> {
        vec![wire::MasterStatus { id: 1, name: "master-1".into(), elected: true, ..Default::default() }]
    }

    async fn responds(&self, id: u64) -> bool {
        id == 1
    }
}

struct TestMaster {
    address: String,
    stop: CancellationToken,
}

impl Drop for TestMaster {
    fn drop(&mut self) {
        self.stop.cancel();
    }
}

async fn start(store: Arc<dyn Store>, settings: Settings) -> TestMaster {
    let dependencies = Dependencies {
        store,
        clock: Arc::new(SystemClock),
        node_client: Arc::new(GrpcNodeClient::new(Arc::new(TcpConnector))),
    };
    let leadership = Arc::new(Leadership::new(dependencies, settings));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let stop = CancellationToken::new();
    tokio::spawn(serve(services(&leadership, Arc::new(SingleMaster), MemoryBudget::default()), listener, stop.clone()));
    let until = stop.clone();
    tokio::spawn(async move { leadership.follow(until).await });
    TestMaster { address, stop }
}

async fn channel(master: &TestMaster) -> Channel {
    Channel::from_shared(format!("http://{}", master.address)).unwrap().connect().await.unwrap()
}

fn refusal<T: std::fmt::Debug>(response: Result<T, Status>) -> Refusal {
    let status = response.unwrap_err();
    Refusal::from_status(&status).unwrap_or_else(|| panic!("expected a refusal, got {status}"))
}

/// Retries a request while the master is not ready or not elected.
async fn retry_until_ready<T, W: Future<Output = Result<T, Status>>>(mut ask: impl FnMut() -> W) -> T {
    let asking = async {
        loop {
            match ask().await {
                Ok(response) => return response,
                Err(status) => match Refusal::from_status(&status) {
                    Some(Refusal::NotReady { .. } | Refusal::NotElected { .. }) => tokio::task::yield_now().await,
                    _ => panic!("{status}"),
                },
            }
        }
    };
    tokio::time::timeout(TEST_TIMEOUT, asking).await.expect("the master becomes ready in time")
}

async fn join_six(master: &TestMaster, nodes: &FakeNodes) {
    let registry = RegistryClient::new(channel(master).await);
    for number in 1..=6 {
        let node = FakeNodeService::start(nodes, number).await;
        let request = wire::JoinRequest { cluster: bytes::Bytes::new(), node: Some(node), seen: None };
        retry_until_ready(|| {
            let (mut registry, request) = (registry.clone(), request.clone());
            async move { registry.join(request).await }
        })
        .await;
    }
}

/// Waits until every node has responded to a heartbeat.
async fn wait_for_nodes(client: &MetadataClient) {
    let received = async {
        loop {
            let status = client.clone().get_status(wire::GetStatusRequest::default()).await.unwrap().into_inner();
            if status.nodes.iter().all(|node| !node.devices.is_empty()) {
                return;
            }
        }
    };
    tokio::time::timeout(TEST_TIMEOUT, received).await.expect("all six nodes respond in time");
}

/// Polls the status until it shows `keys` keys. The counts in a status may be stale.
async fn status_with(client: &MetadataClient, keys: u64) -> wire::GetStatusResponse {
    let counted = async {
        loop {
            let status = client.clone().get_status(wire::GetStatusRequest::default()).await.unwrap().into_inner();
            if status.keys == keys {
                return status;
            }
        }
    };
    tokio::time::timeout(TEST_TIMEOUT, counted).await.expect("the keys are counted")
}

async fn open(client: &mut MetadataClient, session: u64, sequence: u64) -> wire::OpenTransactionResponse {
    let request = wire::OpenTransactionRequest {
        transaction: Some(wire::TransactionId { session, sequence }),
        key: "a".into(),
        ..Default::default()
    };
    client.open_transaction(request).await.unwrap().into_inner()
}

/// Writes, reads, deletes and collects one blob through a single master.
async fn run_blob_lifecycle(master: &TestMaster) {
    let nodes = FakeNodes::default();
    join_six(master, &nodes).await;
    let mut client = MetadataClient::new(channel(master).await);
    let session = retry_until_ready(|| {
        let mut client = client.clone();
        async move {
            client
                .open_session(wire::OpenSessionRequest {
                    version: cairn_proto::VERSION.to_owned(),
                    ..Default::default()
                })
                .await
        }
    })
    .await
    .into_inner()
    .session;
    wait_for_nodes(&client).await;
    let opened = open(&mut client, session, 1).await;
    let request = written(&nodes, SessionId(session), 1, "a", &opened, 300_000);
    let key = || Some(wire::look_up_request::Target::Key("a".into()));
    let look_up = wire::LookUpRequest { target: key(), ..Default::default() };
    assert_eq!(refusal(client.look_up(look_up.clone()).await), Refusal::KeyNotFound { key: "a".into() });

    let first = client.commit_blob(request.clone()).await.unwrap().into_inner();
    let again = client.commit_blob(request.clone()).await.unwrap().into_inner();
    assert_eq!(first, again);
    let found = client.look_up(look_up.clone()).await.unwrap().into_inner();
    assert_eq!((found.entry, found.segments[0].uses), (first.entry, 1));
    let with_further = |further_keys| wire::LookUpRequest { further_keys, ..look_up.clone() };
    let many = client.look_up(with_further(vec!["missing".into(), "a".into()])).await.unwrap().into_inner();
    assert_eq!(many.further.into_iter().map(|further| further.blob).collect::<Vec<_>>(), [None, found.blob]);
    let too_many = client.look_up(with_further(vec!["a".into(); 65])).await;
    assert!(matches!(refusal(too_many), Refusal::InvalidRequest { .. }));
    let page = client.list(wire::ListRequest::default()).await.unwrap().into_inner();
    assert_eq!((page.keys.len(), page.continue_after.as_str()), (1, ""));
    let status = status_with(&client, 1).await;
    assert_eq!((status.stored_bytes, status.nodes.len()), (300_000, 6));
    assert_eq!(status.redundancy, [wire::RedundancyCount { spare_chunks: 2, blobs: 1 }]);
    assert_eq!((status.masters.len(), status.sessions), (1, 1));

    let delete = wire::DeleteRequest {
        request: Some(wire::RequestId { client: session, sequence: 2, lowest_unanswered: 2 }),
        key: "a".into(),
        precondition: None,
    };
    let deleted = client.delete(delete).await.unwrap().into_inner();
    assert_eq!(refusal(client.look_up(look_up).await), Refusal::KeyNotFound { key: "a".into() });
    let segment = SegmentId::from_wire(&opened.segment).unwrap();
    let collected = async {
        while nodes.holders(segment) > 0 {
            let as_of_index = deleted.applied_index;
            let heartbeat = wire::HeartbeatRequest { session, as_of_index, ..Default::default() };
            client.heartbeat(heartbeat).await.unwrap();
        }
    };
    tokio::time::timeout(TEST_TIMEOUT, collected).await.expect("the blob is collected");

    let late = open(&mut client, session, 3).await;
    let late = written(&nodes, SessionId(session), 3, "a", &late, 5000);
    client.close_session(wire::CloseSessionRequest { session, lost_writes: None }).await.unwrap();
    assert!(matches!(refusal(client.commit_blob(late).await), Refusal::SessionExpired { .. }));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn blob_lifecycle_on_memory_store() {
    let cluster = wire::ClusterSettings { collection_grace_ms: Some(300), ..settings().cluster };
    let settings = Settings { cluster, ..settings() };
    run_blob_lifecycle(&start(elected_store().await, settings).await).await;
}

/// Runs a complete single-master group on `dir`.
async fn run_single_master(dir: &std::path::Path) -> (TestMaster, tokio::task::JoinHandle<Result<(), RunError>>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let text = format!(
        "id = 1\nname = \"master-1\"\ndir = {dir:?}\nlisten = {address:?}\nlayout = \"4+2\"\ncell_size = \"4KiB\"\n\
         history = \"off\"\ntiming = {{ collection_grace = \"300ms\", session_timeout = \"10s\" }}\n\
         [[members]]\nid = 1\nname = \"master-1\"\naddress = {address:?}\n"
    );
    let config: Config = toml::from_str(&text).unwrap();
    let stop = CancellationToken::new();
    let until = stop.clone().cancelled_owned();
    let running = tokio::spawn(async move {
        ListeningMaster::start_on(Environment::default(), &config, MemoryBudget::default(), listener)
            .await?
            .run_until(until)
            .await
    });
    (TestMaster { address, stop }, running)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn blob_lifecycle_on_replicated_store() {
    let dir = tempfile::tempdir().unwrap();
    let (master, running) = run_single_master(dir.path()).await;
    run_blob_lifecycle(&master).await;
    master.stop.cancel();
    tokio::time::timeout(TEST_TIMEOUT, running).await.expect("the master stops in time").unwrap().unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sessions_and_keys_survive_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let (master, running) = run_single_master(dir.path()).await;
    let client = MetadataClient::new(channel(&master).await);
    let open = || {
        let mut client = client.clone();
        async move {
            client
                .open_session(wire::OpenSessionRequest {
                    version: cairn_proto::VERSION.to_owned(),
                    ..Default::default()
                })
                .await
        }
    };
    let session = retry_until_ready(open).await.into_inner();
    let request = wire::CommitBlobRequest {
        request: Some(wire::RequestId { client: session.session, sequence: 1, lowest_unanswered: 1 }),
        key: "empty".into(),
        blob: cairn_proto::ids::BlobId::generate().to_wire(),
        digest: vec![0; 32].into(),
        attributes: Some(wire::Attributes::default()),
        ..Default::default()
    };
    let first = client.clone().commit_blob(request.clone()).await.unwrap().into_inner();
    master.stop.cancel();
    tokio::time::timeout(TEST_TIMEOUT, running).await.expect("the master stops in time").unwrap().unwrap();

    let (master, running) = run_single_master(dir.path()).await;
    let client = MetadataClient::new(channel(&master).await);
    let commit = || {
        let (mut client, request) = (client.clone(), request.clone());
        async move { client.commit_blob(request).await }
    };
    assert_eq!(retry_until_ready(commit).await.into_inner(), first, "the stored response must survive a restart");
    let leader = client.clone().get_leader(wire::GetLeaderRequest {}).await.unwrap().into_inner();
    assert_eq!((leader.address.as_str(), leader.lease.unwrap().master), (master.address.as_str(), 1));
    let status = client.clone().get_status(wire::GetStatusRequest::default()).await.unwrap().into_inner();
    assert_eq!((status.keys, status.cluster), (1, session.cluster));
    assert!(status.masters[0].elected && status.masters[0].raft_leader);
    assert_eq!(status.masters[0].state(), wire::MasterState::Active);
    master.stop.cancel();
    tokio::time::timeout(TEST_TIMEOUT, running).await.expect("the master stops in time").unwrap().unwrap();
}

#[tokio::test]
async fn unelected_master_redirects_to_the_elected_master() {
    let elected = Some("127.0.0.1:7002".to_owned());
    let store = elected_store().await;
    store.set_leader_status(LeaderStatus::Following { elected: elected.clone() });
    let master = start(store.clone(), settings()).await;
    let mut client = MetadataClient::new(channel(&master).await);
    let refused = refusal(client.list(wire::ListRequest::default()).await);
    assert_eq!(refused, Refusal::NotElected { elected: "127.0.0.1:7002".into() });
    store.set_leader_status(LeaderStatus::Elected {
        epoch: Epoch(3),
        serve_until: tokio::time::Instant::now() + TEST_TIMEOUT,
    });
    retry_until_ready(|| {
        let mut client = client.clone();
        async move { client.list(wire::ListRequest::default()).await }
    })
    .await;
    let leader = client.get_leader(wire::GetLeaderRequest {}).await.unwrap().into_inner();
    assert_eq!(leader.lease.unwrap().epoch, 3);
    store.set_leader_status(LeaderStatus::Following { elected });
    assert!(matches!(refusal(client.list(wire::ListRequest::default()).await), Refusal::NotElected { .. }));
}

#[tokio::test]
async fn watch_streams_changes_and_ends_with_a_redirect() {
    let store = elected_store().await;
    let master = start(store.clone(), settings()).await;
    let client = MetadataClient::new(channel(&master).await);
    let watch = || {
        let mut client = client.clone();
        async move { client.watch(wire::WatchRequest { pattern: "a*".into(), ..Default::default() }).await }
    };
    let mut messages = retry_until_ready(watch).await.into_inner();
    let begin = messages.message().await.unwrap().unwrap();
    assert_eq!(begin.changes, []);
    for (key, write) in [("b", true), ("ab", true), ("ab", false)] {
        let mut command = Command::new();
        let at = keys::key(&Key::try_from(key).unwrap());
        if write {
            command.put(at, encode(&wire::KeyEntry::default()));
        } else {
            command.delete(at);
        }
        store.commit(Epoch(1), command).await.unwrap();
    }
    let mut changes = Vec::new();
    while changes.len() < 2 {
        let message = messages.message().await.unwrap().unwrap();
        changes.extend(message.changes.into_iter().map(|change| (change.key.clone(), change.kind())));
    }
    assert_eq!(changes, [("ab".into(), wire::ChangeKind::Created), ("ab".into(), wire::ChangeKind::Removed)]);
    store.set_leader_status(LeaderStatus::Following { elected: Some("127.0.0.1:7002".to_owned()) });
    let ended = async {
        loop {
            match messages.message().await {
                Ok(progress) => assert_eq!(progress.unwrap().changes, []),
                Err(status) => return Refusal::from_status(&status),
            }
        }
    };
    let ended = tokio::time::timeout(TEST_TIMEOUT, ended).await.expect("the watch ends in time");
    assert_eq!(ended, Some(Refusal::NotElected { elected: "127.0.0.1:7002".into() }));
}

#[tokio::test]
async fn master_with_expired_lease_refuses_requests() {
    let leader_status = LeaderStatus::Elected { epoch: Epoch(1), serve_until: tokio::time::Instant::now() };
    let master = start(Arc::new(MemoryStore::new(leader_status)), settings()).await;
    let mut client = MetadataClient::new(channel(&master).await);
    let refused = refusal(client.list(wire::ListRequest::default()).await);
    assert!(matches!(refused, Refusal::NotElected { .. }), "{refused}");
}

#[tokio::test]
async fn idle_connection_does_not_block_shutdown() {
    let dependencies = Dependencies {
        store: Arc::new(MemoryStore::elected()),
        clock: Arc::new(SystemClock),
        node_client: Arc::new(GrpcNodeClient::new(Arc::new(TcpConnector))),
    };
    let leadership = Arc::new(Leadership::new(dependencies, settings()));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let stop = CancellationToken::new();
    let serving = tokio::spawn(serve(
        services(&leadership, Arc::new(SingleMaster), MemoryBudget::default()),
        listener,
        stop.clone(),
    ));
    let _silent = tokio::net::TcpStream::connect(address).await.unwrap();
    stop.cancel();
    tokio::time::timeout(Duration::from_secs(5), serving).await.expect("the master stops in time").unwrap().unwrap();
}

#[tokio::test]
async fn client_is_refused_by_a_master_that_lacks_what_it_has_seen() {
    let (current, older) = (elected_store().await, elected_store().await);
    let mut same_cluster = Command::new();
    same_cluster.put(CLUSTER_KEY, current.view().unwrap().get(CLUSTER_KEY).unwrap().unwrap().value);
    older.commit(Epoch(1), same_cluster).await.unwrap();
    let (current, older) = (start(current, settings()).await, start(older, settings()).await);
    let list = |master: &TestMaster, seen: &Arc<SeenState>| {
        let channel = DirectChannel::new(Arc::new(TcpConnector), &master.address, Liveness::STANDARD).unwrap();
        let mut client = MetadataClient::new(channel.with_seen_state(Arc::clone(seen)));
        async move { client.list(wire::ListRequest::default()).await }
    };
    retry_until_ready(|| list(&older, &Arc::default())).await;
    let refusing = async {
        // The master sends marks once its election is stored.
        loop {
            let seen = Arc::default();
            retry_until_ready(|| list(&current, &seen)).await;
            if let Err(status) = list(&older, &seen).await {
                return (status, seen);
            }
        }
    };
    let (refused, seen) = tokio::time::timeout(TEST_TIMEOUT, refusing).await.expect("the older master must refuse");
    assert!(refused.message().contains("this client has seen changes"), "{refused}");
    list(&current, &seen).await.unwrap();
    list(&older, &Arc::default()).await.expect("one client's claim does not stop the others");
}
