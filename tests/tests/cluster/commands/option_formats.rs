//! Goal: a running cluster interprets flags, environment variables and configuration files as the user intended.

use std::fs;
use std::process::Command;

use cairn_tests::binary::cairn_binary;
use cairn_tests::{COMMAND_DEADLINE, ClusterOptions, CommandOutput, DevCluster, fuse, tools, workload};
use nix::unistd::Uid;
use serde_json::{Value, json};

fn smallest() -> ClusterOptions {
    ClusterOptions::small().nodes(1).layout("1+0")
}

#[test]
fn flags_accept_common_value_formats() {
    let cluster = DevCluster::start(smallest());
    let file = workload::random_file(&cluster.scratch_dir("source"), "file", 300_000, 1);
    for bandwidth in ["0", "100MB/s"] {
        cluster.run(&["put", file.path.to_str().unwrap(), "key", "--bandwidth", bandwidth]).expect_success();
    }
    let masters = format!(" http://{0}/ {0}", cluster.masters());
    assert_eq!(cluster.run(&["ls", "--masters", &masters]).expect_success().text(), "key\n");

    let set = ["settings", "set", "--json", "--cell-size", "128K", "--layout", "1 + 0", "--overwrite", "WORM"];
    let settings: Value = cluster.run(&set).expect_success().json();
    assert_eq!(settings["cell_size_bytes"], 131_072);
    assert_eq!((&settings["layout"], &settings["overwrite"]), (&json!("1+0"), &json!("worm")));

    for (arguments, hint) in [
        (&["settings", "set", "--repair-grace", "10M"][..], "10m or 10months?"),
        (&["node", "maintenance", "node-1", "--for", "10M"], "10m or 10months?"),
        (&["ready", "--wait", "--timeout", "10M"], "10m or 10months?"),
        (&["scrub", "start", "--rate", "1Gb/s"], "bits"),
        (&["ls", "--masters", "7001"], "host:port"),
        (&["ls", "--locality", "dc=a/rack=r1"], "commas"),
    ] {
        let refused = cluster.run(arguments).expect_code(2);
        assert!(refused.stderr.contains(hint), "{refused}");
    }
}

#[test]
fn node_joins_with_the_intended_addresses_and_labels() {
    let cluster = DevCluster::start(smallest());
    let path = cluster.dir().join("config/node-1.toml");
    let mut config: toml::Table = fs::read_to_string(&path).unwrap().parse().unwrap();
    config.insert("masters".into(), vec![format!(" http://{0},{0}", cluster.masters())].into());
    config.insert("advertise".into(), format!("http://{}", cluster.address("node-1")).into());
    config.insert("locality".into(), vec!["dc = a,row=2 rack=r1"].into());
    fs::write(&path, config.to_string()).unwrap();
    cluster.dev_kill("node-1").expect_success();
    cluster.dev_start("node-1").expect_success();
    assert_eq!(cluster.status().node("node-1").locality, "dc=a,row=2,rack=r1");
}

#[test]
fn configured_access_key_applies_when_masters_are_named_elsewhere() {
    let cluster = DevCluster::start(smallest().secure());
    let home = cluster.scratch_dir("home");
    fs::create_dir(home.join("cairn")).unwrap();
    fs::copy(cluster.credentials("administrator"), home.join("cairn/key.pem")).unwrap();
    let text = format!("masters = '{}'\naccess_key = 'key.pem'", cluster.masters());
    fs::write(home.join("cairn/cairn.toml"), text).unwrap();
    for arguments in [&["ls"][..], &["ls", "--masters", cluster.masters()]] {
        let mut command = cluster.cairn(arguments);
        command.env_remove("CAIRN_ACCESS_KEY_FILE").env("XDG_CONFIG_HOME", &home);
        CommandOutput::run(&mut command, COMMAND_DEADLINE).expect_success();
    }

    if !fuse::is_usable() || !Uid::effective().is_root() {
        return fuse::notice("skipped the fstab check, which needs root and FUSE");
    }
    let script = r#"unset CAIRN_ACCESS_KEY_FILE; mkdir place
        echo "$CAIRN_MASTERS $PWD/place fuse.cairn _netdev,allow_other 0 0" > fstab; unset CAIRN_MASTERS
        XDG_CONFIG_HOME=$PWD mount --fstab fstab "$PWD/place" > /dev/null
        echo here > place/f; cat place/f; umount place"#;
    assert_eq!(tools::shell_in_namespace(script, &home, &cluster).expect_success().text(), "here\n");
}

#[test]
fn new_dev_cluster_reuses_ports_of_stopped_cluster() {
    let cluster = DevCluster::start(smallest());
    let master_port: u16 = cluster.masters().rsplit_once(':').unwrap().1.parse().unwrap();
    let (dir, base_port) = (cluster.scratch_dir("second"), (master_port - 1).to_string());
    let dev = |arguments: &[&str]| {
        CommandOutput::run(
            Command::new(cairn_binary()).arg("dev").args(arguments).arg("--dir").arg(&dir),
            COMMAND_DEADLINE,
        )
    };
    let start = ["--daemon", "--masters", "1", "--nodes", "1", "--layout", "1+0", "--base-port", &base_port];
    let refused = dev(&start).expect_failure();
    assert!(refused.stderr.contains("is not free"), "{refused}");

    // The master closes the node's connection first, so that connection lingers at the master's port.
    cluster.kill("master-1");
    cluster.dev_stop().expect_success();
    let started = dev(&start);
    let stopped = dev(&["stop"]);
    started.expect_success();
    stopped.expect_success();
}
