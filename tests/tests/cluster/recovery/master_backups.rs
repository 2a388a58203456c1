//! Goal: a successful master backup can be restored, masters rotate their periodic backups, and a restore revives
//! no access key.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::os::unix::fs::{FileExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

use cairn_tests::{ClusterOptions, DevCluster, ForegroundDaemon, fuse, http, tools, wait, workload};
use serde_json::Value;

const DEADLINE: Duration = Duration::from_mins(1);
/// Longer than a client waits for the response to an ordinary request.
const SLOW_DISK: Duration = Duration::from_secs(3);

fn text(path: &Path) -> &str {
    path.to_str().unwrap()
}

fn entries(dir: &Path) -> BTreeSet<PathBuf> {
    fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()).collect()
}

fn with_extension(dir: &Path, extension: &str) -> BTreeSet<PathBuf> {
    entries(dir).into_iter().filter(|path| path.extension().is_some_and(|found| found == extension)).collect()
}

#[test]
fn a_damaged_state_does_not_replace_a_good_backup() {
    let cluster = DevCluster::start(ClusterOptions::small());
    // No background job reads values, so only the backup detects the damage.
    for number in 0..5 {
        let value: String =
            workload::random_bytes(number, 60_000).iter().map(|byte| char::from(b'0' + byte % 64)).collect();
        cluster.run(&["kv", "put", &format!("key-{number}"), &value]).expect_success();
    }
    let dir = cluster.scratch_dir("backup");
    let backup = dir.join("masters");
    cluster.run(&["master", "backup", text(&backup)]).expect_success();
    assert_eq!(backup.metadata().unwrap().permissions().mode() & 0o777, 0o600, "the backup contains the token keys");

    let state = entries(&cluster.data("master-1").join("state")).pop_last().unwrap();
    let (good, refused) = wait::until("a table that stays in use is damaged", DEADLINE, || {
        let good = fs::read(&backup).unwrap();
        let size = |table: &PathBuf| table.metadata().map_or(0, |metadata| metadata.len());
        let path = with_extension(&state, "sst").into_iter().max_by_key(size)?;
        let table = File::options().read(true).write(true).open(&path).ok()?;
        let (middle, mut byte) = (table.metadata().unwrap().len() / 2, [0]);
        table.read_exact_at(&mut byte, middle).unwrap();
        table.write_all_at(&[byte[0] ^ 1], middle).unwrap();

        let output = cluster.run(&["master", "backup", text(&backup)]);
        if !output.succeeded() {
            return Some((good, output));
        }
        // This is correct only if a compaction had already read the table, and has replaced it.
        wait::until_true("the damaged table is deleted", DEADLINE, || !path.exists());
        cluster.run(&["master", "verify", text(&backup)]).expect_success();
        None
    });
    // On a busy machine, a delayed compaction may find the damage first, which stops the master.
    let has_stopped = cluster.log("master-1").contains("the replicated store has failed");
    assert!(refused.stderr.contains("the state of master-1 is damaged") || has_stopped, "{refused}");
    assert!(fs::read(&backup).unwrap() == good && entries(&dir).len() == 1);
}

#[test]
fn a_backup_waits_for_a_slow_disk_and_needs_no_temporary_directory() {
    if !nix::unistd::geteuid().is_root() {
        fuse::notice("skipped: delaying a master's system calls requires root");
        return;
    }
    tools::assert_installed("strace");
    let cluster = DevCluster::start(ClusterOptions::small());
    let dir = cluster.scratch_dir("backup");
    // A checkpoint links each table.
    let delay = format!("inject=?link,linkat:delay_enter={}", SLOW_DISK.as_micros());
    let master = cluster.process("master-1").id().to_string();
    let arguments = ["-f", "-e", "trace=?link,linkat", "-e", &delay, "-p", &master];
    let tracer = ForegroundDaemon::spawn(Path::new("strace"), &arguments, &cluster.scratch_dir("trace").join("log"));
    wait::until_true("strace is attached", DEADLINE, || tracer.read_log().contains("attached"));

    let mut backup = cluster.cairn(&["master", "backup", text(&dir.join("masters"))]);
    let written = cairn_tests::CommandOutput::run(backup.env("TMPDIR", dir.join("missing")), DEADLINE).expect_success();
    assert!(written.elapsed >= SLOW_DISK, "the master was not delayed: {}", tracer.read_log());
    assert_eq!(entries(&dir), [dir.join("masters")].into());
}

#[test]
fn a_restore_revives_no_access_key() {
    let cluster = DevCluster::start(ClusterOptions::small().secure());
    let dir = cluster.scratch_dir("backup");
    let authority = cluster.credentials("authority");
    for name in ["revoked-before", "revoked-since"] {
        let file = dir.join(name);
        let create = ["key", "create", name, "--read", "a/", "--authority", text(&authority), "-o", text(&file)];
        cluster.run(&create).expect_success();
    }
    let backup = dir.join("masters");
    cluster.run(&["key", "disable", "revoked-before"]).expect_success();
    cluster.run(&["invite", "guest", "--all", "a/", "--authority", text(&authority)]).expect_success();
    let invitations = || cluster.run(&["invite", "list", "--json"]).expect_success().text();
    assert!(invitations().contains("guest"));
    cluster.run(&["master", "backup", text(&backup)]).expect_success();
    cluster.run(&["key", "disable", "revoked-since"]).expect_success();
    cluster.kill("master-1");

    let config = cluster.dir().join("config/master-1.toml");
    let restore = |arguments: &[&str]| {
        fs::remove_dir_all(cluster.data("master-1")).unwrap();
        cluster
            .run(&[&["master", "restore", "--config", text(&config), text(&backup)], arguments].concat())
            .expect_success()
    };
    let output = restore(&[]).text();
    assert!(
        output.contains("suspends every") && output.contains("revoked-since") && !output.contains("revoked-before"),
        "{output}"
    );
    let restored = restore(&["--json"]);
    assert!(restored.stderr.contains("suspends every"), "{restored}");
    let keys = restored.json::<Value>()["enabled_access_keys"].take();
    assert_eq!((keys.as_array().unwrap().len(), &keys[0]["name"]), (1, &Value::from("revoked-since")));

    cluster.dev_start("master-1").expect_success();
    cluster.wait_nodes(DEADLINE, "active", &cluster.node_names());
    let stat = |name: &str| cluster.run(&["stat", "a/missing", "--access-key", text(&dir.join(name))]);
    assert!(stat("revoked-before").expect_failure().stderr.contains("is disabled"));
    assert!(!invitations().contains("guest"));
    let listed = cluster.run(&["key", "list"]).expect_success().text();
    assert_eq!(listed.matches("suspended").count(), 1, "{listed}");
    let refusal = stat("revoked-since").expect_failure().stderr;
    let advice = refusal.split_once("can run: cairn ").expect(&refusal).1.lines().next().unwrap();
    cluster.run(&advice.split(' ').collect::<Vec<_>>()).expect_success();
    assert!(stat("revoked-since").expect_code(3).stderr.contains("a/missing"));
}

#[test]
fn master_rotates_its_own_backups_and_exports_metrics() {
    let cluster = DevCluster::start(ClusterOptions::small());
    let http = cluster.daemons().into_iter().find(|daemon| daemon.name == "master-1").unwrap().http;
    let metric = |name: &str| {
        let metrics = http::get(&http, "/metrics")?.body;
        metrics.lines().find_map(|line| line.strip_prefix(&format!("cairn_master_backup_{name} "))?.parse::<u64>().ok())
    };
    assert_eq!((metric("interval_seconds"), metric("timestamp_seconds")), (Some(0), Some(0)));
    cluster.kill("master-1");

    // A file occupies the directory's path, so the first attempts fail.
    let dir = cluster.scratch_dir("backup").join("rotating");
    fs::write(&dir, "").unwrap();
    let config = cluster.dir().join("config/master-1.toml");
    let setting = format!("[backup]\ndir = '{}'\nevery = '1s'\nkeep = 2\n", dir.display());
    fs::write(&config, fs::read_to_string(&config).unwrap() + &setting).unwrap();
    let log = cluster.scratch_dir("test-logs").join("master.log");
    let master = ForegroundDaemon::start(&["master", "--config", text(&config)], &log);
    wait::until_true("a failure is counted", DEADLINE, || metric("failures_total") > Some(0));
    fs::remove_file(&dir).unwrap();
    wait::until_true("a backup is reported", DEADLINE, || metric("timestamp_seconds") > Some(0));
    assert_eq!(metric("interval_seconds"), Some(1));

    let first = wait::until("a backup exists", DEADLINE, || with_extension(&dir, "backup").pop_last());
    let foreign = dir.join("masters-00000000-0000-7000-8000-000000000000-20200101T000000Z.backup");
    fs::write(&foreign, "of another cluster").unwrap();
    wait::until_true("two later backups replace the first", DEADLINE, || {
        !first.exists() && with_extension(&dir, "backup").len() == 3
    });
    drop(master);
    assert!(foreign.exists());
    let kept = with_extension(&dir, "backup");
    let latest = kept.last().unwrap();
    assert_eq!(latest.metadata().unwrap().permissions().mode() & 0o777, 0o600);

    // A restored master does not touch the backups until its metadata is accepted.
    fs::remove_dir_all(cluster.data("master-1")).unwrap();
    cluster.run(&["master", "restore", "--config", text(&config), text(latest)]).expect_success();
    let _master = ForegroundDaemon::start(&["master", "--config", text(&config)], &log);
    wait::until_true("the master has listed the backups", DEADLINE, || metric("timestamp_seconds") > Some(0));
    let changed = wait::within(Duration::from_secs(2), || (with_extension(&dir, "backup") != kept).then_some(()));
    assert!(changed.is_none());
    wait::until_true("the state is accepted", DEADLINE, || cluster.run(&["orphans", "delete", "--yes"]).succeeded());
    wait::until_true("backups resume", DEADLINE, || with_extension(&dir, "backup") != kept);
}

#[test]
fn backup_replaces_a_damaged_file_but_not_one_of_a_newer_format() {
    const FORMAT_BYTE: usize = 7;
    let cluster = DevCluster::start(ClusterOptions::small());
    let backup = cluster.scratch_dir("backup").join("masters");
    let run_backup = || cluster.run(&["master", "backup", text(&backup)]);
    run_backup().expect_success();
    let good = fs::read(&backup).unwrap();

    let mut newer = good.clone();
    newer[FORMAT_BYTE] += 1;
    fs::write(&backup, &newer).unwrap();
    let refused = run_backup().expect_failure();
    assert!(refused.stderr.contains("needs a newer version of cairn"), "{refused}");
    assert!(fs::read(&backup).unwrap() == newer);

    for unusable in [&good[..good.len() / 2], b""] {
        fs::write(&backup, unusable).unwrap();
        run_backup().expect_success();
        cluster.run(&["master", "verify", text(&backup)]).expect_success();
    }
}
