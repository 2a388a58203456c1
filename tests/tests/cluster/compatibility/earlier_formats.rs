//! Goal: data stored by earlier releases is fully readable. `tests/formats/N` holds clusters written in format N.

use std::collections::BTreeSet;
use std::fs;
use std::io::ErrorKind;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;

use cairn_fs::client::{Client, ClientOptions};
use cairn_tests::binary::clusters_directory;
use cairn_tests::private_network::in_private_network;
use cairn_tests::status::ListedKey;
use cairn_tests::tools::BULK_DEADLINE;
use cairn_tests::{COMMAND_DEADLINE, ClusterOptions, CommandOutput, DevCluster, fuse, wait};
use serde_json::Value;

#[test]
fn stopped_format_1_cluster_is_readable() {
    check_sample(1, "stopped");
}

#[test]
fn killed_format_1_cluster_is_readable() {
    check_sample(1, "killed");
}

#[test]
fn stopped_format_2_cluster_is_readable() {
    check_sample(2, "stopped");
}

#[test]
fn killed_format_2_cluster_is_readable() {
    check_sample(2, "killed");
}

/// The backup predates the sample cluster `stopped`, whose nodes this test uses.
#[test]
fn format_2_master_backup_verifies_and_restores() {
    if !fuse::is_usable() {
        return;
    }
    in_private_network(|| {
        let cluster = start_sample("formats/2/stopped", ClusterOptions::default().nodes(7).devices(2));
        let sums = file("formats/2/masters", "sha256");
        let files = fs::read_to_string(&sums).unwrap().lines().count();
        assert_eq!(restore_masters(&cluster, "formats/2/masters")["files"], files);
        let mount = cluster.mount("restored");
        run(Command::new("sha256sum").args(["--check", "--quiet", "--strict"]).arg(sums).current_dir(mount.path()));
        assert_eq!(fs::read_dir(mount.path()).unwrap().count(), files);
    });
}

/// Replaces the masters by one that is restored from a sample backup. Returns the output of `cairn master verify`.
pub(super) fn restore_masters(cluster: &DevCluster, sample: &str) -> Value {
    let backup = cluster.scratch_dir("backup").join("masters");
    let (compressor, compressed) = compressed_file(sample, "backup");
    fs::write(&backup, run(Command::new(compressor).arg("-dc").arg(compressed)).stdout).unwrap();
    let backup = backup.to_str().unwrap();
    let verified: Value = cluster.run(&["master", "verify", backup, "--json"]).expect_success().json();

    for name in cluster.master_names() {
        cluster.kill(&name);
        fs::remove_dir_all(cluster.data(&name)).unwrap();
    }
    let config = cluster.dir().join("config/master-1.toml");
    cluster.run(&["master", "restore", "--config", config.to_str().unwrap(), backup]).expect_success();
    cluster.dev_start("master-1").expect_success();
    verified
}

/// Starts an archived cluster. Its masters have fixed ports, so the caller must be in a private network.
pub(super) fn start_sample(sample: &str, options: ClusterOptions) -> DevCluster {
    let dir = tempfile::tempdir_in(clusters_directory()).unwrap().keep();
    unpack(sample, &dir);
    // A gateway with the default expiry would delete the sample's open upload.
    let config = dir.join("cairn.toml");
    fs::write(&config, fs::read_to_string(&config).unwrap().replace("s3 = true", "s3 = false")).unwrap();
    let cluster = DevCluster::start(options.existing(dir));
    for master in cluster.master_names() {
        cluster.process(&master).prioritize();
    }
    cluster
}

/// Starts a sample cluster, checks its files, and checks that it accepts changes. Each sample is an archived dev
/// cluster with the checksums and attributes of its files and, since 7cf1506, their inode numbers.
fn check_sample(format: u32, name: &str) {
    let sample = &format!("formats/{format}/{name}");
    let devices = if format >= 2 { 2 } else { 1 };
    if !fuse::is_usable() {
        return;
    }
    in_private_network(|| {
        let cluster = start_sample(sample, ClusterOptions::default().nodes(7).devices(devices).mounted());
        let mount = cluster.mount_path();
        assert_matches_sample(&mount, sample, format);
        assert_history_is_off(&cluster);
        assert_state_is_raised(&cluster);

        if format >= 2 {
            // The samples were made write-once with a command, which overrides their configuration.
            assert_eq!(fs::write(mount.join("tiny.txt"), "another").unwrap_err().kind(), ErrorKind::AlreadyExists);
            cluster.run(&["settings", "set", "--overwrite", "replace"]).expect_success();
            wait::until_true("the mount can overwrite a file", COMMAND_DEADLINE, || {
                fs::write(mount.join("tiny.txt"), "").is_ok()
            });
        }

        // Existing files can be replaced and removed, and new files can be added.
        fs::write(mount.join("tiny.txt"), "another").unwrap();
        fs::copy(mount.join("rows-9m"), mount.join("new")).unwrap();
        fs::remove_file(mount.join("rows-9m")).unwrap();
        assert_eq!(fs::read(mount.join("tiny.txt")).unwrap(), b"another");
        assert_eq!(fs::read(mount.join("new")).unwrap().len(), 9_000_001);
        cluster.run(&["fsck"]).expect_success();

        let backup = cluster.scratch_dir("backup").join("files");
        cluster.run(&["backup", "create", backup.to_str().unwrap()]).expect_success();
        assert_eq!(history_status(&cluster)["period_ms"], 0, "the backup has started the history");
        assert_old_file_can_be_undeleted(&cluster);
    });
}

fn assert_history_is_off(cluster: &DevCluster) {
    let history = history_status(cluster);
    assert!(history["period_ms"] == 0 && history["versions"] == 0 && history["oldest"].is_null(), "{history}");
}

/// Checks that features of later state formats work at the first attempt.
fn assert_state_is_raised(cluster: &DevCluster) {
    assert!(grants_temporary_snapshot(cluster), "the state still has its old format");
    symlink("tiny.txt", cluster.mount_path().join("link")).unwrap();
    cluster.run(&["queue", "create", "later", "new*"]).expect_success();
}

fn assert_old_file_can_be_undeleted(cluster: &DevCluster) {
    cluster.run(&["settings", "set", "--history", "1h"]).expect_success();
    wait::until_true("the history starts", COMMAND_DEADLINE, || history_status(cluster)["oldest"].is_string());

    let listed = cluster.run(&["ls", "--json"]).expect_success().json_lines::<ListedKey>();
    let key = listed.into_iter().filter(|file| file.key != "new").max_by_key(|file| file.size).unwrap().key;
    let listing = || cluster.run(&["ls", "-l"]).expect_success().text();
    let contents = || cluster.run(&["cat", &key]).expect_success().stdout;
    let (old_listing, old_contents) = (listing(), contents());
    cluster.run(&["rm", &key]).expect_success();
    assert_ne!(listing(), old_listing);
    cluster.run(&["undelete", "*"]).expect_success();
    assert_eq!(listing(), old_listing);
    assert!(contents() == old_contents, "{key} has the wrong contents");
    cluster.run(&["fsck", "--deep"]).expect_success();
}

fn history_status(cluster: &DevCluster) -> Value {
    cluster.run(&["status", "--json"]).expect_success().json::<Value>()["history"].take()
}

/// Requests a temporary snapshot and releases it. Unlike other features, such a snapshot never raises the format.
fn grants_temporary_snapshot(cluster: &DevCluster) -> bool {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async {
        let client = Client::connect(ClientOptions::new(cluster.addresses(), "test")).await.unwrap();
        let Some(snapshot) = client.view().hold("").await.unwrap() else { return false };
        assert!(snapshot.release().await.unwrap());
        client.close().await;
        true
    })
}

fn assert_matches_sample(mount: &Path, sample: &str, format: u32) {
    run(Command::new("sha256sum")
        .args(["--check", "--quiet", "--strict"])
        .arg(file(sample, "sha256"))
        .current_dir(mount));
    let recorded = fs::read_to_string(file(sample, "attributes")).unwrap();
    let names: Vec<&str> = recorded.lines().map(|line| line.split('|').next().unwrap()).collect();
    let found = run(Command::new("stat").args(["--format=%n|%s|%a|%u|%g|%Y", "--"]).args(&names).current_dir(mount));
    assert_eq!(found.text(), recorded);
    if format >= 2 {
        let found = run(Command::new("stat").args(["--format=%n|%i", "--"]).args(&names).current_dir(mount));
        assert_eq!(found.text(), fs::read_to_string(file(sample, "inodes")).unwrap());
    }
    let listed = fs::read_dir(mount).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap());
    assert_eq!(listed.collect::<BTreeSet<_>>(), names.into_iter().map(str::to_owned).collect());
}

pub(super) fn run(command: &mut Command) -> CommandOutput {
    CommandOutput::run(command, BULK_DEADLINE).expect_success()
}

pub(super) fn unpack(sample: &str, directory: &Path) {
    run(Command::new("tar").arg("-xf").arg(compressed_file(sample, "tar").1).arg("-C").arg(directory));
}

/// Returns the program that has compressed a file of `sample`, and the file's path.
fn compressed_file(sample: &str, extension: &str) -> (&'static str, PathBuf) {
    let newer = file(sample, &format!("{extension}.zst"));
    if newer.exists() { ("zstd", newer) } else { ("xz", file(sample, &format!("{extension}.xz"))) }
}

fn file(sample: &str, extension: &str) -> PathBuf {
    std::path::absolute(sample).unwrap().with_extension(extension)
}
