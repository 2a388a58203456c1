//! The checks that the samples of format 3 and later share. `formats/3/README.md` describes their files.

use std::fs::{self, File};
use std::io::Write;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::Command;

use cairn_tests::private_network::in_private_network;
use cairn_tests::s3_client::{Condition, PayloadSigning, S3Client, S3Endpoint};
use cairn_tests::status::ListedKey;
use cairn_tests::{COMMAND_DEADLINE, ClusterOptions, DevCluster, Mount, fuse, wait};
use serde_json::Value;

use super::earlier_formats::{restore_masters, run, start_sample, unpack};
use crate::s3::extra_gateway::ExtraGateway;

pub(super) const ALL_COLUMNS: &str = "11";
/// A file backup keeps neither inode numbers nor change times.
const FILE_BACKUP_COLUMNS: &str = "9";
const DIRECTORIES: [&str; 2] = ["-o", "directories"];
const OVERWRITTEN: &str = "tree/past/overwritten";

/// The samples in one numbered directory of `formats`.
#[derive(Clone, Copy)]
pub(super) struct Samples(pub(super) u32);

impl Samples {
    pub(super) fn with_cluster(self, name: &str, test: impl FnOnce(&DevCluster) + Send) {
        as_root_with_mounts(|| test(&start_sample(&self.path(name), ClusterOptions::default().nodes(7).devices(2))));
    }

    /// Compares the cluster with the sample `name`, and then changes it.
    pub(super) fn check_cluster(self, cluster: &DevCluster, gateway: &ExtraGateway, name: &str) {
        cluster.run(&["fsck"]).expect_success();
        // The sample is write-once.
        cluster.run(&["settings", "set", "--overwrite", "replace"]).expect_success();
        let mount = cluster.mount_with("present", &DIRECTORIES);
        self.assert_tree(&mount, name, ALL_COLUMNS);
        self.assert_history(cluster);
        self.assert_quotas(cluster);
        let mut s3 = s3_client(cluster, gateway);
        self.assert_headers(&mut s3);
        assert_open_upload_completes(cluster, &mut s3);
        assert_commit_follows_old_file(cluster, &mount);
        run(&mut cluster.cairn(&["fsck", "--deep"]));
    }

    /// Restores the masters of the cluster `stopped` from their backup, and checks the result.
    pub(super) fn check_master_backup(self, cluster: &DevCluster) {
        restore_masters(cluster, &self.path("masters"));
        self.assert_tree(&cluster.mount_with("restored", &DIRECTORIES), "masters", ALL_COLUMNS);
        self.assert_history(cluster);
        self.assert_quotas(cluster);
    }

    /// Restores the file backup to a new cluster, and checks the result.
    pub(super) fn check_file_backup(self, options: ClusterOptions) -> DevCluster {
        let cluster = DevCluster::start(options.nodes(7));
        let directory = cluster.scratch_dir("backup");
        self.unpack("files", &directory);
        run(cluster.cairn(&["backup", "verify"]).arg(&directory));
        run(cluster.cairn(&["backup", "restore", "--settings"]).arg(&directory));
        self.assert_tree(&cluster.mount_with("restored", &DIRECTORIES), "files", FILE_BACKUP_COLUMNS);
        cluster
    }

    pub(super) fn assert_tree(self, mount: &Mount, name: &str, columns: &str) {
        let mut python = Command::new("python3");
        python.args(["-X", "utf8", "formats/check_tree.py"]).arg(mount.path());
        run(python.args([&format!("formats/{}/{name}.tree", self.0), columns]));
    }

    fn assert_history(self, cluster: &DevCluster) {
        self.assert_tree(
            &cluster.mount_with("snapshot", &["-o", "directories", "--at", "first"]),
            "snapshot",
            ALL_COLUMNS,
        );
        let versions = cluster.run(&["versions", OVERWRITTEN, "--json"]).expect_success().json_lines();
        // Only the killed cluster has the snapshot `late`.
        let versions = table(&versions, &["at", "size", "end", "ended_at", "snapshots"]).replace(r#","late""#, "");
        assert_eq!(versions, self.recorded("overwritten.versions"));

        let moment = self.recorded("moment");
        assert_eq!(cluster.run(&["cat", OVERWRITTEN, "--at", moment.trim()]).expect_success().stdout.len(), 40_000);
    }

    fn assert_quotas(self, cluster: &DevCluster) {
        let list: Value = cluster.run(&["quota", "list", "--json"]).expect_success().json();
        let fields = ["prefix", "limit_bytes", "limit_keys", "used_bytes", "used_keys"];
        assert_eq!(table(list["quotas"].as_array().unwrap(), &fields), self.recorded("quotas"));
    }

    fn assert_headers(self, s3: &mut S3Client) {
        for line in self.recorded("objects.headers").lines() {
            let (object, header) = line.split_once(' ').unwrap();
            let (name, value) = header.split_once(": ").unwrap();
            assert_eq!(s3.header(&format!("bucket/{object}"), name).unwrap(), value, "{line}");
        }
    }

    pub(super) fn unpack(self, name: &str, directory: &Path) {
        unpack(&self.path(name), directory);
    }

    pub(super) fn recorded(self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap()
    }

    pub(super) fn path(self, name: &str) -> String {
        format!("formats/{}/{name}", self.0)
    }
}

/// The samples have fixed ports, and record what a mount shows to root.
pub(crate) fn as_root_with_mounts(test: impl FnOnce() + Send) {
    if fuse::is_usable() {
        in_private_network(test);
    }
}

/// Starts a gateway that keeps the sample's open upload.
pub(super) fn start_gateway(cluster: &DevCluster) -> ExtraGateway {
    ExtraGateway::start(cluster, "gateway", "upload_expiry = '36500d'")
}

pub(super) fn s3_client(cluster: &DevCluster, gateway: &ExtraGateway) -> S3Client {
    let endpoint = S3Endpoint::from_env_file(&cluster.dir().join("s3.env"));
    S3Client::new(S3Endpoint { address: gateway.address(), ..endpoint }, PayloadSigning::Unsigned)
}

fn assert_open_upload_completes(cluster: &DevCluster, s3: &mut S3Client) {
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

/// Formats the `fields` of each object as one line with a JSON array.
pub(super) fn table(objects: &[Value], fields: &[&str]) -> String {
    let line = |object: &Value| fields.iter().map(|field| object[field].clone()).collect::<Value>().to_string() + "\n";
    objects.iter().map(line).collect()
}

/// Returns the first `bytes` of the repeated line `text`.
pub(super) fn lines(text: &str, bytes: usize) -> String {
    text.chars().chain(['\n']).cycle().take(bytes).collect()
}
