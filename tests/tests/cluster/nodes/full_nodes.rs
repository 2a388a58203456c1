//! Goal: full nodes refuse writes early with `ENOSPC`, and stored files stay intact.

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use serde::Serialize;

use cairn_tests::{ClusterOptions, DevCluster, ForegroundDaemon, Machine, fuse, tools, wait, workload};

/// Storage limit of each node.
const LIMIT: &str = "96MiB";
/// More than three nodes with [`LIMIT`] can hold in layout 2+1.
const OVERSIZED_BYTES: u64 = 400 << 20;
/// Time allowed for aborted writes to be collected and their space to be reported as free.
const FREE_SPACE_DEADLINE: Duration = Duration::from_mins(1);

#[derive(Serialize)]
struct NodeConfig<'texts> {
    name: &'texts str,
    dir: PathBuf,
    listen: String,
    masters: Vec<&'texts str>,
    limit: &'texts str,
}

/// Restarts a node as a child process of the test, with a storage limit.
fn restart_with_limit(cluster: &DevCluster, name: &str) -> ForegroundDaemon {
    let masters = cluster.masters().split(',').collect();
    let config = NodeConfig { name, dir: cluster.data(name), listen: cluster.address(name), masters, limit: LIMIT };
    cluster.dev_kill(name).expect_success();
    let directory = cluster.scratch_dir("limited");
    let file = directory.join(format!("{name}.toml"));
    fs::write(&file, toml::to_string(&config).unwrap()).unwrap();
    ForegroundDaemon::start(&["node", "--config", file.to_str().unwrap()], &directory.join(format!("{name}.log")))
}

#[test]
fn full_nodes_refuse_with_enospc_and_lose_nothing() {
    if !fuse::is_usable() {
        return;
    }
    let _machine = Machine::shared();
    let cluster = DevCluster::start(ClusterOptions::small().mounted());
    let names = cluster.node_names();
    let _nodes: Vec<_> = names.iter().map(|name| restart_with_limit(&cluster, name)).collect();
    cluster.wait_nodes(FREE_SPACE_DEADLINE, "active", &names);
    let limit = cluster.status().node("node-1").limit_bytes;
    assert_eq!(limit, 96 << 20, "the node should report its configured limit");

    let source = cluster.scratch_dir("source");
    let kept = workload::random_file(&source, "kept", 20 << 20, 1);
    let too_much = workload::random_file(&source, "too-much", OVERSIZED_BYTES, 2);
    tools::copy(&kept.path, &cluster.mount_path()).expect_success();

    let refused = tools::copy(&too_much.path, &cluster.mount_path()).expect_failure();
    assert!(refused.stderr.contains("No space left on device"), "{refused}");
    let put = cluster.run(&["put", too_much.path.to_str().unwrap(), "put"]).expect_code(1);
    assert!(put.stderr.contains("space"), "{put}");
    for key in ["too-much", "put"] {
        let response = cluster.run(&["stat", key]);
        assert_eq!(response.code(), Some(3), "{key} must not exist: {response}");
    }
    tools::assert_read_back(&cluster.mount_path(), [&kept]);

    // The space of the refused writes is freed.
    let small = workload::random_file(&source, "small", 20 << 20, 3);
    wait::until_true("a write succeeds again", FREE_SPACE_DEADLINE, || {
        tools::copy(&small.path, &cluster.mount_path()).succeeded()
    });
    tools::assert_read_back(cluster.mount("second").path(), [&kept, &small]);
}
