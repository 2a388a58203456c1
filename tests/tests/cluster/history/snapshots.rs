//! Goal: schedules take and rotate snapshots, and no command destroys a locked one.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;

use cairn_tests::{COMMAND_DEADLINE, ClusterOptions, CommandOutput, DevCluster, fuse, http, wait};
use serde_json::Value;

fn run(cluster: &DevCluster, line: &str) -> CommandOutput {
    cluster.run(&line.split(' ').collect::<Vec<_>>())
}

/// Runs each line, and checks its exit code and a part of its message.
fn check(cluster: &DevCluster, lines: &[(&str, i32, &str)]) {
    for (line, code, message) in lines {
        let output = run(cluster, line).expect_code(*code);
        assert!(output.stderr.contains(message), "{output}");
    }
}

fn snapshots(cluster: &DevCluster) -> Vec<Value> {
    run(cluster, "snapshot list --json").expect_success().json::<Value>()["snapshots"].as_array().unwrap().clone()
}

#[test]
fn locked_snapshot_restores_a_mount_after_every_destructive_command() {
    if !fuse::is_usable() {
        return;
    }
    let cluster = DevCluster::start(ClusterOptions::small());
    let (mount, contents) = (cluster.mount_with("mount", &["-o", "directories"]), vec![7; 100_000]);
    let (home, file) = (mount.path().join("home"), mount.path().join("home/ann/thesis"));
    fs::create_dir_all(home.join("ann")).unwrap();
    fs::set_permissions(&home, Permissions::from_mode(0o750)).unwrap();
    fs::write(&file, &contents).unwrap();
    fs::File::open(&home).unwrap().sync_all().unwrap();
    check(
        &cluster,
        &[
            ("put /etc/passwd other", 0, ""),
            ("snapshot create s --lock 30d", 2, "--yes"),
            ("snapshot create s --lock 30y --yes", 2, "400d"),
            ("snapshot create s --lock 3m --yes", 2, "months"),
            ("snapshot create s --prefix home/*/thesis", 2, "pattern"),
            ("snapshot lock s --for 1d --yes", 3, "not found"),
            ("snapshot create s --prefix home/ann/ --lock 30d --yes", 0, "is locked until"),
            ("cat other --at s", 1, "only the keys that begin with"),
            ("ls --at s", 1, "only the keys that begin with"),
            ("revert -r home --at s --yes", 1, "only the keys that begin with"),
            ("snapshot create s", 4, "exists"),
            ("snapshot create s --lock 1s --yes", 4, "exists"),
            ("snapshot lock s --for 1s --yes", 0, ""),
            ("settings set --history off --collection-grace 1s", 0, ""),
        ],
    );
    fs::write(&file, "overwritten").unwrap();
    drop(mount);
    check(&cluster, &[("rm -r home --purge --yes", 5, "snapshot s"), ("kv put snapshot/s x", 0, "")]);
    cluster.restart_daemons(&["master-1"]);
    check(
        &cluster,
        &[
            ("snapshot delete s", 1, "is locked until"),
            ("snapshot delete s --yes", 1, "is locked until"),
            ("revert -r home/ann --at s --yes", 0, ""),
        ],
    );
    let after = cluster.mount_with("after", &["-o", "directories"]);
    assert_eq!(fs::read(after.path().join("home/ann/thesis")).unwrap(), contents);
    assert_eq!(fs::metadata(after.path().join("home")).unwrap().permissions().mode() & 0o777, 0o750);
    let past = cluster.mount_with("past", &["-o", "directories,at=s,prefix=home/ann/"]);
    assert_eq!(fs::read(past.path().join("thesis")).unwrap(), contents);
}

#[test]
fn schedule_rotates_expired_locks_and_shows_in_the_audit_trail_and_metrics() {
    let cluster = DevCluster::start(ClusterOptions::small().secure());
    check(
        &cluster,
        &[
            ("snapshot schedule h --every 1h --keep 48 --lock 30d", 2, "keeping 720 because of the locks"),
            ("snapshot schedule h --every 1h --keep 48 --lock 90d --yes", 1, "limit is 1024"),
            ("snapshot schedule h --every 1h --keep 0", 2, "at least 1"),
            ("put /etc/passwd private/file", 0, ""),
            ("snapshot schedule h --every 1s --keep 2 --prefix private/ --lock 1s --yes", 0, ""),
            ("snapshot schedule h --every 1s --keep 1", 2, "replace the existing schedule"),
        ],
    );
    let first = wait::until("a snapshot is taken", COMMAND_DEADLINE, || snapshots(&cluster).pop());
    wait::until_true("it is rotated", COMMAND_DEADLINE, || {
        snapshots(&cluster).iter().all(|it| it["name"] != first["name"])
    });
    assert_eq!(run(&cluster, "snapshot schedules --json").json::<Value>()["schedules"][0]["keep"], 2);
    let address = cluster.daemons().into_iter().find(|daemon| daemon.name == "master-1").unwrap().http;
    wait::until_true("the schedule is exported", COMMAND_DEADLINE, || {
        http::get(&address, "/metrics").is_some_and(|page| page.body.contains("cairn_snapshot_schedules 1"))
    });
    check(
        &cluster,
        &[
            ("snapshot unschedule h", 0, "stay"),
            ("snapshot unschedule h", 3, "not found"),
            ("snapshot schedule h --every 1s --keep 1 --prefix private/", 2, "permanently delete"),
            ("snapshot create s --lock 1h --yes", 0, ""),
            ("snapshot delete s --yes", 1, "is locked until"),
        ],
    );
    for line in ["set snapshot schedule", "a schedule deleted", "remove snapshot schedule", "is locked until"] {
        wait::until_true(line, COMMAND_DEADLINE, || cluster.log("master-1").contains(line));
    }

    let (key, authority) = (cluster.scratch_dir("keys").join("tenant"), cluster.credentials("authority"));
    let (key, authority) = (key.to_str().unwrap(), authority.to_str().unwrap());
    cluster.run(&["key", "create", "tenant", "--all", "a/", "-o", key, "--authority", authority]).expect_success();
    let listed = cluster.run(&["snapshot", "list", "--access-key", key]).expect_success().text();
    assert!(listed.contains("(hidden)") && !listed.contains("private/"), "{listed}");
}
