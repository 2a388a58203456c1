//! The cluster under test with its mount and gateways, and the values that they assigned during a run.

use std::collections::BTreeMap;
use std::error::Error;
use std::fs::{self, File, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, SystemTime};

use cairn_master::clock::{SystemClock, WallClock};
use cairn_tests::host_readings::HostReadings;
use cairn_tests::s3_client::{PayloadSigning, S3Client, S3Endpoint, Upload};
use cairn_tests::{ClusterOptions, CommandOutput, DevCluster, fuse, wait};
use nix::unistd::{getegid, geteuid};
use serde_json::Value;

use super::state::SENTINEL;
use super::step::{MASTERS, POOL_NODES, Point};
use crate::s3::extra_gateway::ExtraGateway;

/// Timeout for background work.
pub(super) const DEADLINE: Duration = Duration::from_mins(2);
/// The header that carries the id of an S3 write.
pub(super) const METADATA: &str = "x-amz-meta-write";
/// The key of the entry in the key-value store.
pub(super) const VALUE_KEY: &str = "value";
/// The paths of the backups, relative to the directory in which commands run.
pub(super) const FILE_BACKUP: &str = "file-backup";
pub(super) const MASTER_BACKUP: &str = "master-backup";
const DEFAULT_NODES: usize = 3;
const OTHER_OWNER: (u32, u32) = (4242, 4343);

pub(super) type Outcome = Result<(), Box<dyn Error>>;

pub(super) struct Subject {
    _other_gateway: ExtraGateway,
    pub(super) cluster: DevCluster,
    pub(super) readings: HostReadings,
    pub(super) s3: S3Client,
    /// The client of the second gateway.
    pub(super) other_s3: S3Client,
    pub(super) started: SystemTime,
    /// The id of each version, by its serial in the model.
    pub(super) version_ids: BTreeMap<u64, String>,
    /// Each upload with the `ETag`s of its parts, by its id in the model.
    pub(super) uploads: BTreeMap<u64, (Upload, BTreeMap<usize, String>)>,
    /// The `ETag` of each S3 write.
    pub(super) etags: BTreeMap<u64, String>,
    /// The argument of `--at` for each point.
    pub(super) points: BTreeMap<Point, String>,
    /// The earliest end of each snapshot's lock.
    pub(super) locks: BTreeMap<Point, Instant>,
    /// The first violation of each rule, for rules after whose violation the run can continue.
    pub(super) findings: Vec<(&'static str, String)>,
}

impl Subject {
    pub(super) fn start(has_pools: bool) -> Self {
        let started = SystemTime::UNIX_EPOCH + Duration::from_millis(SystemClock.unix_ms());
        let readings = HostReadings::compile();
        let options = ClusterOptions::small().masters(MASTERS.len()).preloading(readings.library());
        let options = if has_pools { options.nodes(DEFAULT_NODES + POOL_NODES.len()) } else { options };
        let cluster = DevCluster::start(options.s3().mounted_with_directories());
        cluster.run(&["settings", "set", "--cell-size", "16KiB", "--collection-grace", "1s"]).expect_success();
        let sentinel = File::create(cluster.mount_path().join(SENTINEL)).unwrap();
        sentinel.set_permissions(Permissions::from_mode(0o600)).unwrap();
        sentinel.sync_all().unwrap();
        let endpoint = S3Endpoint::from_env_file(&cluster.dir().join("s3.env"));
        let other = ExtraGateway::start(&cluster, "other-gateway", "write_path = 'relay'");
        Self {
            s3: S3Client::new(endpoint.clone(), PayloadSigning::Unsigned),
            other_s3: S3Client::new(S3Endpoint { address: other.address(), ..endpoint }, PayloadSigning::Unsigned),
            _other_gateway: other,
            started,
            version_ids: BTreeMap::new(),
            cluster,
            readings,
            locks: BTreeMap::new(),
            uploads: BTreeMap::new(),
            etags: BTreeMap::new(),
            points: BTreeMap::new(),
            findings: Vec::new(),
        }
    }

    pub(super) fn report(&mut self, rule: &'static str, detail: String) {
        if self.findings.iter().all(|(known, _)| *known != rule) {
            self.findings.push((rule, detail));
        }
    }

    /// Runs a command that must succeed.
    #[track_caller]
    pub(super) fn run(&self, arguments: &[&str]) -> CommandOutput {
        self.cluster.run(arguments).expect_success()
    }

    /// Runs a command, and fails unless it exits with one of `codes`.
    pub(super) fn run_with_codes(&self, arguments: &[&str], codes: &[i32]) -> Outcome {
        let output = self.cluster.run(arguments);
        if output.code().is_some_and(|code| codes.contains(&code)) { Ok(()) } else { Err(output.to_string().into()) }
    }

    /// Returns the contents of `key`, whose digest `cairn get` verifies.
    #[track_caller]
    pub(super) fn get(&self, key: &str) -> Vec<u8> {
        let output = self.cluster.run(&["get", key, "-"]);
        assert!(output.succeeded(), "{}", output.stderr);
        output.stdout
    }

    /// Returns the JSON lines of a command, which may also find nothing.
    #[track_caller]
    pub(super) fn lines(&self, arguments: &[&str]) -> Vec<Value> {
        let output = self.cluster.run(&[arguments, &["--json"]].concat());
        if output.code() == Some(3) { Vec::new() } else { output.expect_success().json_lines() }
    }

    /// Returns the keys that `cairn ls` lists with `options`.
    #[track_caller]
    pub(super) fn keys(&self, options: &[&str]) -> Vec<String> {
        self.lines(&[&["ls"], options].concat()).iter().map(|line| line["key"].as_str().unwrap().to_owned()).collect()
    }

    /// Returns the path of `key` in the mount.
    pub(super) fn path(&self, key: &str) -> PathBuf {
        self.cluster.mount_path().join(key)
    }

    /// Returns an empty local directory, which is valid until the next call.
    pub(super) fn local_directory(&self) -> PathBuf {
        fs::remove_dir_all(self.cluster.scratch_dir("local")).unwrap();
        self.cluster.scratch_dir("local")
    }

    pub(super) fn synchronize_mount(&self) {
        synchronize(&self.cluster.mount_path());
    }
}

/// Waits until the mount at `root` has sent its own changes (S20, S65).
pub(super) fn flush(root: &Path) {
    wait::until_true("the mount has released its files", DEADLINE, || fuse::waiting_requests(root) == 0);
    File::open(root).unwrap().sync_all().unwrap();
}

/// Waits until the mount at `root` has sent its own changes, and shows those of other clients (S78).
pub(super) fn synchronize(root: &Path) {
    flush(root);
    File::open(root.join(SENTINEL)).unwrap().lock_shared().unwrap();
}

pub(super) fn tagging(tag: u64) -> String {
    format!("<Tagging><TagSet><Tag><Key>id</Key><Value>{tag}</Value></Tag></TagSet></Tagging>")
}

/// Returns the user and group of a file. Only root can give a file to another owner.
pub(super) fn owner(is_other: bool) -> (u32, u32) {
    if is_other && geteuid().is_root() { OTHER_OWNER } else { (geteuid().as_raw(), getegid().as_raw()) }
}
