//! Goal: the installed binary runs from any directory, and as a service.

use std::fs;
use std::net::{SocketAddr, TcpStream};
use std::os::unix::net::UnixDatagram;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use cairn_proto::transport::ReservedAddress;
use cairn_tests::binary::{cairn_binary, workspace_root};
use cairn_tests::status::ClusterStatus;
use cairn_tests::{COMMAND_DEADLINE, CommandOutput, ForegroundDaemon, wait};

const START_DEADLINE: Duration = Duration::from_secs(20);

fn example(name: &str) -> String {
    fs::read_to_string(workspace_root().join("fs/package").join(name)).unwrap()
}

#[test]
fn make_refuses_a_processor_that_is_unknown_or_differs_from_the_binary() {
    let binary = format!("CAIRN={}", cairn_binary().display());
    let make = |variables: &[&str]| {
        let mut make = Command::new("make");
        make.args(["--dry-run", "image"]).args(variables).env_remove("MAKEFLAGS").current_dir(workspace_root());
        CommandOutput::run(&mut make, COMMAND_DEADLINE)
    };
    make(&[&binary]).expect_success();
    for (variables, cause) in [
        (&["ARCH="][..], "set it to amd64"),
        (&["ARCH=x86_64"], "set it to amd64"),
        (&["ARCH=amd64 arm64", &binary], "one binary for each processor"),
    ] {
        let refused = make(variables);
        assert!(!refused.succeeded() && refused.stderr.contains(cause), "{refused}");
    }
}

#[test]
fn install_includes_manual_completions_units_and_examples() {
    let root = tempfile::tempdir().unwrap();
    let mut install = Command::new(workspace_root().join(".package/install"));
    install.arg(cairn_binary()).env("DESTDIR", root.path()).env("PREFIX", "/opt/cairn").current_dir(root.path());
    CommandOutput::run(&mut install, COMMAND_DEADLINE).expect_success();

    assert!(root.path().join("etc/cairn").is_dir());
    let prefix = root.path().join("opt/cairn");
    let mut program = Command::new(prefix.join("bin/cairn"));
    CommandOutput::run(program.args(["help", "dev"]).current_dir(root.path()), COMMAND_DEADLINE).expect_success();
    for file in [
        "share/man/man1/cairn-node-drain.1.gz",
        "share/bash-completion/completions/cairn",
        "share/fish/vendor_completions.d/cairn.fish",
        "share/zsh/site-functions/_cairn",
        "share/doc/cairn/examples/master.toml",
        "share/doc/cairn/examples/s3.toml",
        "share/doc/cairn/examples/alerts.yml",
        "share/doc/cairn/examples/dashboard.json",
        "share/doc/cairn/examples/server.toml",
        "share/doc/cairn/manual/README.md",
        "lib/systemd/system/cairn-server.service",
        "libexec/cairn/stop-mounts",
        "lib/sysusers.d/cairn.conf",
    ] {
        assert!(fs::metadata(prefix.join(file)).is_ok_and(|file| file.len() > 0), "{file}");
    }
    for daemon in ["master", "node", "s3"] {
        let unit = fs::read_to_string(prefix.join(format!("lib/systemd/system/cairn-{daemon}@.service"))).unwrap();
        assert!(unit.contains(&format!("ExecStart=/opt/cairn/bin/cairn {daemon} --config")), "{unit}");
    }
    for (file, line) in [
        ("system/cairn-server.service", "Before=cairn-mounts.service"),
        ("system/cairn-master@.service", "Before=cairn-mounts.service"),
        ("system/cairn-node@.service", "Before=cairn-mounts.service"),
        ("system/multi-user.target.wants/cairn-mounts.service", "ExecStop=/opt/cairn/libexec/cairn/stop-mounts"),
        ("system-generators/cairn-disk-order", "exec /opt/cairn/bin/cairn disk-order"),
    ] {
        assert!(fs::read_to_string(prefix.join("lib/systemd").join(file)).unwrap().contains(line), "{file}");
    }
}

/// Starts a daemon as systemd does, and returns it with its first notification.
#[track_caller]
fn start_service(manager: &UnixDatagram, directory: &Path, kind: &str, config: &str) -> (ForegroundDaemon, String) {
    let file = directory.join(format!("{kind}.toml"));
    fs::write(&file, config).unwrap();
    let socket = format!("NOTIFY_SOCKET={}", manager.local_addr().unwrap().as_pathname().unwrap().display());
    let program = cairn_binary();
    let arguments = [&socket, program.to_str().unwrap(), kind, "--config", file.to_str().unwrap()];
    let daemon = ForegroundDaemon::spawn(Path::new("/usr/bin/env"), &arguments, &directory.join(format!("{kind}.log")));
    let mut received = [0; 100];
    let length =
        manager.recv(&mut received).unwrap_or_else(|error| panic!("{kind}: {error}; log:\n{}", daemon.read_log()));
    (daemon, String::from_utf8_lossy(&received[..length]).into_owned())
}

#[test]
fn example_daemons_notify_systemd_when_ready() {
    let directory = tempfile::tempdir().unwrap();
    let manager = UnixDatagram::bind(directory.path().join("notify")).unwrap();
    manager.set_read_timeout(Some(START_DEADLINE)).unwrap();
    let (master, node) = (ReservedAddress::on_loopback().unwrap(), ReservedAddress::on_loopback().unwrap());
    let gateway = ReservedAddress::on_loopback().unwrap();
    let start = |kind: &str, address: SocketAddr| {
        let config = example(&format!("{kind}.toml"))
            .replace("/var/lib/cairn", directory.path().to_str().unwrap())
            .replace("127.0.0.1:7001", &master.address().to_string())
            .replace("127.0.0.1:7011", &node.address().to_string())
            .replace("127.0.0.1:9000", &gateway.address().to_string());
        let (daemon, received) = start_service(&manager, directory.path(), kind, &config);
        assert_eq!(received, "READY=1\n");
        TcpStream::connect(address).unwrap_or_else(|error| panic!("{kind} cannot be reached: {error}"));
        daemon
    };
    let _daemons = [start("master", master.address()), start("node", node.address()), start("s3", gateway.address())];

    wait::until_true("the node is active", START_DEADLINE, || {
        let mut status = Command::new(cairn_binary());
        status.args(["status", "--json", "--masters", &master.address().to_string()]);
        let status = CommandOutput::run(&mut status, COMMAND_DEADLINE);
        status.succeeded() && status.json::<ClusterStatus>().nodes.iter().any(|node| node.state == "active")
    });
}
