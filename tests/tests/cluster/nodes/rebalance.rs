//! Goal: rebalancing moves a fair share of the existing data to new nodes without losing any.

use std::fs;
use std::time::Duration;

use cairn_tests::bare_cluster::{BareCluster, DaemonMode};
use cairn_tests::status::ListedNode;
use cairn_tests::{wait, workload};
use serde_json::Value;

/// Time allowed for rebalancing, with slack for a busy machine.
const DEADLINE: Duration = Duration::from_mins(4);
/// Storage limit of each node. The files fill three nodes to about 60 %.
const LIMIT: &str = "96MiB";
const FILES: u64 = 56;
const FILE_BYTES: u64 = 2 << 20;
/// Maximum difference in usage between nodes after rebalancing, in percent of the limit.
const MAX_GAP_PERCENT: u64 = 5;

fn list_nodes(cluster: &BareCluster) -> Vec<ListedNode> {
    cluster.run(&["node", "list", "--json"]).expect_success().json()
}

fn rebalance(cluster: &BareCluster, action: &str) -> Value {
    cluster.run(&["node", "rebalance", action, "--json"]).expect_success().json()
}

/// Returns the difference in usage between the fullest and the emptiest node, in percent of the limit.
fn usage_gap(cluster: &BareCluster) -> u64 {
    let nodes = list_nodes(cluster);
    let fills = || nodes.iter().map(|node| node.used_bytes * 100 / node.limit_bytes);
    fills().max().unwrap() - fills().min().unwrap()
}

#[test]
fn rebalance_fills_new_nodes_evenly() {
    let mut cluster = BareCluster::with_masters(1, "2+1", DaemonMode::Cairn).with_short_timeouts();
    for name in ["node-1", "node-2", "node-3", "node-4", "node-5"] {
        cluster.add_node(name, DaemonMode::Cairn);
        cluster.set_node_limit(name, LIMIT);
    }
    for name in ["master-1", "node-1", "node-2", "node-3"] {
        cluster.start(name);
    }
    cluster.run(&["ready", "--wait", "--timeout", "50s"]).expect_success();
    let source = cluster.root().join("source");
    fs::create_dir_all(&source).unwrap();
    let files: Vec<_> = (0..FILES)
        .map(|number| {
            let name = format!("file-{number}");
            let file = workload::random_file(&source, &name, FILE_BYTES, number);
            cluster.run(&["put", file.path.to_str().unwrap()]).expect_success();
            file
        })
        .collect();
    rebalance(&cluster, "stop");
    for name in ["node-4", "node-5"] {
        cluster.start(name);
    }
    wait::until_true("the new nodes are active", DEADLINE, || {
        let nodes = list_nodes(&cluster);
        nodes.len() == 5 && nodes.iter().all(|node| node.state == "active")
    });
    assert!(usage_gap(&cluster) > 5 * MAX_GAP_PERCENT);
    assert_eq!(rebalance(&cluster, "status")["moved_chunks"], 0, "chunks moved while rebalancing was stopped");
    rebalance(&cluster, "start");
    wait::until_true("the nodes are about equally full", DEADLINE, || {
        let status = rebalance(&cluster, "status");
        status["running"] == false
            && status["moved_chunks"].as_u64() > Some(0)
            && usage_gap(&cluster) <= MAX_GAP_PERCENT
    });
    wait::until_true("the old chunks are deleted", DEADLINE, || {
        list_nodes(&cluster).iter().all(|node| node.chunks == node.stored_chunks)
    });
    for file in &files {
        let out = cluster.root().join("copy");
        cluster.run(&["get", &file.name, out.to_str().unwrap()]).expect_success();
        assert!(fs::read(&out).unwrap() == fs::read(&file.path).unwrap(), "{} has wrong contents", file.name);
    }
}
