//! Goal: what belongs to the cluster counts whoever is elected, and whatever the configurations of the masters say.

use std::fs;
use std::process::Command;
use std::time::Duration;

use cairn_tests::bare_cluster::{BareCluster, DaemonMode};
use cairn_tests::binary::cairn_binary;
use cairn_tests::{COMMAND_DEADLINE, CommandOutput, Machine, wait};

/// From the death of a master to the election of the next, on a machine that has other work too.
const ELECTION_DEADLINE: Duration = Duration::from_secs(30);
/// `cairn` ends with this code for a key that exists.
const EXISTS: i32 = 4;

#[test]
fn a_cluster_that_writes_once_does_so_under_a_master_whose_configuration_says_otherwise() {
    let _machine = Machine::shared();
    let mut cluster = BareCluster::with_masters(3, "1+0", DaemonMode::Cairn);
    for name in cluster.names() {
        cluster.configure(&name, "overwrite", "worm");
    }
    cluster.add_node("node-1", DaemonMode::Cairn);
    cluster.start_all();
    let masters = cluster.addresses().join(",");
    let run = |arguments: &[&str]| {
        let mut command = Command::new(cairn_binary());
        CommandOutput::run(command.args(arguments).env("CAIRN_MASTERS", &masters), COMMAND_DEADLINE)
    };
    let file = cluster.root().join("file");
    let path = file.to_str().unwrap();
    fs::write(&file, "one").unwrap();
    run(&["ready", "--wait"]).expect_success();
    run(&["put", path, "key"]).expect_success();
    fs::write(&file, "two").unwrap();
    assert_eq!(run(&["put", path, "key"]).code(), Some(EXISTS));

    let leader = run(&["master", "leader", "--json"]).expect_success().json::<serde_json::Value>();
    let elected = cluster.master_at(leader["address"].as_str().unwrap());
    let (id, other) = if elected == "master-1" { ("2", "master-2") } else { ("1", "master-1") };
    cluster.kill(other);
    cluster.configure(other, "overwrite", "replace");
    cluster.start(other);
    wait::until_true("it says that its configuration does not count", ELECTION_DEADLINE, || {
        cluster.read_log(other).contains("contradicts the cluster's settings")
    });
    cluster.kill(&elected);
    wait::until_true("it is elected", ELECTION_DEADLINE, || run(&["master", "transfer-leader", id]).succeeded());
    let said = run(&["put", path, "key"]).expect_code(EXISTS);
    assert!(said.stderr.contains("exists"), "{said}");
    assert_eq!(run(&["cat", "key"]).expect_success().text(), "one");
    let status = run(&["status", "--json"]).expect_success().json::<serde_json::Value>();
    let contradiction = serde_json::json!([{ "name": "overwrite", "configured": "replace", "cluster": "worm" }]);
    assert_eq!(status["setting_contradictions"], contradiction);

    let changed = run(&["settings", "set", "--overwrite", "replace", "--json"]).expect_success();
    assert_eq!(changed.json::<serde_json::Value>()["overwrite"], "replace");
    run(&["put", path, "key"]).expect_success();
    assert_eq!(run(&["cat", "key"]).expect_success().text(), "two");
    let refused = run(&["settings", "set", "--layout", "2+1"]).expect_code(5);
    assert!(refused.stderr.contains("layout needs 3"), "{refused}");
    assert_eq!(run(&["settings", "--json"]).expect_success().json::<serde_json::Value>()["layout"], "1+0");
}
