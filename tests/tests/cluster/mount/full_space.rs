//! Goal: a database that meets a full quota, pool or cluster continues once there is space, and has every committed row.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::process::Command;
use std::time::Duration;

use cairn_tests::bare_cluster::{BareCluster, DaemonMode};
use cairn_tests::small_disk::SmallDisk;
use cairn_tests::{COMMAND_DEADLINE, CommandOutput, Mount, fuse, wait};
use serde_json::{Value, json};

const PROGRAMS: [&str; 4] = ["postgres", "sqlite", "sqlite-wal", "locked-file"];
const DEADLINE: Duration = Duration::from_mins(10);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Limit {
    Quota,
    Pool,
    Cluster,
}

fn check_programs(limit: Limit) {
    // Only root can start PostgreSQL as another user.
    if !fuse::is_usable() || !SmallDisk::is_usable() {
        return;
    }
    let mut cluster = BareCluster::with_masters(1, "2+1", DaemonMode::Cairn).with_short_timeouts();
    let pools: &[&str] = if limit == Limit::Pool { &["default", "small"] } else { &["default"] };
    for (pool, name) in pools.iter().flat_map(|pool| (1..=3).map(move |number| (pool, format!("{pool}-{number}")))) {
        cluster.add_node(&name, DaemonMode::Cairn);
        cluster.configure(&name, "pool", *pool);
        if limit == Limit::Cluster || *pool == "small" {
            cluster.configure(&name, "limit", "16MiB");
        }
    }
    cluster.start_all();
    cluster.run(&["ready", "--wait"]).expect_success();
    cluster.run(&["settings", "set", "--history", "off"]).expect_success();
    fs::set_permissions(cluster.root(), Permissions::from_mode(0o755)).unwrap();
    let [mount, other] = ["mount", "other"].map(|name| {
        let (path, masters) = (cluster.root().join(name), cluster.addresses().join(","));
        Mount::start(&path, &masters, &["-o", "directories,allow_other"], &path.with_extension("log"))
    });
    match limit {
        Limit::Quota => drop(cluster.run(&["quota", "set", "s3://limited/", "--bytes", "12MiB"]).expect_success()),
        Limit::Pool => {
            cluster.run(&["placement", "set", "s3://limited/", "--pool", "small", "--only"]).expect_success();
        }
        Limit::Cluster => {}
    }
    fs::create_dir(mount.path().join("limited")).unwrap();
    let mut python = Command::new("python3");
    python.args(["-B", "tests/cluster/mount/full_space/programs.py"]).args([mount.path(), other.path()]);
    let finished = CommandOutput::run(python.args(PROGRAMS), DEADLINE);
    assert!(finished.succeeded(), "{finished}\nthe mount's log:\n{}", mount.read_log());
    assert_eq!(cluster.run(&["status", "--json"]).json::<Value>()["lost_writes"], json!([]));
    // A pool of three nodes stores three copies, so a commit may leave out a full node until the repair.
    wait::until_true("fsck finds no problem", COMMAND_DEADLINE, || cluster.run(&["fsck", "--deep"]).succeeded());
}

#[test]
fn s21_databases_outlast_a_full_quota() {
    check_programs(Limit::Quota);
}

#[test]
#[ignore = "extends s21_databases_outlast_a_full_pool"]
fn s21_databases_outlast_a_full_cluster() {
    check_programs(Limit::Cluster);
}

#[test]
fn s21_databases_outlast_a_full_pool() {
    check_programs(Limit::Pool);
}
