//! Goal: the commands that scripts rely on keep their JSON fields and exit codes.

use std::fs;
use std::process::Command;
use std::time::Duration;

use cairn_tests::binary::cairn_binary;
use cairn_tests::status::{ClusterStatus, KeyStatus, ListedKey, MasterStatus};
use cairn_tests::{COMMAND_DEADLINE, ClusterOptions, CommandOutput, DevCluster, fuse, tools, wait, workload};

#[test]
fn put_get_and_cat_round_trip_files() {
    let cluster = DevCluster::start(ClusterOptions::small());
    let directory = cluster.scratch_dir("source");
    let file = workload::random_file(&directory, "file", 3_000_000, 1);
    let bytes = fs::read(&file.path).unwrap();
    cluster.run(&["put", file.path.to_str().unwrap()]).expect_success();
    tools::assert_get_matches(&cluster, &file);

    let target = directory.join("got");
    cluster.run(&["get", "file", target.to_str().unwrap()]).expect_success();
    assert_eq!(fs::read(&target).unwrap(), bytes);
    assert_eq!(cluster.run(&["cat", "file"]).expect_success().stdout, bytes);
    let part = cluster.run(&["cat", "file", "--offset", "65530", "--length", "200000"]).expect_success();
    assert_eq!(part.stdout, bytes[65_530..265_530]);
    let beyond = cluster.run(&["cat", "file", "--offset", "2999990", "--length", "100"]).expect_success();
    assert_eq!(beyond.stdout, bytes[2_999_990..]);
    let after = cluster.run(&["cat", "file", "--offset", "3000000"]).expect_success();
    assert!(after.stdout.is_empty());

    let script = "printf 'from a pipe' | \"$CAIRN\" put - piped && \"$CAIRN\" get piped -";
    let mut piped = Command::new("bash");
    piped.args(["-c", script]).env("CAIRN", cairn_binary()).env("CAIRN_MASTERS", cluster.masters());
    assert_eq!(CommandOutput::run(&mut piped, COMMAND_DEADLINE).expect_success().text(), "from a pipe");
    cluster.run(&["put", "/dev/null", "empty"]).expect_success();
    assert!(cluster.run(&["cat", "empty"]).expect_success().stdout.is_empty());
}

#[test]
fn commands_accept_keys_that_are_not_file_names() {
    let cluster = DevCluster::start(ClusterOptions::small());
    let file = cluster.scratch_dir("source").join("file");
    fs::write(&file, "bytes").unwrap();
    for key in ["a/b/c", "..", "ключ", "100%25", " spaces and\nlines ", &"k".repeat(1024)] {
        cluster.run(&["put", file.to_str().unwrap(), key]).expect_success();
        assert_eq!(cluster.run(&["cat", key]).expect_success().text(), "bytes", "{key:?}");
        let status: KeyStatus = cluster.run(&["stat", key, "--json"]).expect_success().json();
        assert_eq!(status.key, key);
    }
    assert_eq!(cluster.run(&["ls", "--json"]).expect_success().json_lines::<ListedKey>().len(), 6);
}

#[test]
fn listings_are_sorted_filtered_and_current() {
    let cluster = DevCluster::start(ClusterOptions::small());
    let file = cluster.scratch_dir("source").join("file");
    fs::write(&file, "12345").unwrap();
    for key in ["beta", "alpha", "gamma", "alpine"] {
        cluster.run(&["put", file.to_str().unwrap(), key]).expect_success();
    }
    let listed = |arguments: &[&str]| -> Vec<String> {
        let all = [&["ls", "--json"], arguments].concat();
        let keys: Vec<ListedKey> = cluster.run(&all).expect_success().json_lines();
        assert!(keys.iter().all(|key| key.size == 5 && !key.uuid.is_empty()), "{keys:?}");
        keys.into_iter().map(|key| key.key).collect()
    };
    assert_eq!(listed(&[]), ["alpha", "alpine", "beta", "gamma"]);
    assert_eq!(listed(&["alp*"]), ["alpha", "alpine"]);
    assert_eq!(cluster.run(&["ls"]).expect_success().text(), "alpha\nalpine\nbeta\ngamma\n");
    assert_eq!(cluster.run(&["ls", "-l"]).expect_success().text().lines().count(), 4);

    cluster.run(&["mv", "gamma", "aaa"]).expect_success();
    cluster.run(&["rm", "alpha", "beta"]).expect_success();
    assert_eq!(listed(&[]), ["aaa", "alpine"]);
    let _ = cluster.run(&["stat", "gamma"]).expect_code(3);
}

#[test]
fn stat_shows_chunk_locations() {
    let cluster = DevCluster::start(ClusterOptions::small());
    let file = workload::random_file(&cluster.scratch_dir("source"), "file", 1_000_000, 1);
    cluster.run(&["put", file.path.to_str().unwrap(), "file"]).expect_success();
    let status: KeyStatus = cluster.run(&["stat", "file", "--json"]).expect_success().json();
    assert_eq!((status.key.as_str(), status.size), ("file", 1_000_000));
    assert!(status.layout.to_string().contains("2+1"), "{:?}", status.layout);
    assert_eq!(status.digest.len(), 64, "the digest should be 32 bytes in hexadecimal: {}", status.digest);
    assert_eq!(status.chunks.iter().map(|chunk| chunk.index).collect::<Vec<_>>(), [0, 1, 2]);
    let mut nodes: Vec<_> = status.chunks.iter().filter_map(|chunk| chunk.node.clone()).collect();
    nodes.sort();
    assert_eq!(nodes, cluster.node_names(), "each node should hold one chunk");
    let again: KeyStatus = cluster.run(&["stat", "file", "--json"]).expect_success().json();
    assert_eq!(again.uuid, status.uuid);
    cluster.run(&["put", file.path.to_str().unwrap(), "file"]).expect_success();
    let replaced: KeyStatus = cluster.run(&["stat", "file", "--json"]).expect_success().json();
    assert_ne!(replaced.uuid, status.uuid, "an overwrite should create a new blob");
    assert_eq!(replaced.digest, status.digest, "equal contents should have equal digests");
}

#[test]
#[ignore = "extends every_master_shows_a_killed_node_within_seconds"]
fn status_shows_live_and_dead_daemons() {
    let cluster = DevCluster::start(ClusterOptions::default());
    let file = workload::random_file(&cluster.scratch_dir("source"), "file", 1_000_000, 1);
    cluster.run(&["put", file.path.to_str().unwrap(), "file"]).expect_success();
    cluster.run(&["ready", "--wait"]).expect_success();
    // The masters cache the counts of files.
    let with_spare_chunks = |spare: &str| -> ClusterStatus {
        wait::until(&format!("the file has {spare} spare chunks"), COMMAND_DEADLINE, || {
            Some(cluster.status()).filter(|status| status.redundancy[spare] == 1)
        })
    };
    let status = with_spare_chunks("2");
    assert!(!status.cluster.is_empty());
    assert_eq!((status.masters.len(), status.nodes.len(), status.pending_repairs), (3, 6, 0));
    assert_eq!(status.masters.iter().filter(|master| master.elected).count(), 1);
    assert_eq!(status.masters.iter().filter(|master| master.raft_leader).count(), 1);
    assert!(
        status.nodes.iter().all(|node| node.state == "active" && node.intended == "active" && node.limit_bytes > 0)
    );
    for lost in ["2", "1", "0", "lost"] {
        assert!(status.redundancy.contains_key(lost), "{:?}", status.redundancy);
    }
    assert_eq!((status.redundancy["2"], status.redundancy["lost"]), (1, 0));

    let (masters, elected) = (cluster.master_names(), cluster.elected());
    let [lost, follower] = &masters.into_iter().filter(|name| *name != elected).collect::<Vec<_>>()[..] else {
        panic!("expected two followers besides the elected master {elected}");
    };
    assert!(
        master_states(&cluster, follower).iter().all(|(_, state)| state == "active"),
        "a follower should list all masters as active"
    );
    cluster.kill("node-6");
    cluster.kill(lost);
    cluster.wait_nodes(Duration::from_secs(15), "dead", &["node-6"]);
    // After an election, nodes are suspect until the new master hears from them.
    let status = wait::until("five nodes are active", COMMAND_DEADLINE, || {
        let status = with_spare_chunks("1");
        (status.nodes.iter().filter(|node| node.state == "active").count() == 5).then_some(status)
    });
    assert_eq!((status.redundancy["2"], status.redundancy["1"]), (0, 1), "{:?}", status.redundancy);
    wait::until_true("the table shows the dead node", COMMAND_DEADLINE, || {
        cluster.run(&["status"]).text().lines().any(|line| line.contains("node-6") && line.contains("dead"))
    });
    let by_master = master_states(&cluster, follower);
    for (name, state) in &by_master {
        assert_eq!(state, if name == lost { "unreachable" } else { "active" }, "{by_master:?}");
    }
}

/// Returns each master's name and state from `cairn master list`, given only the address of the master `asked`.
fn master_states(cluster: &DevCluster, asked: &str) -> Vec<(String, String)> {
    let list = cluster.run(&["master", "list", "--json", "--masters", &cluster.address(asked)]).expect_success();
    list.json::<Vec<MasterStatus>>().into_iter().map(|master| (master.name, master.state)).collect()
}

#[test]
fn ready_fails_if_too_few_nodes_are_writable() {
    let cluster = DevCluster::start(ClusterOptions::small());
    cluster.run(&["ready"]).expect_success();
    for name in ["node-1", "node-2"] {
        cluster.kill(name);
    }
    cluster.wait_nodes(Duration::from_secs(15), "dead", &["node-1", "node-2"]);
    let not_ready = cluster.run(&["ready"]).expect_code(5);
    assert!(not_ready.stderr.contains("node-1") && not_ready.stderr.contains("node-2"), "{not_ready}");
    cluster.restart_daemons(&["node-1", "node-2"]);
    cluster.run(&["ready", "--wait"]).expect_success();
}

#[test]
fn daemon_mount_returns_when_ready_and_umount_removes_it() {
    if !fuse::is_usable() {
        return;
    }
    let cluster = DevCluster::start(ClusterOptions::small());
    let path = cluster.scratch_dir("by-hand");
    let text = path.to_str().unwrap();
    cluster.run(&["mount", text, "--daemon"]).expect_success();
    assert!(fuse::is_mounted(&path), "--daemon returned before the mount was ready");
    fs::write(path.join("file"), "bytes").unwrap();
    cluster.run(&["umount", text]).expect_success();
    wait::until_true("the directory is unmounted", COMMAND_DEADLINE, || !fuse::is_mounted(&path));
    assert_eq!(cluster.run(&["cat", "file"]).expect_success().text(), "bytes");
    let _ = cluster.run(&["umount", text]).expect_failure();
}
