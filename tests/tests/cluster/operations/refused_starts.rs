//! Goal: an invalid setup is refused at startup, with the cause and the next step.

use std::fs;
use std::process::Command;
use std::time::Duration;

use cairn_tests::binary::cairn_binary;
use cairn_tests::{COMMAND_DEADLINE, ClusterOptions, CommandOutput, DevCluster, fuse, tools, workload};

/// Short, because a refusal does not wait for anything.
const REFUSAL_DEADLINE: Duration = Duration::from_secs(20);

#[track_caller]
fn cairn(arguments: &[&str]) -> CommandOutput {
    let mut command = Command::new(cairn_binary());
    CommandOutput::run(command.args(arguments).env_remove("CAIRN_MASTERS"), REFUSAL_DEADLINE)
}

#[test]
fn listening_beyond_loopback_requires_insecure_flag() {
    let directory = tempfile::tempdir().unwrap();
    let data = directory.path().join("data");
    let node = format!(
        "name = \"node-1\"\ndir = {data:?}\nlisten = \"0.0.0.0:0\"\nmasters = [\"127.0.0.1:1\"]\nlimit = \"1GiB\"\n"
    );
    let master = format!(
        "id = 1\nname = \"master-1\"\ndir = {data:?}\nlisten = \"0.0.0.0:0\"\n\
         [[members]]\nid = 1\nname = \"master-1\"\naddress = \"127.0.0.1:1\"\n"
    );
    for (daemon, config) in [("node", node), ("master", master)] {
        let file = directory.path().join(format!("{daemon}.toml"));
        fs::write(&file, format!("credentials = 'unread.pem'\nplaintext = true\n{config}")).unwrap();
        let migrating = cairn(&[daemon, "--config", file.to_str().unwrap()]).expect_code(1);
        assert!(migrating.stderr.contains("remove plaintext"), "{migrating}");
        fs::write(&file, config).unwrap();
        let refused = cairn(&[daemon, "--config", file.to_str().unwrap()]).expect_failure();
        let output = format!("{}{}", refused.text(), refused.stderr);
        assert!(
            output.contains("--insecure") && output.contains("0.0.0.0:0"),
            "the cause or next step is missing: {refused}"
        );
        assert!(!data.exists(), "{daemon} wrote data before it refused to start");
    }
}

#[test]
fn port_in_use_is_refused_with_the_next_step() {
    let (directory, other) = (tempfile::tempdir().unwrap(), std::net::TcpListener::bind("127.0.0.1:0").unwrap());
    let (taken, file) = (other.local_addr().unwrap(), directory.path().join("daemon.toml"));
    let master = "id = 1\nmembers = [{ id = 1, name = 'a', address = '127.0.0.1:1' }]";
    for (daemon, own) in [("node", "masters = ['127.0.0.1:1']"), ("master", master)] {
        for ports in [format!("listen = '{taken}'"), format!("listen = '127.0.0.1:0'\nhttp = '{taken}'")] {
            fs::write(&file, format!("name = 'a'\ndir = {:?}\n{ports}\n{own}", directory.path().join(daemon))).unwrap();
            let refused = cairn(&[daemon, "--config", file.to_str().unwrap()]).expect_failure();
            assert!(refused.stderr.contains("stop the program that uses the port"), "{refused}");
        }
    }
}

#[test]
fn invalid_configuration_is_a_usage_error() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("node.toml");
    for (config, named) in
        [("nam = \"node-1\"", "nam"), ("name = ", "node.toml"), ("name = \"node-1\"\nlimit = \"many\"", "limit")]
    {
        fs::write(&file, config).unwrap();
        let refused = cairn(&["node", "--config", file.to_str().unwrap()]).expect_code(2);
        assert!(refused.stderr.contains(named), "the error does not mention {named}: {refused}");
    }
    let missing = cairn(&["master", "--config", "/no/such/file.toml"]).expect_code(2);
    assert!(missing.stderr.contains("/no/such/file.toml"), "{missing}");
}

#[test]
fn dev_refuses_a_layout_wider_than_the_cluster() {
    let directory = tempfile::tempdir().unwrap();
    let dir = directory.path().join("dev");
    let dev = |layout: &str| {
        let refused = cairn(&[
            "dev",
            "--daemon",
            "--nodes",
            "3",
            "--masters",
            "1",
            "--layout",
            layout,
            "--dir",
            dir.to_str().unwrap(),
        ]);
        assert!(!dir.join("data").exists(), "a daemon was started: {refused}");
        refused
    };
    let refused = dev("4+2").expect_failure();
    assert!(refused.stderr.contains("layout 4+2 needs 6 nodes"), "{refused}");
    for nonsense in ["4", "0+2", "200+100", "four+two"] {
        let _ = dev(nonsense).expect_code(2);
    }
}

#[test]
fn mount_with_too_wide_a_layout_refuses_writes_at_open() {
    if !fuse::is_usable() {
        return;
    }
    let cluster = DevCluster::start(ClusterOptions::small());
    let file = workload::random_file(&cluster.scratch_dir("source"), "file", 100_000, 1);
    cluster.run(&["put", file.path.to_str().unwrap(), "file"]).expect_success();
    let wide = cluster.mount_with("wide", &["-o", "layout=4+2"]);
    tools::assert_read_back(wide.path(), [&file]);
    fs::File::create(wide.path().join("new")).expect_err("the write should be refused at open");
    assert!(
        wide.read_log().contains("too few nodes accept writes (3, but the layout needs at least 5)"),
        "the log lacks the required and available node counts: {}",
        wide.read_log()
    );
    assert_eq!(cluster.run(&["stat", "new"]).code(), Some(3));
}

#[test]
fn mount_without_a_cluster_exits_with_6() {
    if !fuse::is_usable() {
        return;
    }
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().to_str().unwrap();
    let mut command = Command::new(cairn_binary());
    command.args(["mount", path, "--masters", "127.0.0.1:1", "--daemon", "--deadline=3s"]);
    let refused = CommandOutput::run(&mut command, COMMAND_DEADLINE).expect_code(6);
    assert!(refused.stderr.contains("127.0.0.1:1"), "{refused}");
    assert!(!fuse::is_mounted(directory.path()));
}

#[test]
fn dev_does_not_mount_until_nodes_are_ready() {
    if !fuse::is_usable() {
        return;
    }
    let cluster = DevCluster::start(ClusterOptions::small().mounted());
    cluster.dev_stop().expect_success();
    fs::remove_dir_all(cluster.data("node-3")).unwrap();
    fs::write(cluster.data("node-3"), "not a directory").unwrap();
    let log = cluster.dir().join("log/mount.log");
    fs::remove_file(&log).unwrap();
    let refused = cluster.start_command(COMMAND_DEADLINE).expect_failure();
    assert!(refused.stderr.contains("node-3"), "{refused}");
    assert!(!log.exists(), "the mount was started: {refused}");
}
