//! Goal: a repair, drain or node removal completes even if a daemon crashes at any step. Every blob stays readable, and
//! no chunks leak.

use std::fs;
use std::time::Duration;

use cairn_fs::client::{Client, ClientError, ClientOptions, Precondition};
use cairn_proto::ids::NodeId;
use cairn_proto::records::{Attributes, Key};
use cairn_proto::wire::{NodeState, NodeStatus};
use cairn_tests::bare_cluster::{BareCluster, DaemonMode};
use cairn_tests::sample::sample_cases;
use cairn_tests::wait;
use cairn_tests::workload::random_bytes;
use tokio::runtime::{Builder, Runtime};

/// Time limit for an armed daemon to crash, and for a command to complete.
const STEP_DEADLINE: Duration = Duration::from_mins(2);
/// Timeout of a client operation. A crashed master restarts within it.
const OPERATION_DEADLINE: Duration = Duration::from_secs(20);

/// Failpoints of a drain: intent recorded, target recorded, new chunk sealed, reported and referenced, and old chunk
/// found and deleted.
const DRAIN_STEPS: [(&str, &str); 8] = [
    ("master-1", "node-intent-recorded"),
    ("master-1", "rebuilding-planned"),
    ("node-2", "chunk-sealed"),
    ("master-1", "chunk-rebuilt"),
    ("master-1", "chunk-repointed"),
    ("master-1", "garbage-found"),
    ("node-1", "chunks-deleted"),
    ("master-1", "garbage-deleted"),
];
/// Failpoints of the master while a chunk is rebuilt.
const REPAIR_STEPS: [&str; 3] = ["rebuilding-planned", "chunk-rebuilt", "chunk-repointed"];
/// Blobs written per step, each with two chunks on three nodes. Every pair of nodes shares a blob in all but one run in
/// 3,000.
const BLOBS: usize = 20;
/// Too large to be stored inline.
const BLOB_BYTES: usize = 100_000;
const CHUNKS_PER_BLOB: u64 = 2;
const SEED: u64 = 7;

/// One master and three nodes with layout 1+1.
struct Fixture {
    cluster: BareCluster,
    runtime: Runtime,
    keys: Vec<Key>,
}

impl Fixture {
    fn start() -> Self {
        let mut cluster = BareCluster::with_masters(1, "1+1", DaemonMode::Cairn).with_short_timeouts();
        for name in ["node-1", "node-2", "node-3"] {
            cluster.add_node(name, DaemonMode::Cairn);
        }
        cluster.start_all();
        let runtime =
            Builder::new_multi_thread().worker_threads(2).enable_all().build().expect("failed to build the runtime");
        Self { cluster, runtime, keys: Vec::new() }
    }

    /// Runs `work` with a new client, and closes the client.
    fn with_client<T>(&self, work: &impl AsyncFn(&Client) -> Result<T, ClientError>) -> Result<T, ClientError> {
        self.runtime.block_on(async {
            let options = ClientOptions {
                deadline: OPERATION_DEADLINE,
                kept_contents_bytes: 0,
                cache_bytes: 0,
                ..ClientOptions::new(self.cluster.addresses(), "crash points")
            };
            let client = Client::connect(options).await?;
            let done = work(&client).await;
            client.close().await;
            done
        })
    }

    fn nodes(&self) -> Option<Vec<NodeStatus>> {
        self.with_client(&async |client: &Client| client.nodes().await).ok()
    }

    /// Returns the nodes with this name. There are two after a node was wiped.
    fn named(&self, name: &str) -> Option<Vec<NodeStatus>> {
        let named = |status: &NodeStatus| status.node.as_ref().is_some_and(|node| node.name == name);
        Some(self.nodes()?.into_iter().filter(named).collect())
    }

    fn id(&self, name: &str) -> NodeId {
        let found = self.named(name).and_then(|nodes| nodes.into_iter().next()?.node);
        NodeId::from_wire(&found.unwrap_or_else(|| panic!("{name} is not registered")).id).unwrap()
    }

    /// Writes the blobs of one step, enough to put chunks on every node.
    fn put(&mut self, step: &str) {
        for number in 0..BLOBS {
            let key = Key::try_from(format!("{step} {} {number}", self.keys.len())).unwrap();
            wait::until_true("a file can be written", STEP_DEADLINE, || {
                self.with_client(&async |client: &Client| {
                    let mut writer = client.writer(key.clone(), Precondition::None, None);
                    writer.write(&random_bytes(SEED, BLOB_BYTES)).await?;
                    writer.commit(Attributes::default()).await.map(drop)
                })
                .is_ok()
            });
            self.keys.push(key);
        }
    }

    fn assert_all_readable(&self) {
        let expected = random_bytes(SEED, BLOB_BYTES);
        let read = self.with_client(&async |client: &Client| {
            for key in &self.keys {
                let found = client.look_up(key).await?.expect("a committed key is missing");
                let bytes = client.reader(std::sync::Arc::new(found)).read(0, BLOB_BYTES).await?;
                assert!(bytes == expected, "{key} has the wrong contents");
            }
            Ok(())
        });
        read.unwrap_or_else(|error| panic!("a blob cannot be read: {error}"));
    }

    fn restart_with_failpoint(&mut self, daemon: &str, step: &str) {
        self.cluster.kill(daemon);
        self.cluster.start_with_failpoint(daemon, step);
    }

    fn wait_crashed_and_restart(&mut self, daemon: &str, step: &str) {
        let cluster = &mut self.cluster;
        wait::until_true(&format!("{daemon} crashes at {step}"), STEP_DEADLINE, || cluster.process(daemon).is_none());
        cluster.start(daemon);
    }

    /// Drains a node until the daemon crashes. The request is repeated because it is lost if the master crashes, and
    /// refused while no other node can accept the chunks, such as just after a restart.
    fn drain_until_crashed(&mut self, id: NodeId, daemon: &str, step: &str) {
        let mut refused = None;
        let crashed = wait::within(STEP_DEADLINE, || {
            if self.cluster.process(daemon).is_none() {
                return Some(());
            }
            refused = self.set_intent(id, NodeState::Draining).err();
            None
        });
        assert!(crashed.is_some(), "{daemon} did not crash at {step}: {refused:?}; {:#?}", self.nodes());
        self.cluster.start(daemon);
    }

    /// Repeats the removal of a node until the master crashes. The master may refuse the first attempts.
    fn remove_until_crashed(&mut self, id: NodeId) {
        wait::until_true("master-1 crashes at node-removed", STEP_DEADLINE, || {
            let removed = self.with_client(&async |client: &Client| client.remove_node(id, false).await);
            removed.is_err() && self.cluster.process("master-1").is_none()
        });
        self.cluster.start("master-1");
    }

    fn set_intent(&self, id: NodeId, intent: NodeState) -> Result<(), ClientError> {
        self.with_client(&async |client: &Client| client.set_node_intent(id, intent, Duration::ZERO).await)
    }

    fn set_intent_with_retries(&self, id: NodeId, intent: NodeState) {
        wait::until_true("the node's intent is set", STEP_DEADLINE, || self.set_intent(id, intent).is_ok());
    }

    fn wait_drained(&self, name: &str) {
        wait::until_true(&format!("{name} is empty"), STEP_DEADLINE, || {
            let found = self.named(name).unwrap_or_default();
            found.first().is_some_and(|node| node.drained && node.stored_chunks == 0)
        });
    }

    /// Waits until every blob has all its chunks and the nodes store no others.
    fn wait_for_exact_chunks(&self) {
        let expected = CHUNKS_PER_BLOB * self.keys.len() as u64;
        wait::until_true("the nodes store exactly the expected chunks", STEP_DEADLINE, || {
            let nodes = self.nodes().unwrap_or_default();
            let alive =
                || nodes.iter().filter(|node| node.node.as_ref().is_some_and(|it| it.state() == NodeState::Active));
            let (named, stored): (u64, u64) =
                (alive().map(|node| node.chunks).sum(), alive().map(|node| node.stored_chunks).sum());
            (named, stored) == (expected, expected)
        });
    }
}

#[test]
#[ignore = "extends crash_at_any_step_leaves_old_or_new_contents"]
fn drain_and_removal_complete_after_a_crash_at_any_step() {
    let mut fixture = Fixture::start();
    fixture.put("first");
    let id = fixture.id("node-1");
    for (daemon, step) in sample_cases(1, &DRAIN_STEPS) {
        fixture.restart_with_failpoint(daemon, step);
        fixture.put(step);
        fixture.cluster.arm(daemon);
        fixture.drain_until_crashed(id, daemon, step);
        fixture.set_intent_with_retries(id, NodeState::Draining);
        fixture.wait_drained("node-1");
        fixture.set_intent_with_retries(id, NodeState::Active);
        fixture.assert_all_readable();
    }
    fixture.set_intent_with_retries(id, NodeState::Draining);
    fixture.restart_with_failpoint("master-1", "node-removed");
    fixture.wait_drained("node-1");
    fixture.cluster.arm("master-1");
    fixture.remove_until_crashed(id);
    let remove = || fixture.with_client(&async |client: &Client| client.remove_node(id, false).await);
    wait::until_true("the node is removed", STEP_DEADLINE, || remove().is_ok());
    assert_eq!(fixture.nodes().unwrap().len(), 2);
    fixture.wait_for_exact_chunks();
    fixture.assert_all_readable();
}

#[test]
#[ignore = "extends crash_at_any_step_leaves_old_or_new_contents"]
fn repair_completes_without_leaks_after_a_crash_at_any_step() {
    let mut fixture = Fixture::start();
    for (step, name) in sample_cases(1, &REPAIR_STEPS).into_iter().zip(["node-1", "node-2", "node-3"]) {
        fixture.restart_with_failpoint("master-1", step);
        fixture.put(step);
        let old = fixture.id(name);
        fixture.cluster.arm("master-1");
        fixture.cluster.kill(name);
        fs::remove_dir_all(fixture.cluster.data(name)).unwrap();
        fixture.cluster.start(name);
        fixture.wait_crashed_and_restart("master-1", step);
        fixture.wait_for_exact_chunks();
        let remove = || fixture.with_client(&async |client: &Client| client.remove_node(old, false).await);
        wait::until_true("the node's old id is removed", STEP_DEADLINE, || remove().is_ok());
        fixture.assert_all_readable();
    }
}
