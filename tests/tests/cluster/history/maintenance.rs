//! Goal: repair and drain protect former versions like current files.

use std::time::Duration;

use cairn_tests::{ClusterOptions, DevCluster, Machine, tools, wait, workload};

const DEADLINE: Duration = Duration::from_mins(2);

#[test]
fn versions_survive_the_replacement_of_more_nodes_than_the_layout_tolerates() {
    let _machine = Machine::shared();
    let cluster = DevCluster::start(ClusterOptions::small().nodes(5));
    let source = cluster.scratch_dir("source");
    let files: Vec<_> = (0..8).map(|seed| workload::random_file(&source, &format!("f{seed}"), 300_000, seed)).collect();
    for file in &files {
        cluster.run(&["put", file.path.to_str().unwrap()]).expect_success();
    }
    let names: Vec<&str> = files.iter().map(|file| file.name.as_str()).collect();
    cluster.run(&[&["rm"], &names[..]].concat()).expect_success();

    cluster.run(&["node", "drain", "node-1", "--yes"]).expect_success();
    wait::until_true("the drained node is removed", DEADLINE, || {
        cluster.run(&["node", "remove", "node-1", "--yes"]).succeeded()
    });
    cluster.run(&["settings", "set", "--repair-grace", "1s"]).expect_success();
    cluster.kill("node-2");
    wait::until_true("the dead node is removed", DEADLINE, || {
        cluster.run(&["node", "remove", "node-2", "--yes"]).succeeded()
    });
    cluster.run(&["fsck", "--deep"]).expect_success();

    cluster.kill("node-3");
    cluster.run(&["undelete", "*"]).expect_success();
    for file in &files {
        tools::assert_get_matches(&cluster, file);
    }
}
