//! Goal: cluster settings take precedence over the masters' configuration files, whichever master is elected.

use std::fs;
use std::process::Command;
use std::time::Duration;

use cairn_tests::bare_cluster::{BareCluster, DaemonMode};
use cairn_tests::binary::cairn_binary;
use cairn_tests::{COMMAND_DEADLINE, CommandOutput, wait};

/// Time allowed for an election after a master dies, with slack for a busy machine.
const ELECTION_DEADLINE: Duration = Duration::from_secs(30);
/// Exit code of `cairn` if the key already exists.
const EXISTS: i32 = 4;

#[test]
fn write_once_setting_overrides_master_configuration() {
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
    wait::until_true("the master logs that its configuration is ignored", ELECTION_DEADLINE, || {
        cluster.read_log(other).contains("configuration differs from the cluster setting")
    });
    cluster.kill(&elected);
    wait::until_true("the reconfigured master is elected", ELECTION_DEADLINE, || {
        run(&["master", "transfer-leader", id]).succeeded()
    });
    let output = run(&["put", path, "key"]).expect_code(EXISTS);
    assert!(output.stderr.contains("exists"), "{output}");
    assert_eq!(run(&["cat", "key"]).expect_success().text(), "one");
    let status = run(&["status", "--json"]).expect_success().json::<serde_json::Value>();
    let contradiction = serde_json::json!([{ "name": "overwrite", "configured": "replace", "cluster": "worm" }]);
    assert_eq!(status["setting_contradictions"], contradiction);

    let changed = run(&["settings", "set", "--overwrite", "replace", "--json"]).expect_success();
    assert_eq!(changed.json::<serde_json::Value>()["overwrite"], "replace");
    run(&["put", path, "key"]).expect_success();
    assert_eq!(run(&["cat", "key"]).expect_success().text(), "two");
    let refused = run(&["settings", "set", "--layout", "2+1"]).expect_code(5);
    assert!(refused.stderr.contains("layout needs at least 3"), "{refused}");
    assert_eq!(run(&["settings", "--json"]).expect_success().json::<serde_json::Value>()["layout"], "1+0");
}
