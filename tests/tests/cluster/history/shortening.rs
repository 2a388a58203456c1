//! Goal: neither a brief shortage of space nor a slip in the settings erases the history.

use std::fs;
use std::time::Duration;

use cairn_tests::host_readings::HostReadings;
use cairn_tests::{ClusterOptions, DevCluster, wait, workload};
use serde_json::Value;

const DEADLINE: Duration = Duration::from_mins(1);
/// Time for which nothing may be dropped. It covers a heartbeat and several rounds of expiry.
const OBSERVATION: Duration = Duration::from_secs(4);

fn delete_a_file(cluster: &DevCluster) -> Vec<u8> {
    let path = workload::random_file(&cluster.scratch_dir("source"), "file", 1 << 20, 1).path;
    cluster.run(&["settings", "set", "--collection-grace", "1s"]).expect_success();
    cluster.run(&["put", path.to_str().unwrap(), "file"]).expect_success();
    cluster.run(&["rm", "file"]).expect_success();
    fs::read(path).unwrap()
}

fn history(cluster: &DevCluster) -> Value {
    cluster.run(&["status", "--json"]).json::<Value>()["history"].take()
}

fn assert_version_stays(cluster: &DevCluster) {
    assert_eq!(wait::within(OBSERVATION, || Some(history(cluster)).filter(|history| history["versions"] == 0)), None);
}

fn assert_file_returns(cluster: &DevCluster, contents: &[u8]) {
    wait::until_true("the file is restored", DEADLINE, || cluster.run(&["undelete", "file"]).succeeded());
    assert!(cluster.run(&["cat", "file"]).expect_success().stdout == contents);
}

#[test]
fn brief_shortage_on_the_master_or_a_node_costs_no_history() {
    let readings = HostReadings::compile();
    let cluster = DevCluster::start(ClusterOptions::small().preloading(readings.library()));
    let contents = delete_a_file(&cluster);
    for (name, problem) in [("master-1", "master_disk"), ("node-1", "full")] {
        readings.set_free_bytes(cluster.process(name), Some(40 << 20));
        wait::until_true("the status shows the shortage", DEADLINE, || {
            cluster.run(&["status", "--json"]).json::<Value>()["health"].to_string().contains(problem)
        });
        assert_version_stays(&cluster);
        readings.set_free_bytes(cluster.process(name), None);
    }
    assert_file_returns(&cluster, &contents);
}

#[test]
fn shortened_period_can_be_corrected_unless_it_was_confirmed() {
    let cluster = DevCluster::start(ClusterOptions::small());
    let contents = delete_a_file(&cluster);
    let slip = cluster.run(&["settings", "set", "--history", "1s"]).expect_success();
    assert!(slip.stderr.contains("in 1d, this permanently drops"), "{slip}");
    cluster.dev_kill("master-1").expect_success();
    cluster.restart_daemons(&["master-1"]);
    assert_version_stays(&cluster);
    assert!(cluster.run(&["status"]).text().contains("the former 1d applies for another"));
    cluster.run(&["settings", "set", "--history", "90d"]).expect_success();
    assert_eq!(history(&cluster)["grace_left_ms"], 0);
    assert_file_returns(&cluster, &contents);
    cluster.run(&["settings", "set", "--history", "1s", "--yes"]).expect_success();
    wait::until_true("the version has expired", DEADLINE, || history(&cluster)["versions"] == 0);
}
