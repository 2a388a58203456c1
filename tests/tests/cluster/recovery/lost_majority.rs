//! Goal: a cluster can be recovered from one master's data when the other masters are permanently lost.

use std::fs;
use std::time::Duration;

use cairn_tests::{ClusterOptions, CommandOutput, DevCluster, tools, wait, workload};

const FILES: u64 = 8;
/// Too large to be stored inline.
const FILE_BYTES: u64 = 300_000;
const CHUNKS_PER_FILE: u64 = 3;
const DEADLINE: Duration = Duration::from_mins(1);

#[test]
fn last_master_recovers_with_every_file() {
    let cluster = DevCluster::start(ClusterOptions::default().nodes(3).layout("2+1"));
    let source = cluster.scratch_dir("source");
    let file = |number| workload::random_file(&source, &format!("file-{number}"), FILE_BYTES, number);
    let files: Vec<_> = (0..FILES).map(file).collect();
    for file in &files {
        cluster.run(&["put", file.path.to_str().unwrap()]).expect_success();
    }
    let (survivor, lost) = (cluster.elected(), cluster.master_names());
    let lost: Vec<_> = lost.into_iter().filter(|name| *name != survivor).collect();
    for name in cluster.master_names() {
        cluster.kill(&name);
    }
    for name in &lost {
        fs::remove_dir_all(cluster.data(name)).unwrap();
    }

    let config = cluster.dir().join("config").join(format!("{survivor}.toml"));
    let recover = ["master", "recover", "--config", config.to_str().unwrap()];
    let asked = cluster.run(&recover).expect_success().text();
    assert!(lost.iter().all(|name| asked.contains(name)) && asked.contains("Nothing was changed"), "{asked}");
    cluster.run(&[&recover[..], &["--yes"]].concat()).expect_success();
    cluster.dev_start(&survivor).expect_success();
    let refused = cluster.run(&["put", files[0].path.to_str().unwrap(), "new"]).expect_code(5);
    assert!(refused.stderr.contains("cairn status"), "writes must fail until the metadata is accepted: {refused}");
    cluster.run(&["orphans", "delete", "--yes"]).expect_success();

    cluster.run(&["ready", "--wait"]).expect_success();
    let masters: Vec<serde_json::Value> = cluster.run(&["master", "list", "--json"]).expect_success().json();
    assert_eq!(masters.len(), 1, "{masters:?}");
    for file in &files {
        tools::assert_get_matches(&cluster, file);
    }
    cluster.run(&["put", files[0].path.to_str().unwrap(), "new"]).expect_success();
    assert!(cluster.fsck(&[]).ok);
    cluster.settle();
    assert_eq!(cluster.stored_chunks(), CHUNKS_PER_FILE * (FILES + 1));
}

fn recover(cluster: &DevCluster, name: &str, arguments: &[&str]) -> CommandOutput {
    let config = cluster.dir().join("config").join(format!("{name}.toml"));
    cluster.run(&[&["master", "recover", "--config", config.to_str().unwrap()], arguments].concat())
}

#[test]
fn excluded_masters_delete_nothing_and_stop_permanently() {
    let cluster = DevCluster::start(ClusterOptions::default().nodes(3).layout("2+1"));
    let file = workload::random_file(&cluster.scratch_dir("source"), "file", FILE_BYTES, 1);
    let put = |key| cluster.run(&["put", file.path.to_str().unwrap(), key]);
    let excluded = ["master-2", "master-3"];
    for name in cluster.master_names() {
        cluster.kill(&name);
    }
    recover(&cluster, "master-1", &["--yes"]).expect_success();
    cluster.dev_start("master-1").expect_success();
    wait::until_true("the state is accepted", DEADLINE, || cluster.run(&["orphans", "delete", "--yes"]).succeeded());
    cluster.run(&["ready", "--wait"]).expect_success();
    put("file").expect_success();
    // Heartbeats carry the accepted state to the nodes.
    cluster.settle();
    let second_recovery = recover(&cluster, "master-2", &[]);

    // The excluded masters return while the survivor is down and elect a master, but the nodes know a later epoch.
    cluster.kill("master-1");
    for name in excluded {
        cluster.dev_start(name).expect_success();
    }
    wait::until_true("the excluded masters report outdated metadata", DEADLINE, || {
        cluster.run(&["ready"]).stderr.contains("metadata is outdated")
    });
    assert!(put("refused").expect_code(5).stderr.contains("cairn status"));

    cluster.dev_start("master-1").expect_success();
    let has_ended = |name| cluster.log(name).contains("the replicated store has failed");
    wait::until_true("both excluded masters stop", DEADLINE, || excluded.into_iter().all(has_ended));
    tools::assert_get_matches(&cluster, &file);

    cluster.kill("master-1");
    for name in excluded {
        assert!(!cluster.dev_start(name).succeeded(), "{name} started despite its exclusion");
        assert!(cluster.log(name).contains("removed from its group and cannot start"), "{}", cluster.log(name));
        let refused = recover(&cluster, name, &["--yes"]).expect_code(1);
        assert!(refused.stderr.contains("removed from its group and cannot start"), "{refused}");
    }
    assert!(second_recovery.expect_code(1).stderr.contains("removed from the group, according to master-1"));
}

#[test]
fn recover_previews_the_stored_group_and_refuses_unsafe_cases() {
    let cluster = DevCluster::start(ClusterOptions::default().nodes(3).layout("2+1"));
    let address = cluster.address("master-2");
    cluster.run(&["master", "remove", "3"]).expect_success();
    // Both remaining masters must store this write, and therefore the preceding removal.
    cluster.run(&["kv", "put", "key", "value"]).expect_success();
    let running = recover(&cluster, "master-1", &[]);
    cluster.kill("master-1");
    let needless = recover(&cluster, "master-1", &[]);
    cluster.kill("master-2");

    let preview: serde_json::Value = recover(&cluster, "master-1", &["--json"]).expect_success().json();
    assert_eq!(preview["removed"], serde_json::json!(["master-2"]), "the configuration also names master-3");
    let expected = serde_json::json!([{"id": 2, "name": "master-2", "address": address, "running": false}]);
    assert_eq!(preview["excluded"], expected);
    assert!(running.expect_code(1).stderr.contains("in use"));
    assert!(needless.expect_code(1).stderr.contains("(master-2) form a majority"));

    for name in ["master-1", "master-2"] {
        cluster.dev_start(name).expect_success();
    }
    cluster.run(&["ready", "--wait"]).expect_success();
    let masters: Vec<serde_json::Value> = cluster.run(&["master", "list", "--json"]).expect_success().json();
    assert_eq!(masters.len(), 2, "the preview changed the group: {masters:?}");

    cluster.kill("master-2");
    fs::remove_dir_all(cluster.data("master-2")).unwrap();
    assert!(recover(&cluster, "master-2", &["--yes"]).expect_code(1).stderr.contains("contains no master data"));
    assert!(!cluster.data("master-2").exists());
}
