//! Goal: the space of deleted data comes back, writers wait for it, and the status shows its use and failing jobs.

use std::fs::{self, File};
use std::io::{ErrorKind, Write};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::Duration;

use cairn_tests::s3_client::{Condition, PayloadSigning, S3Client, S3Endpoint};
use cairn_tests::small_disk::SmallDisk;
use cairn_tests::{ClusterOptions, DevCluster, ForegroundDaemon, fuse, http, wait, workload};
use serde_json::{Value, json};

const DEADLINE: Duration = Duration::from_mins(3);
const MIB: usize = 1 << 20;

fn status(cluster: &DevCluster, what: &str, holds: impl Fn(&Value) -> bool) -> Value {
    wait::until(what, DEADLINE, || {
        let output = cluster.run(&["status", "--json"]);
        output.succeeded().then(|| output.json()).filter(&holds)
    })
}

fn s3_with_bucket(cluster: &DevCluster) -> S3Client {
    let mut s3 = S3Client::new(S3Endpoint::from_env_file(&cluster.dir().join("s3.env")), PayloadSigning::Unsigned);
    s3.create_bucket("bucket").unwrap();
    s3
}

#[test]
#[ignore = "extends deleting_small_files_frees_a_full_disk"]
fn deletion_whose_records_exceed_one_command_is_collected() {
    if !fuse::is_usable() {
        return;
    }
    let cluster = DevCluster::start(ClusterOptions::small().nodes(2).layout("1+1")).without_history();
    cluster.run(&["settings", "set", "--cell-size", "4KiB", "--collection-grace", "1s"]).expect_success();
    let mount = cluster.mount("mount");
    let names: Vec<String> = (0..34).map(|number| format!("log{number}")).collect();
    // Each sync makes a segment with inline data. A copy keeps it in use, so the collection rewrites its record.
    std::thread::scope(|scope| {
        for path in names.iter().map(|name| mount.path().join(name)) {
            scope.spawn(move || {
                let mut file = File::create(&path).unwrap();
                for _ in 0..64 {
                    file.write_all(&[1; 4096]).unwrap();
                    file.sync_all().unwrap();
                }
                drop(file);
                fs::copy(&path, path.with_extension("copy")).unwrap();
            });
        }
    });
    fs::write(mount.path().join("large"), vec![1; MIB]).unwrap();
    drop(mount);
    wait::until_true("the chunks are reported", DEADLINE, || cluster.stored_chunks() > 0);
    let arguments: Vec<&str> = ["rm", "large"].into_iter().chain(names.iter().map(String::as_str)).collect();
    cluster.run(&arguments).expect_success();
    wait::until_true("the chunks are deleted", DEADLINE, || cluster.stored_chunks() == 0);
}

fn restart_master_with_backups(cluster: &DevCluster, dir: &Path) -> ForegroundDaemon {
    cluster.kill("master-1");
    let config = cluster.dir().join("config/master-1.toml");
    let setting = format!("[backup]\ndir = '{}'\nevery = '1s'\n", dir.display());
    fs::write(&config, fs::read_to_string(&config).unwrap() + &setting).unwrap();
    let log = cluster.scratch_dir("master").join("log");
    ForegroundDaemon::start(&["master", "--config", config.to_str().unwrap()], &log)
}

fn is_failing(status: &Value) -> bool {
    status["health"].to_string().contains("job_failing")
}

#[test]
#[ignore = "extends failing_backups_degrade_the_health_until_one_succeeds"]
fn backups_are_not_healthy_while_their_share_is_unmounted() {
    if !SmallDisk::is_usable() {
        return;
    }
    let cluster = DevCluster::start(ClusterOptions::small());
    let point = cluster.scratch_dir("share");
    let dir = point.join("rotating");
    // The directory also exists beneath the mount point, so writing there would succeed.
    fs::create_dir(&dir).unwrap();
    let disk = SmallDisk::new(&point, 1 << 30);
    let _master = restart_master_with_backups(&cluster, &dir);
    let has_files = || fs::read_dir(&dir).is_ok_and(|mut files| files.next().is_some());
    wait::until_true("a backup is started", DEADLINE, has_files);
    fs::rename(&dir, point.join("archived")).unwrap();
    wait::until_true("the directory is created again on its disk", DEADLINE, has_files);

    drop(disk);
    status(&cluster, "the health names the cause", |status| {
        is_failing(status) && status["failing_jobs"].to_string().contains("no longer mounted")
    });
    let _disk = SmallDisk::new(&point, 1 << 30);
    status(&cluster, "the problem ends", |status| !is_failing(status));
}

/// The default grace period is longer than every timeout of a write, so the test needs its full length.
fn writers_wait_for_deleted_data(history: &str) {
    let cluster = DevCluster::start(ClusterOptions::small().mounted().s3());
    let _nodes = cluster.restart_nodes_with_limit("48MiB");
    cluster.run(&["settings", "set", "--history", history, "--collection-grace", "30s"]).expect_success();
    let (mut s3, mount) = (s3_with_bucket(&cluster), cluster.mount_path());
    let source = workload::random_file(&cluster.scratch_dir("source"), "source", 8 << 20, 1).path;
    let data = fs::read(&source).unwrap();
    let write = |mut file: File| file.write_all(&data).and_then(|()| file.sync_all());
    let opened_before = File::create(mount.join("open")).unwrap();
    let full = (0..100).find_map(|number| File::create(mount.join(format!("old{number}"))).and_then(write).err());
    assert_eq!(full.unwrap().kind(), ErrorKind::StorageFull);
    for file in fs::read_dir(&mount).unwrap().map(Result::unwrap) {
        if file.file_name().to_string_lossy().starts_with("old") {
            fs::remove_file(file.path()).unwrap();
        }
    }
    std::thread::scope(|scope| {
        scope.spawn(|| write(opened_before).unwrap());
        scope.spawn(|| File::create(mount.join("new")).and_then(write).unwrap());
        scope.spawn(|| s3.put("bucket/object", &data, Condition::Always).unwrap());
        assert!(cluster.cairn(&["put", source.to_str().unwrap(), "put"]).status().unwrap().success());
    });
    for name in ["open", "new", "put"] {
        assert!(wait::until("the file is visible", DEADLINE, || fs::read(mount.join(name)).ok()) == data, "{name}");
    }
}

#[test]
fn writers_on_a_full_cluster_wait_for_deleted_data() {
    if !fuse::is_usable() {
        return;
    }
    std::thread::scope(|scope| {
        scope.spawn(|| writers_wait_for_deleted_data("off"));
        writers_wait_for_deleted_data("1h");
    });
}

#[test]
fn status_accounts_for_each_byte_once() {
    if !fuse::is_usable() {
        return;
    }
    let cluster = DevCluster::start(ClusterOptions::small().s3());
    cluster.run(&["settings", "set", "--cell-size", "64KiB", "--collection-grace", "1h"]).expect_success();
    let mount = cluster.mount("mount");
    let path = |name: &str| mount.path().join(name);
    fs::write(path("held"), vec![1; 2 * MIB]).unwrap();
    cluster.run(&["snapshot", "create", "one"]).expect_success();
    fs::remove_file(path("held")).unwrap();
    fs::write(path("file"), vec![2; 4 * MIB]).unwrap();
    File::options().write(true).open(path("file")).unwrap().write_all_at(&vec![3; MIB], 0).unwrap();
    fs::copy(path("file"), path("copy")).unwrap();
    fs::write(path("purged"), vec![4; 3 * MIB]).unwrap();
    cluster.run(&["rm", "--purge", "--yes", "purged"]).expect_success();
    let mut s3 = s3_with_bucket(&cluster);
    let upload = s3.create_upload("bucket/object").unwrap();
    s3.upload_part(&upload, 1, &vec![5; 5 * MIB]).unwrap();

    let counted =
        status(&cluster, "the part is counted", |status| status["space"]["uploads_bytes"].as_u64() >= Some(5 << 20));
    let accounts = ["files", "history", "snapshots", "uploads", "reclaimable", "used"];
    let mebibytes = accounts.map(|name| counted["space"][format!("{name}_bytes")].as_u64().unwrap() >> 20);
    assert_eq!((mebibytes, &counted["failing_jobs"]), ([4, 1, 2, 5, 3, 15], &json!([])));
    let address = cluster.daemons().into_iter().find(|daemon| daemon.name == "master-1").unwrap().http;
    wait::until_true("the accounts are exported", DEADLINE, || {
        http::get(&address, "/metrics")
            .is_some_and(|page| page.body.contains("used_bytes{account=\"history\"} 1048576"))
    });
}
