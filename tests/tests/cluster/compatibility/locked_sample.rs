//! The checks of the encrypted disks and their file backup in format 5 and later. `formats/5/README.md` describes them.

use std::fmt::Write;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use cairn_tests::binary::{cairn_binary, clusters_directory};
use cairn_tests::power_cut_disk::has_fscrypt;
use cairn_tests::private_network::in_private_network;
use cairn_tests::{ClusterOptions, CommandOutput, DevCluster, fuse};
use ring::digest::{SHA256, digest};
use serde_json::{Value, json};

use super::earlier_formats::run;
use super::samples::Samples;
use super::server_sample::{cairn, with_server};

const DISKS: [&str; 4] = ["disk1", "disk2", "disk3", "disk4"];
/// Exit code of a command that a version's lock refuses.
pub(super) const LOCKED: i32 = 5;
const YEAR_MS: u64 = 365 * 24 * 3_600_000;

impl Samples {
    /// Starts the sample `locked`, and checks its versions, locks and snapshots.
    pub(super) fn check_encrypted_disks(self) {
        if !has_fscrypt() {
            return;
        }
        in_private_network(|| {
            let host = tempfile::tempdir_in(clusters_directory()).unwrap();
            self.unpack("locked", host.path());
            let _disks = DISKS.map(|name| LoopMount::new(&host.path().join(name)));
            let arguments = [&["--encryption-key", "sample.key"], &DISKS[..]].concat();
            with_server(host.path(), &cairn_binary(), &arguments, || {
                let status: Value = cairn(&["status", "--json"]).expect_success().json();
                assert_eq!(status["encryption"]["required"], true, "{status}");
                assert_versions_and_locks(self, cairn);
                assert_snapshots(self);
            });
        });
    }

    /// Restores the sample `locked-files`, and checks its versions and locks.
    pub(super) fn check_locked_file_backup(self) {
        let cluster = DevCluster::start(ClusterOptions::one_master().nodes(4).layout("2+2"));
        let directory = cluster.scratch_dir("backup");
        self.unpack("locked-files", &directory);
        run(cluster.cairn(&["backup", "verify"]).arg(&directory));
        // Since format 7, the sample records `encryption = required`, which these disks cannot get.
        let mut restore = vec!["backup", "restore", directory.to_str().unwrap()];
        if self.0 >= 7 {
            let state = || ["ls", "settings"].map(|command| cluster.run(&[command]).expect_success().text());
            let (before, refused) = (state(), cluster.run(&restore).expect_code(1));
            assert!(refused.stderr.contains("cannot require encryption") && state() == before, "{refused}");
            restore.extend(
                refused.stderr.contains("add --allow-unencrypted-disks").then_some("--allow-unencrypted-disks"),
            );
        }
        cluster.run(&restore).expect_success();
        assert_versions_and_locks(self, |arguments| cluster.run(arguments));
    }
}

/// Compares the buckets with `locked.versions`, and tries to delete each locked version.
fn assert_versions_and_locks(samples: Samples, cairn: impl Fn(&[&str]) -> CommandOutput) {
    let mut found = String::new();
    for bucket in ["vault", "history", "paused"] {
        let mut settings: Value = cairn(&["versioning", bucket, "--json"]).expect_success().json();
        settings.sort_all_objects();
        writeln!(found, "{settings}").unwrap();
        let listing = cairn(&["versions", "-r", "--json", bucket]).expect_success();
        // The first line is the bucket's marker.
        for version in listing.json_lines::<Value>().into_iter().skip(1) {
            let [key, id] = ["key", "version_id"].map(|field| version[field].as_str().unwrap());
            if version["locked"] == true {
                let refused = cairn(&["rm", key, "--version-id", id, "--yes"]).expect_code(LOCKED);
                assert!(refused.stderr.contains("the version is locked"), "{refused}");
            }
            write!(found, "{} ", recorded_fields(&version)).unwrap();
            if version["delete_marker"] == false {
                found += &recorded_hash(&cairn(&["cat", key, "--version-id", id]).expect_success().stdout);
            }
            found.push('\n');
        }
    }
    assert_eq!(found, samples.recorded("locked.versions"));
}

/// Returns the first eight bytes of the SHA-256 of `contents`, in hexadecimal.
pub(super) fn recorded_hash(contents: &[u8]) -> String {
    format!("{:016x}", u64::from_be_bytes(*digest(&SHA256, contents).as_ref().first_chunk().unwrap()))
}

fn recorded_fields(version: &Value) -> Value {
    let fields = ["key", "version_id", "latest", "delete_marker", "size", "created_at"].map(|field| &version[field]);
    let lock = [&version["retention"]["mode"], &version["legal_hold"], &version["locked"]];
    fields.into_iter().chain(lock).cloned().collect()
}

fn assert_snapshots(samples: Samples) {
    let refused = cairn(&["snapshot", "delete", "sealed", "--yes"]).expect_code(1);
    assert!(refused.stderr.contains("the snapshot is locked"), "{refused}");
    let list: Value = cairn(&["snapshot", "list", "--json"]).expect_success().json();
    let snapshots = list["snapshots"].as_array().unwrap();
    for (name, prefix, is_locked) in [("part", "project/", false), ("sealed", "", true)] {
        let snapshot = snapshots.iter().find(|snapshot| snapshot["name"] == name).unwrap();
        assert!(snapshot["prefix"] == prefix && snapshot["locked_until"].is_string() == is_locked, "{snapshot}");
        let contents = cairn(&["cat", "project/file", "--at", name]).expect_success().text();
        assert!(contents == "kept\n".repeat(16_000), "the file in {name} has other contents");
    }
    // The schedule adds a snapshot if a run has become due since the sample was written.
    let first_run = match samples.0 {
        5 => "yearly-2027-01-03T14-47-25Z",
        6 => "yearly-2027-01-04T16-41-",
        _ => "yearly-2027-01-05T19-0",
    };
    assert!(snapshots.iter().any(|snapshot| snapshot["name"].as_str().unwrap().starts_with(first_run)), "{list}");
    let schedules: Value = cairn(&["snapshot", "schedules", "--json"]).expect_success().json();
    let schedule = &schedules["schedules"][0];
    assert_eq!(json!([schedule["name"], schedule["keep"], schedule["every_ms"]]), json!(["yearly", 100, YEAR_MS]));
}

/// The mount point of a disk image, which is unmounted on drop.
struct LoopMount(PathBuf);

impl LoopMount {
    /// Mounts the image `PATH.img` at `path`.
    fn new(path: &Path) -> Self {
        fs::create_dir(path).unwrap();
        run(Command::new("mount").args(["-o", "loop"]).arg(path.with_extension("img")).arg(path));
        Self(path.to_owned())
    }
}

impl Drop for LoopMount {
    fn drop(&mut self) {
        fuse::detach(&self.0);
    }
}
