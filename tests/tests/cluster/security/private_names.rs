//! Goal: key names cannot inject terminal escapes. Only administrators can see key names or change
//! log levels over HTTP.

use std::os::unix::process::CommandExt;
use std::process::Command;

use cairn_tests::binary::cairn_binary;
use cairn_tests::{COMMAND_DEADLINE, ClusterOptions, CommandOutput, DevCluster, fuse, wait, workload};

const KEY: &str = "private\n\x1b[2J name";
const QUOTED: &str = r"'private'$'\n\033''[2J name'";
const NOBODY: u32 = 65534;

/// Starts a cluster in which `KEY` is unreadable.
fn cluster_with_lost_key(options: ClusterOptions, before_loss: impl FnOnce(&DevCluster)) -> DevCluster {
    let cluster = DevCluster::start(options);
    let file = workload::random_file(&cluster.scratch_dir("source"), "file", 300_000, 1);
    cluster.run(&["put", file.path.to_str().unwrap(), KEY]).expect_success();
    before_loss(&cluster);
    cluster.kill("node-1");
    cluster.kill("node-2");
    cluster.wait_nodes(COMMAND_DEADLINE, "dead", &["node-1", "node-2"]);
    wait::until_true("the key is lost", COMMAND_DEADLINE, || cluster.run(&["status"]).text().contains("Lost "));
    cluster
}

/// Runs `cairn` on a pseudo-terminal and returns all its output. `$KEY` in `arguments` is the hostile name.
fn on_terminal(cluster: &DevCluster, arguments: &str) -> String {
    let mut script = Command::new("script");
    script.args(["--quiet", "--command", &format!("\"$CAIRN\" {arguments}"), "/dev/null"]);
    script.envs(cluster.cairn(&[]).get_envs().filter_map(|(name, value)| Some((name, value?))));
    script.env("CAIRN", cairn_binary()).env("KEY", KEY).env("SHELL", "/bin/sh");
    CommandOutput::run(&mut script, COMMAND_DEADLINE).text()
}

#[track_caller]
fn assert_quoted(cluster: &DevCluster, arguments: &str) {
    let shown = on_terminal(cluster, arguments);
    assert!(shown.contains(QUOTED) && !shown.contains("\x1b[2J"), "{arguments}: {shown:?}");
}

fn curl(cluster: &DevCluster, daemon: &str, path: &str, options: &[&str], user: Option<u32>) -> String {
    let address = cluster.daemons().into_iter().find(|found| found.name == daemon).unwrap().http;
    let mut curl = Command::new("curl");
    curl.args(["--disable", "--silent", "--noproxy", "*", "--write-out", "%{http_code}"]).args(options);
    if let Some(user) = user {
        curl.uid(user).gid(user).current_dir("/");
    }
    CommandOutput::run(curl.arg(format!("http://{address}{path}")), COMMAND_DEADLINE).expect_success().text()
}

fn put_log(cluster: &DevCluster, daemon: &str, levels: &str, options: &[&str], user: Option<u32>) -> String {
    curl(cluster, daemon, "/log", &[&["--request", "PUT", "--data", levels], options].concat(), user)
}

/// Returns the `curl` options and user of each caller that is not an administrator.
fn unprivileged_callers() -> Vec<(&'static [&'static str], Option<u32>)> {
    let mut unprivileged_callers = vec![(&["--header", "X-Forwarded-For: 192.0.2.2"][..], None)];
    if nix::unistd::geteuid().is_root() {
        unprivileged_callers.push((&[], Some(NOBODY)));
    } else {
        fuse::notice("partly skipped: only root can send HTTP requests as another user");
    }
    unprivileged_callers
}

#[test]
fn names_are_quoted_on_terminals_and_unchanged_elsewhere() {
    let cluster = cluster_with_lost_key(ClusterOptions::small(), |cluster| {
        for arguments in ["ls", "ls -l", "stat \"$KEY\"", "kv get \"$KEY\"", "mv missing \"$KEY\""] {
            assert_quoted(cluster, arguments);
        }
    });
    for arguments in ["status", "fsck"] {
        assert_quoted(&cluster, arguments);
    }
    assert_eq!(cluster.run(&["ls"]).expect_success().text(), format!("{KEY}\n"));
    assert!(cluster.run(&["status"]).text().contains(KEY));
    let listed: serde_json::Value = serde_json::from_str(&on_terminal(&cluster, "ls --json")).unwrap();
    assert_eq!(listed["key"], KEY);

    // Without credentials, everyone may read, but only the users whom the masters serve are administrators.
    assert!(curl(&cluster, "master-1", "/status", &[], None).contains("private"));
    assert_eq!(put_log(&cluster, "master-1", "info", &[], None), "info\n200");
    for (options, user) in unprivileged_callers() {
        let shown = curl(&cluster, "master-1", "/status", options, user);
        assert!(shown.ends_with("200") && !shown.contains("private"), "{shown}");
        assert!(put_log(&cluster, "master-1", "info", options, user).ends_with("403"));
    }
}

#[test]
fn with_credentials_only_administrators_change_logs_and_see_names_over_http() {
    let cluster = cluster_with_lost_key(ClusterOptions::small().secure(), |cluster| {
        cluster.run(&["quota", "set", "private-tenant/", "--keys", "5"]).expect_success();
        cluster.run(&["snapshot", "create", "private-snapshot"]).expect_success();
    });
    let shown = curl(&cluster, "master-1", "/status", &[], None);
    assert!(shown.contains("private-tenant/") && shown.contains("private-snapshot"), "{shown}");
    assert!(shown.contains(&serde_json::to_string(KEY).unwrap()), "{shown}");
    let (authority, file) = (cluster.credentials("authority"), cluster.scratch_dir("token").join("token"));
    let files = ["--authority", authority.to_str().unwrap(), "--output", file.to_str().unwrap()];
    cluster.run(&[&["security", "monitoring-token"][..], &files].concat()).expect_success();
    let token = std::fs::read_to_string(file).unwrap();
    for (options, user) in unprivileged_callers() {
        for path in ["/status", "/readyz", "/metrics"] {
            let shown = curl(&cluster, "master-1", path, &[options, &["--oauth2-bearer", token.trim()]].concat(), user);
            assert!(shown.ends_with("200") && !shown.contains("private"), "{path}: {shown}");
        }
    }
    for daemon in ["master-1", "node-3"] {
        assert_eq!(put_log(&cluster, daemon, "info", &[], None), "info\n200");
        for (options, user) in unprivileged_callers() {
            let refused = put_log(&cluster, daemon, "off", options, user);
            assert!(
                refused.contains("only an administrator can change the log levels") && refused.ends_with("403"),
                "{refused}"
            );
        }
        assert_eq!(curl(&cluster, daemon, "/log", &[], None), "info\n200");
        let log = cluster.log(daemon);
        assert!(log.contains(r#"command="PUT /log""#) && log.contains(r#"call="PUT /log""#), "{log}");
    }
}
