//! Goal: the audit log records refusals, administrative commands and, optionally, deletions, and counts the lines that
//! it suppresses.

use std::net::TcpStream;

use cairn_proto::transport::{Liveness, TcpConnector, channel};
use cairn_proto::wire::GetLeaderRequest;
use cairn_proto::wire::metadata_client::MetadataClient;
use cairn_tests::{COMMAND_DEADLINE, DevCluster, fuse, tools, wait};
use tokio::runtime::Runtime;

use super::{assert_refused, create_key, run_with, start};

const ADDRESS: &str = "address=\"127.0.0.1:";
const ADMINISTRATOR: &str = "identity=\"administrator.cairn\"";

/// Returns the master's log lines that contain all of `parts`.
fn lines(cluster: &DevCluster, parts: &[&str]) -> Vec<String> {
    let log = cluster.log("master-1");
    log.lines().filter(|line| parts.iter().all(|part| line.contains(part))).map(str::to_owned).collect()
}

fn identity(cluster: &DevCluster, name: &str) -> String {
    let keys = cluster.run(&["key", "list", "--json"]).expect_success().json_lines::<serde_json::Value>();
    let key = keys.iter().find(|key| key["name"] == name).unwrap();
    format!("identity=\"{}.key.cairn\"", key["id"].as_str().unwrap())
}

#[test]
fn refusals_are_logged_or_counted_and_probes_are_not() {
    const FLOOD: usize = 200;
    let (cluster, file) = start();
    for daemon in ["master-1", "node-1"] {
        drop(TcpStream::connect(cluster.address(daemon)).unwrap());
    }
    let adder = create_key(&cluster, "adder", &["--write", "in/"]);
    let source = file.path.to_str().unwrap();
    run_with(&cluster, &adder, &["put", source, "in/1"]).expect_success();
    if fuse::is_usable() {
        let key = create_key(&cluster, "mounter", &["--all", "in/"]);
        let mount = cluster.mount_with("in", &["--prefix", "in/", "--access-key", key.to_str().unwrap()]);
        tools::shell("ls -l && df . && cp 1 2 && rm 2", mount.path(), COMMAND_DEADLINE).expect_success();
    }
    for daemon in ["master-1", "node-1"] {
        assert!(!cluster.log(daemon).contains("was refused"), "{}", cluster.log(daemon));
    }

    Runtime::new().unwrap().block_on(async {
        let mut anonymous = MetadataClient::new(channel(&TcpConnector, cluster.masters(), Liveness::STANDARD).unwrap());
        for _ in 0..FLOOD {
            anonymous.get_leader(GetLeaderRequest {}).await.unwrap_err();
        }
    });
    let by = identity(&cluster, "adder");
    for (arguments, message, logged) in [
        (&["cat", "in/1"][..], "may not read", "call=\"LookUp\""),
        (&["rm", "in/1\nforged line"], "may not delete", "forged line"),
        (&["key", "list"], "does not have administrator rights", "call=\"ListAccessKeys\""),
        (&["put", source, "in/1"], "exists", "may not overwrite"),
    ] {
        assert_refused(run_with(&cluster, &adder, arguments), message);
        assert_eq!(lines(&cluster, &["a request was refused", &by, ADDRESS, logged]).len(), 1, "{arguments:?}");
    }
    let logged = lines(&cluster, &["a request was refused", "identity=\"anonymous\"", ADDRESS]).len();
    assert!(logged < FLOOD / 2, "{logged} lines");
    wait::until_true("each refusal is logged or counted", COMMAND_DEADLINE, || {
        let count = |line: &String| line.rsplit_once("suppressed=").unwrap().1.parse::<usize>().unwrap();
        logged + lines(&cluster, &["suppressed=", "identity=\"anonymous\""]).iter().map(count).sum::<usize>() == FLOOD
    });
}

#[test]
fn administrative_calls_are_logged_with_identity_address_and_failure() {
    let (cluster, _) = start();
    create_key(&cluster, "web", &["--read", ""]);
    for (arguments, command) in [
        (&["key", "disable", "web"][..], "disable access key"),
        (&["settings", "set", "--repair-grace", "1h"], "change settings"),
        (&["scrub", "start"], "scrub"),
        (&["fsck"], "fsck"),
        (&["node", "rebalance", "stop"], "rebalance"),
    ] {
        cluster.run(arguments).expect_success();
        assert_eq!(lines(&cluster, &[&format!("command=\"{command}\""), ADMINISTRATOR, ADDRESS]).len(), 1, "{command}");
    }
    assert_refused(cluster.run(&["settings", "set", "--layout", "9+3"]), "nodes");
    assert_eq!(lines(&cluster, &["call failed", "ChangeSettings", ADMINISTRATOR, ADDRESS]).len(), 1);
}

#[test]
fn deletions_and_overwrites_are_logged_on_request() {
    let (cluster, file) = start();
    let (key, source) = (create_key(&cluster, "user", &["--all", ""]), file.path.to_str().unwrap());
    let run = |commands: &[&[&str]]| {
        for arguments in commands {
            run_with(&cluster, &key, arguments).expect_success();
        }
    };
    let by = identity(&cluster, "user");
    let logged = || {
        let action = |line: &String| line[line.find("action=").unwrap()..line.find(" blob=").unwrap()].replace('"', "");
        lines(&cluster, &["deleted or replaced", &by, ADDRESS, "outcome=\"done\""])
            .iter()
            .map(action)
            .collect::<Vec<_>>()
    };
    run(&[&["put", source, "quiet"], &["rm", "quiet"]]);
    cluster.run(&["settings", "set", "--log-deletions", "on"]).expect_success();
    // The setting survives another settings change and a restart.
    cluster.run(&["settings", "set", "--repair-grace", "1h"]).expect_success();
    cluster.kill("master-1");
    cluster.restart_daemons(&["master-1"]);
    assert_eq!(cluster.run(&["settings", "--json"]).json::<serde_json::Value>()["log_deletions"], true);
    run(&[
        &["put", source, "a"],
        &["put", source, "a"],
        &["put", source, "b\nc"],
        &["mv", "a", "b\nc"],
        &["rm", "b\nc"],
    ]);
    run(&[&["rm", "-f", "missing"]]);
    assert_eq!(logged(), ["action=overwrite key=a", "action=rename-over key=b\\nc", "action=delete key=b\\nc"]);
    if fuse::is_usable() {
        let mount = cluster.mount_with("user", &["--access-key", key.to_str().unwrap()]);
        run(&[&["put", source, "mounted"]]);
        tools::shell("rm mounted", mount.path(), COMMAND_DEADLINE).expect_success();
        let is_logged = || logged().last().unwrap() == "action=delete key=mounted";
        wait::until_true("the mount's deletion is logged", COMMAND_DEADLINE, is_logged);
    }
    let before = logged();
    cluster.run(&["settings", "set", "--log-deletions", "off"]).expect_success();
    run(&[&["put", source, "quiet"], &["rm", "quiet"]]);
    assert_eq!(logged(), before);
}
