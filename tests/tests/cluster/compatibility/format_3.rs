//! Goal: all samples in `formats/3` are fully readable, and their files keep their identity after the upgrade.

use std::fs::{self, File};
use std::io::Write;
use std::os::unix::fs::MetadataExt;
use std::process::Command;

use cairn_tests::private_network::in_private_network;
use cairn_tests::s3_client::{Condition, PayloadSigning, S3Client, S3Endpoint};
use cairn_tests::status::ListedKey;
use cairn_tests::{COMMAND_DEADLINE, ClusterOptions, DevCluster, Mount, fuse, wait};
use serde_json::Value;

use super::earlier_formats::{restore_masters, run, start_sample};
use crate::s3::extra_gateway::ExtraGateway;

const ALL_COLUMNS: &str = "11";
/// A file backup keeps neither inode numbers nor change times.
const FILE_BACKUP_COLUMNS: &str = "9";
const DIRECTORIES: [&str; 2] = ["-o", "directories"];
const OVERWRITTEN: &str = "tree/past/overwritten";

#[test]
fn stopped_cluster_is_readable() {
    with_sample("stopped", |cluster| check_cluster(cluster, "stopped"));
}

#[test]
fn killed_cluster_is_readable() {
    with_sample("killed", |cluster| check_cluster(cluster, "killed"));
}

#[test]
fn master_backup_verifies_and_restores() {
    with_sample("stopped", |cluster| {
        restore_masters(cluster, "formats/3/masters");
        assert_tree(&cluster.mount_with("restored", &DIRECTORIES), "masters", ALL_COLUMNS);
        assert_history(cluster);
        assert_quotas(cluster);
    });
}

#[test]
fn file_backup_verifies_and_restores() {
    as_root_with_mounts(|| {
        let cluster = DevCluster::start(ClusterOptions::one_master().nodes(7));
        let directory = cluster.scratch_dir("backup");
        run(Command::new("tar").args(["-xJf", "formats/3/files.tar.xz", "-C"]).arg(&directory));
        for action in ["verify", "restore"] {
            run(cluster.cairn(&["backup", action]).arg(&directory));
        }
        assert_tree(&cluster.mount_with("restored", &DIRECTORIES), "files", FILE_BACKUP_COLUMNS);
    });
}

/// The samples have fixed ports, and record what a mount shows to root.
fn as_root_with_mounts(test: impl FnOnce() + Send) {
    if fuse::is_usable() {
        in_private_network(test);
    }
}

fn with_sample(name: &str, test: impl FnOnce(&DevCluster) + Send) {
    as_root_with_mounts(|| test(&start_sample(&format!("formats/3/{name}"), ClusterOptions::default().devices(2))));
}

fn check_cluster(cluster: &DevCluster, name: &str) {
    for built in ["the file index is complete", "the totals and the indexes of segments are complete"] {
        wait::until_true(built, COMMAND_DEADLINE, || {
            cluster.master_names().iter().any(|master| cluster.log(master).contains(built))
        });
    }
    cluster.run(&["fsck"]).expect_success();
    // The sample is write-once.
    cluster.run(&["settings", "set", "--overwrite", "replace"]).expect_success();
    let mount = cluster.mount_with("present", &DIRECTORIES);
    assert_tree(&mount, name, ALL_COLUMNS);
    assert_history(cluster);
    assert_quotas(cluster);
    assert_objects(cluster);
    assert_commit_follows_old_file(cluster, &mount);
    run(&mut cluster.cairn(&["fsck", "--deep"]));
}

fn assert_tree(mount: &Mount, name: &str, columns: &str) {
    let mut python = Command::new("python3");
    python.args(["-X", "utf8", "formats/check_tree.py"]).arg(mount.path());
    run(python.args([&format!("formats/3/{name}.tree"), columns]));
}

fn assert_history(cluster: &DevCluster) {
    assert_tree(&cluster.mount_with("snapshot", &["-o", "directories", "--at", "first"]), "snapshot", ALL_COLUMNS);
    let versions = cluster.run(&["versions", OVERWRITTEN, "--json"]).expect_success().json_lines();
    // Only the killed cluster has the snapshot `late`.
    let versions = table(&versions, &["at", "size", "end", "ended_at", "snapshots"]).replace(r#","late""#, "");
    assert_eq!(versions, recorded("overwritten.versions"));

    let moment = recorded("moment");
    assert_eq!(cluster.run(&["cat", OVERWRITTEN, "--at", moment.trim()]).expect_success().stdout.len(), 40_000);
}

fn assert_quotas(cluster: &DevCluster) {
    let list: Value = cluster.run(&["quota", "list", "--json"]).expect_success().json();
    let fields = ["prefix", "limit_bytes", "limit_keys", "used_bytes", "used_keys"];
    assert_eq!(table(list["quotas"].as_array().unwrap(), &fields), recorded("quotas"));
}

/// Compares the headers of the objects, and completes the open upload.
fn assert_objects(cluster: &DevCluster) {
    let gateway = ExtraGateway::start(cluster, "gateway", "upload_expiry = '36500d'");
    let endpoint =
        S3Endpoint { address: gateway.address(), ..S3Endpoint::from_env_file(&cluster.dir().join("s3.env")) };
    let mut s3 = S3Client::new(endpoint, PayloadSigning::Unsigned);
    for line in recorded("objects.headers").lines() {
        let (object, header) = line.split_once(' ').unwrap();
        let (name, value) = header.split_once(": ").unwrap();
        assert_eq!(s3.header(&format!("bucket/{object}"), name).unwrap(), value, "{line}");
    }

    let (mut contents, mut etags, copy) = (Vec::new(), Vec::new(), cluster.scratch_dir("parts").join("part"));
    for part in cluster.run(&["ls", "--json", ".s3/parts/*"]).expect_success().json_lines::<ListedKey>() {
        let bytes = cluster.run(&["cat", &part.key]).expect_success().stdout;
        fs::write(&copy, &bytes).unwrap();
        etags.push(format!("\"{}\"", run(Command::new("md5sum").arg(&copy)).text().split(' ').next().unwrap()));
        contents.extend(bytes);
    }
    let uploads = s3.list_uploads("bucket").unwrap();
    assert_eq!((uploads.len(), etags.len()), (1, 2));
    s3.complete_upload(&uploads[0], &etags, Condition::Always).unwrap();
    assert!(cluster.run(&["cat", "bucket/open"]).expect_success().stdout == contents, "the upload has other contents");
    wait::until_true("the versions of the sample's parts are dropped", COMMAND_DEADLINE, || {
        cluster.run(&["ls", "--deleted", ".s3/*"]).stdout.is_empty()
    });
}

fn assert_commit_follows_old_file(cluster: &DevCluster, mount: &Mount) {
    let path = mount.path().join("tree/moved é/deep/er/leaf");
    let (mut contents, inode) = (fs::read(&path).unwrap(), path.metadata().unwrap().ino());
    let mut file = File::options().append(true).open(path).unwrap();
    file.write_all(b"appended").unwrap();
    cluster.run(&["mv", "-r", "tree/moved é/deep", "tree/elsewhere"]).expect_success();
    file.sync_all().unwrap();
    contents.extend(b"appended");
    assert!(cluster.run(&["cat", "tree/elsewhere/er/leaf"]).expect_success().stdout == contents, "the append is lost");
    let moved = mount.path().join("tree/elsewhere/er/leaf");
    assert_eq!(wait::until("the mount shows the new name", COMMAND_DEADLINE, || moved.metadata().ok()).ino(), inode);
}

fn recorded(name: &str) -> String {
    fs::read_to_string(format!("formats/3/{name}")).unwrap()
}

/// Formats the `fields` of each object as one line with a JSON array.
fn table(objects: &[Value], fields: &[&str]) -> String {
    let line = |object: &Value| fields.iter().map(|field| object[field].clone()).collect::<Value>().to_string() + "\n";
    objects.iter().map(line).collect()
}
