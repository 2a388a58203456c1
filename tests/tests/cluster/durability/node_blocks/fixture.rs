use std::collections::BTreeMap;
use std::time::Duration;

use cairn_fs::client::{Client, ClientError, ClientOptions};
use cairn_tests::bare_cluster::{BareCluster, DaemonMode};
use cairn_tests::small_disk::SmallDisk;
use cairn_tests::workload::random_bytes;
use cairn_tests::{CommandOutput, wait};
use serde_json::Value;
use tokio::runtime::{Builder, Runtime};

pub(super) const DEADLINE: Duration = Duration::from_mins(2);
/// The node that the tests damage or fill.
pub(super) const NODE: &str = "node-1";
/// The smallest `memory` of a node, and the reserve that follows from it.
const MEMORY: &str = "64MiB";
const RESERVE_BYTES: u64 = 24 << 20;

/// A cluster in which each node has a small disk, and a copy of every file.
pub(super) struct SmallNodes {
    // Declared first, so that the disks are unmounted before their parent directory is removed.
    pub(super) disks: Vec<SmallDisk>,
    pub(super) cluster: BareCluster,
    /// The contents of the files that must be readable.
    pub(super) files: BTreeMap<String, Vec<u8>>,
    client: Client,
    runtime: Runtime,
}

impl SmallNodes {
    /// Adds `nodes` nodes that can each store `capacity_bytes`, and starts the cluster.
    pub(super) fn start(mut cluster: BareCluster, nodes: usize, capacity_bytes: u64) -> Self {
        let mut disks = Vec::new();
        for name in (1..=nodes).map(|number| format!("node-{number}")) {
            disks.push(SmallDisk::new(&cluster.data(&name), capacity_bytes + RESERVE_BYTES));
            cluster.add_node(&name, DaemonMode::Cairn);
            cluster.configure(&name, "memory", MEMORY);
        }
        cluster.start_all();
        cairn(&cluster, &["ready", "--wait"]).expect_success();
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        let client = runtime.block_on(Client::connect(ClientOptions::new(cluster.addresses(), "test"))).unwrap();
        let started = Self { disks, cluster, files: BTreeMap::new(), client, runtime };
        wait::until_true("all nodes are active", DEADLINE, || {
            started.nodes(&["status", "--json"]).iter().filter(|node| node["state"] == "active").count() == nodes
        });
        started
    }

    pub(super) fn cairn(&self, arguments: &[&str]) -> CommandOutput {
        cairn(&self.cluster, arguments)
    }

    /// Returns the list of nodes that a command prints.
    pub(super) fn nodes(&self, arguments: &[&str]) -> Vec<Value> {
        self.cairn(arguments).json::<Value>()["nodes"].as_array().unwrap().clone()
    }

    pub(super) fn put(&mut self, key: &str, size_bytes: usize) -> Result<(), ClientError> {
        let contents = random_bytes(rand::random(), size_bytes);
        self.runtime.block_on(self.client.blobs().put(key, &contents))?;
        self.files.insert(key.to_owned(), contents);
        Ok(())
    }

    /// Permanently deletes every `step`th file whose key has `prefix`.
    pub(super) fn purge(&mut self, prefix: &str, step: usize) {
        let keys: Vec<String> =
            self.files.keys().filter(|key| key.starts_with(prefix)).step_by(step).cloned().collect();
        self.files.retain(|key, _| !keys.contains(key));
        let arguments: Vec<&str> =
            ["rm", "--purge", "--yes"].into_iter().chain(keys.iter().map(String::as_str)).collect();
        self.cairn(&arguments).expect_success();
    }

    pub(super) fn assert_readable(&self, key: &str) {
        let read = self.runtime.block_on(self.client.blobs().get(key, ..));
        assert!(read.unwrap_or_else(|error| panic!("{key}: {error}")) == self.files[key], "{key} has wrong contents");
    }
}

fn cairn(cluster: &BareCluster, arguments: &[&str]) -> CommandOutput {
    CommandOutput::run(&mut cluster.cairn(arguments), DEADLINE)
}
