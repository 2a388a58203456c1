//! A cluster with pools.

use std::collections::BTreeSet;
use std::fs;
use std::time::Duration;

use cairn_fs::client::{Client, ClientError, ClientOptions};
use cairn_proto::ids::NodeId;
use cairn_proto::wire;
use cairn_tests::bare_cluster::{BareCluster, DaemonMode};
use cairn_tests::workload::random_bytes;
use cairn_tests::{CommandOutput, Mount, wait};
use tokio::runtime::{Builder, Runtime};

/// Time allowed for a drain, a repair or a move.
pub(super) const DEADLINE: Duration = Duration::from_mins(1);

/// One master with the default layout 2+2 and without history. Each node is named after its first pool, as `fast-1`.
pub(super) struct PoolCluster {
    pub(super) client: Client,
    pub(super) runtime: Runtime,
    pub(super) daemons: BareCluster,
}

impl PoolCluster {
    /// Starts the given number of nodes in each pool.
    pub(super) fn start(pools: &[(&str, usize)]) -> Self {
        Self::start_with(pools, |_| {})
    }

    /// Like [`Self::start`], after `configure` has changed the daemons' files.
    pub(super) fn start_with(pools: &[(&str, usize)], configure: impl FnOnce(&BareCluster)) -> Self {
        let mut daemons = BareCluster::with_masters(1, "2+2", DaemonMode::Cairn).with_short_timeouts();
        for (pool, number) in pools.iter().flat_map(|(pool, count)| (1..=*count).map(move |number| (pool, number))) {
            let name = format!("{pool}-{number}");
            daemons.add_node(&name, DaemonMode::Cairn);
            daemons.configure(&name, "pool", *pool);
        }
        configure(&daemons);
        daemons.start_all();
        daemons.run(&["ready", "--wait"]).expect_success();
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        let client = runtime.block_on(Client::connect(ClientOptions::new(daemons.addresses(), "test"))).unwrap();
        let cluster = Self { client, runtime, daemons };
        wait::until_true("all nodes accept writes", DEADLINE, || {
            let writable = cluster.nodes().into_iter().filter(|node| node.unwritable.is_empty());
            writable.count() == pools.iter().map(|(_, count)| count).sum::<usize>()
        });
        cluster
    }

    pub(super) fn nodes(&self) -> Vec<wire::NodeStatus> {
        self.runtime.block_on(self.client.nodes()).unwrap()
    }

    #[track_caller]
    pub(super) fn node(&self, name: &str) -> wire::NodeStatus {
        self.nodes().into_iter().find(|found| found.node.as_ref().unwrap().name == name).unwrap()
    }

    pub(super) fn node_id(&self, name: &str) -> NodeId {
        NodeId::from_wire(&self.node(name).node.unwrap().id).unwrap()
    }

    pub(super) fn set_rule(&self, prefix: &str, pool: &str, only: bool) -> Result<(), ClientError> {
        let rule = wire::PlacementRule { prefix: prefix.to_owned(), pool: pool.to_owned(), period_ms: 0, only };
        self.runtime.block_on(self.client.set_placement_rule(&rule))
    }

    pub(super) fn mount(&self) -> Mount {
        let (root, masters) = (self.daemons.root(), self.daemons.addresses().join(","));
        Mount::start(&root.join("mount"), &masters, &["-o", "directories,hardlinks=copy"], &root.join("mount.log"))
    }

    /// Stores `length` bytes that depend only on that length.
    pub(super) fn put(&self, key: &str, length: usize) -> CommandOutput {
        fs::write(self.daemons.root().join("source"), random_bytes(length as u64, length)).unwrap();
        self.daemons.run(&["put", "source", key])
    }

    /// Asserts that `key` has the bytes of [`Self::put`].
    #[track_caller]
    pub(super) fn assert_intact(&self, key: &str, length: usize) {
        let read = self.daemons.run(&["cat", key]).expect_success();
        assert!(read.stdout == random_bytes(length as u64, length), "{key} has other bytes");
    }

    /// Returns the pool and the layout of each of a file's segments, as `fast 1+2` or `inline`, without repetitions.
    /// Panics if a segment spans pools.
    #[track_caller]
    pub(super) fn placement_of(&self, key: &str) -> String {
        let found = self.runtime.block_on(self.client.look_up(&key.try_into().unwrap())).unwrap();
        let found = found.unwrap_or_else(|| panic!("{key} does not exist"));
        let described = found.segments().iter().map(|segment| {
            let nodes = segment.chunks.iter().filter_map(|chunk| found.node(chunk.place?.node));
            match Vec::from_iter(nodes.map(|node| node.pool).collect::<BTreeSet<_>>())[..] {
                _ if segment.contents.is_some() => "inline".to_owned(),
                [pool] => format!("{pool} {}+{}", segment.layout.data, segment.layout.code),
                ref pools => panic!("a segment of {key} is in the pools {pools:?}"),
            }
        });
        Vec::from_iter(described.collect::<BTreeSet<_>>()).join(", ")
    }

    /// Returns the number of chunks on the disks of the nodes whose names begin with `start`.
    pub(super) fn stored_chunks(&self, start: &str) -> u64 {
        let nodes = self.nodes().into_iter().filter(|found| found.node.as_ref().unwrap().name.starts_with(start));
        nodes.map(|node| node.chunks.max(node.stored_chunks)).sum()
    }
}
