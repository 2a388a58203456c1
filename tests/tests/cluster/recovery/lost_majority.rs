//! Goal: a cluster goes on from the data of one master when the others are lost for ever.

use std::fs;
use std::time::Duration;

use cairn_tests::{ClusterOptions, CommandOutput, DevCluster, Machine, tools, wait, workload};

const FILES: u64 = 8;
/// Above what the masters keep.
const FILE_BYTES: u64 = 300_000;
const CHUNKS_PER_FILE: u64 = 3;
const DEADLINE: Duration = Duration::from_mins(1);

#[test]
fn the_last_of_three_masters_goes_on_alone_with_every_file() {
    let _machine = Machine::shared();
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
    assert!(lost.iter().all(|name| asked.contains(name)) && asked.contains("Nothing is changed yet"), "{asked}");
    cluster.run(&[&recover[..], &["--yes"]].concat()).expect_success();
    cluster.dev_start(&survivor).expect_success();
    let refused = cluster.run(&["put", files[0].path.to_str().unwrap(), "new"]).expect_code(5);
    assert!(refused.stderr.contains("cairn status"), "it may lack changes, which nodes still have: {refused}");
    cluster.run(&["orphans", "delete", "--yes"]).expect_success();

    cluster.run(&["ready", "--wait"]).expect_success();
    let masters: Vec<serde_json::Value> = cluster.run(&["master", "list", "--json"]).expect_success().json();
    assert_eq!(masters.len(), 1, "{masters:?}");
    for file in &files {
        tools::assert_get_matches(&cluster, file);
    }
    cluster.run(&["put", files[0].path.to_str().unwrap(), "new"]).expect_success();
    assert!(cluster.fsck(&[]).ok);
    wait::until_true("nodes tell of every chunk", DEADLINE, || {
        cluster.stored_chunks() == CHUNKS_PER_FILE * (FILES + 1)
    });
}

fn recover(cluster: &DevCluster, name: &str, arguments: &[&str]) -> CommandOutput {
    let config = cluster.dir().join("config").join(format!("{name}.toml"));
    cluster.run(&[&["master", "recover", "--config", config.to_str().unwrap()], arguments].concat())
}

#[test]
fn excluded_masters_harm_no_chunk_and_never_serve_again_once_they_know() {
    let _machine = Machine::shared();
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
    // The heartbeats that report these chunks also carry the accepted state to the nodes.
    wait::until_true("all nodes were polled", DEADLINE, || cluster.stored_chunks() == CHUNKS_PER_FILE);
    let second_recovery = recover(&cluster, "master-2", &[]);

    // They return while the survivor is down and elect a master, but the nodes know a later epoch of the cluster.
    cluster.kill("master-1");
    for name in excluded {
        cluster.dev_start(name).expect_success();
    }
    wait::until_true("they report an older state", DEADLINE, || cluster.run(&["ready"]).stderr.contains("older copy"));
    assert!(put("refused").expect_code(5).stderr.contains("cairn status"));

    cluster.dev_start("master-1").expect_success();
    let has_ended = |name| cluster.log(name).contains("the replicated store has failed");
    wait::until_true("both learn of their exclusion", DEADLINE, || excluded.into_iter().all(has_ended));
    tools::assert_get_matches(&cluster, &file);

    cluster.kill("master-1");
    for name in excluded {
        assert!(!cluster.dev_start(name).succeeded(), "{name} has forgotten its exclusion");
        assert!(cluster.log(name).contains("never serves again"), "{}", cluster.log(name));
        assert!(recover(&cluster, name, &["--yes"]).expect_code(1).stderr.contains("never serves again"));
    }
    assert!(second_recovery.expect_code(1).stderr.contains("which master-1 continues"));
}

#[test]
fn the_preview_lists_the_stored_group_and_refuses_what_it_cannot_know() {
    let _machine = Machine::shared();
    let cluster = DevCluster::start(ClusterOptions::default().nodes(3).layout("2+1"));
    let address = cluster.address("master-2");
    cluster.run(&["master", "remove", "3"]).expect_success();
    // Both remaining masters must store this, and so the removal before it.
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
    assert!(needless.expect_code(1).stderr.contains("(master-2) are a majority"));

    for name in ["master-1", "master-2"] {
        cluster.dev_start(name).expect_success();
    }
    cluster.run(&["ready", "--wait"]).expect_success();
    let masters: Vec<serde_json::Value> = cluster.run(&["master", "list", "--json"]).expect_success().json();
    assert_eq!(masters.len(), 2, "a preview changes nothing: {masters:?}");

    cluster.kill("master-2");
    fs::remove_dir_all(cluster.data("master-2")).unwrap();
    assert!(recover(&cluster, "master-2", &["--yes"]).expect_code(1).stderr.contains("holds no master's data"));
    assert!(!cluster.data("master-2").exists());
}
