//! Goal: a queue misses no file while the nodes or the masters are full, and its workers continue.

use std::collections::BTreeMap;
use std::fs;

use cairn_tests::host_readings::HostReadings;
use cairn_tests::workload::random_bytes;
use cairn_tests::{COMMAND_DEADLINE, ClusterOptions, DevCluster, wait};

/// Less than the reserve of any master or node.
const FULL_DISK_FREE_BYTES: u64 = 16 << 20;
const INLINE_BYTES: usize = 900;
const ON_NODES_BYTES: usize = 40_000;

/// Writes `key` with contents that depend only on `length`. Returns false if the cluster has no space for it.
fn put(cluster: &DevCluster, key: &str, length: usize) -> bool {
    fs::write(cluster.scratch_dir("local").join("file"), random_bytes(1, length)).unwrap();
    let output = cluster.run(&["put", "local/file", key]);
    assert!(output.succeeded() || output.stderr.contains("space"), "{output}");
    output.succeeded()
}

/// Empties the queue, and asserts that the command ran for exactly the `expected` keys and lengths.
#[track_caller]
fn assert_processes(cluster: &DevCluster, expected: &[(&str, usize)]) {
    let save = r#"cat > "inputs/$CAIRN_KEY""#;
    let inputs = cluster.scratch_dir("inputs");
    cluster.run(&["queue", "run", "all", "--until-empty", "--", "sh", "-c", save]).expect_success();
    let mut expected = expected.iter().copied().collect::<BTreeMap<_, _>>();
    for input in fs::read_dir(&inputs).unwrap().map(Result::unwrap) {
        let key = input.file_name().into_string().unwrap();
        let length = expected.remove(key.as_str()).unwrap_or_else(|| panic!("the command ran for {key}"));
        assert!(fs::read(input.path()).unwrap() == random_bytes(1, length), "{key} has other contents");
    }
    assert!(expected.is_empty(), "the queue has missed {expected:?}");
    fs::remove_dir_all(inputs).unwrap();
}

#[test]
fn full_cluster_misses_no_file() {
    let readings = HostReadings::compile();
    let cluster = DevCluster::start(ClusterOptions::small().preloading(readings.library()));
    let set_full = |daemons: &[String], problem: &str, is_full: bool| {
        for daemon in daemons {
            readings.set_free_bytes(cluster.process(daemon), is_full.then_some(FULL_DISK_FREE_BYTES));
        }
        wait::until_true(&format!("the problem {problem} is {is_full}"), COMMAND_DEADLINE, || {
            cluster.run(&["status", "--json"]).text().contains(&format!("\"{problem}\"")) == is_full
        });
    };
    cluster.run(&["queue", "create", "all", "*", "--settle", "0s"]).expect_success();
    assert!(put(&cluster, "early", ON_NODES_BYTES) && put(&cluster, "inline", INLINE_BYTES));

    set_full(&cluster.node_names(), "nodes_full", true);
    assert!(!put(&cluster, "refused", ON_NODES_BYTES) && !put(&cluster, "early", 2 * ON_NODES_BYTES));
    cluster.run(&["cp", "inline", "copied"]).expect_success();

    set_full(&cluster.master_names(), "masters_full", true);
    assert!(!put(&cluster, "refused", INLINE_BYTES));
    assert_processes(&cluster, &[("early", ON_NODES_BYTES), ("inline", INLINE_BYTES), ("copied", INLINE_BYTES)]);
    cluster.run(&["mv", "early", "moved"]).expect_success();
    assert_processes(&cluster, &[("moved", ON_NODES_BYTES)]);

    set_full(&cluster.master_names(), "masters_full", false);
    set_full(&cluster.node_names(), "nodes_full", false);
    wait::until_true("the cluster accepts files", COMMAND_DEADLINE, || put(&cluster, "refused", ON_NODES_BYTES));
    assert_processes(&cluster, &[("refused", ON_NODES_BYTES)]);
}
