//! A secured cluster with four versions under compliance retention.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::time::{Duration, SystemTime};

use cairn_master::clock::{SystemClock, WallClock};
use cairn_proto::wire;
use cairn_tests::host_readings::HostReadings;
use cairn_tests::s3_client::{Reply, S3Client};
use cairn_tests::workload::random_bytes;
use cairn_tests::{COMMAND_DEADLINE, ClusterOptions, DevCluster, fuse, wait};
use serde_json::Value;

use super::connection::Connection;
use crate::versioning::fixture::{BUCKET, Fixture};

pub(super) const MASTER: &str = "master-1";
/// A command writes this key, so that it has no stored `ETag`, which would protect it from appends.
const ON_NODES: &str = "vault/dir/on-nodes";
const INLINE: &str = "vault/dir/inline";
const DAY_MS: u64 = 86_400_000;
/// The headers that no request may change.
const FIXED_HEADERS: [&str; 4] = ["etag", "content-type", "x-amz-meta-kept", "x-amz-object-lock-mode"];

/// A locked version.
#[derive(Clone)]
pub(super) struct Target {
    pub(super) key: &'static str,
    pub(super) id: String,
    pub(super) is_current: bool,
    bytes: Vec<u8>,
    headers: [Option<String>; 4],
}

pub(super) struct Vault {
    pub(super) cluster: DevCluster,
    pub(super) s3: S3Client,
    pub(super) readings: HostReadings,
    pub(super) connection: Connection,
    pub(super) targets: Vec<Target>,
    /// The end of the retention.
    pub(super) until_ms: u64,
    /// The values from earlier S3 responses, by key and variable.
    pub(super) variables: BTreeMap<(&'static str, &'static str), String>,
    /// The number of chunks of the targets.
    chunks: u64,
}

impl Vault {
    pub(super) fn start() -> Self {
        let readings = HostReadings::compile();
        let options = ClusterOptions::small().secure().preloading(readings.library()).mounted_with_directories();
        let mut fixture = Fixture::versioned(options);
        fixture.cluster.run(&["settings", "set", "--cell-size", "4KiB", "--collection-grace", "1s"]).expect_success();
        fixture.cluster.run(&["snapshot", "create", "empty"]).expect_success();
        fixture.s3.set_versioning(BUCKET, false).unwrap();
        let null = write(&mut fixture, ON_NODES, false);
        fixture.s3.set_versioning(BUCKET, true).unwrap();
        fixture.s3.set_object_lock(BUCKET, None).unwrap();
        let mut targets = vec![null];
        for (key, is_current) in [(ON_NODES, true), (INLINE, false), (INLINE, true)] {
            targets.push(write(&mut fixture, key, is_current));
        }
        let Fixture { cluster, mut s3 } = fixture;
        let until_ms = SystemClock.unix_ms() / 1000 * 1000 + 30 * DAY_MS;
        for target in &mut targets {
            s3.set_retention(target.key, &target.id, Some(("COMPLIANCE", time(until_ms))), false).unwrap();
            target.headers = fixed_headers(&s3.get_version(target.key, &target.id).unwrap());
        }
        fs::write(cluster.scratch_dir("local").join("file"), random_bytes(2, 9000)).unwrap();
        File::create(cluster.mount_path().join("sentinel")).unwrap().sync_all().unwrap();
        let (connection, chunks) = (Connection::open(&cluster), cluster.fsck(&[]).chunks);
        Self { cluster, s3, readings, connection, targets, until_ms, variables: BTreeMap::new(), chunks }
    }

    /// Returns the cluster's date, or 0 while the master does not respond.
    pub(super) fn date_ms(&self) -> u64 {
        let listed: Result<wire::ListObjectVersionsResponse, String> =
            self.connection.call("ObjectVersions/ListObjectVersions", &());
        listed.map_or(0, |listed| listed.now_ms)
    }

    /// Returns a date that is a day before the end of the retention.
    pub(super) fn earlier_date(&self) -> String {
        humantime::format_rfc3339_seconds(time(self.until_ms - DAY_MS)).to_string()
    }

    /// Waits until the mount has sent its changes, and shows those of others. A full cluster may refuse either.
    pub(super) fn synchronize_mount(&self) -> std::io::Result<()> {
        let root = self.cluster.mount_path();
        wait::until_true("the mount has released its files", COMMAND_DEADLINE, || fuse::waiting_requests(&root) == 0);
        File::open(&root)?.sync_all()?;
        File::open(root.join("sentinel"))?.lock_shared()
    }

    /// Destroys the versions and markers that a request has added, so that the next one meets the same state.
    pub(super) fn destroy_other_versions(&mut self) {
        let mut others = self.s3.list_versions(BUCKET, 1000).unwrap();
        others.retain(|other| !self.targets.iter().any(|target| target.key == other.path && target.id == other.id));
        others.sort_by_key(|other| other.is_latest);
        for other in others {
            self.s3.delete_version(&other.path, &other.id, false).unwrap();
        }
    }

    /// Reads the targets through S3, the current ones by their keys.
    pub(super) fn check_versions(&mut self) {
        for Target { key, id, is_current, bytes, headers } in &self.targets {
            let query = (!is_current).then_some(("versionId", id.as_str()));
            let reply = self.s3.request("GET", key, query.as_slice(), &[], &[]);
            let reply = reply.unwrap_or_else(|error| panic!("cannot read version {id} of {key}: {error}"));
            assert!(reply.body == *bytes, "version {id} of {key} has other contents");
            assert_eq!((reply.header("x-amz-version-id"), &fixed_headers(&reply)), (Some(id.as_str()), headers));
            let until = humantime::parse_rfc3339(reply.header("x-amz-object-lock-retain-until-date").unwrap());
            assert!(until.unwrap() >= time(self.until_ms), "the retention of version {id} of {key} is shorter");
        }
    }

    /// Removes all other references to the targets' data, and waits until the nodes store nothing else.
    pub(super) fn collect_everything_else(&self) {
        self.cluster.run(&["settings", "set", "--history", "off"]).expect_success();
        self.cluster.run(&["rm", ON_NODES, INLINE]).expect_success();
        let listed: Value = self.cluster.run(&["snapshot", "list", "--json"]).expect_success().json();
        for snapshot in listed["snapshots"].as_array().unwrap() {
            let delete = ["snapshot", "delete", snapshot["name"].as_str().unwrap(), "--yes"];
            wait::until_true("the snapshot is deleted", COMMAND_DEADLINE, || self.cluster.run(&delete).succeeded());
        }
        self.cluster.wait_clean(COMMAND_DEADLINE);
        wait::until_true_polling_slowly("all other chunks are deleted", COMMAND_DEADLINE, || {
            self.cluster.stored_chunks() <= self.chunks
        });
    }

    /// Reads the targets with a client that has cached nothing, and checks all their chunks.
    pub(super) fn check_stored_data(&self) {
        for Target { key, id, bytes, .. } in &self.targets {
            let read = self.cluster.run(&["cat", key, "--version-id", id]).expect_success().stdout;
            assert!(read == *bytes, "version {id} of {key} has other contents");
        }
        let report = self.cluster.fsck(&["--deep"]);
        assert!(report.ok && report.chunks == self.chunks, "{report:?}");
    }
}

fn write(fixture: &mut Fixture, key: &'static str, is_current: bool) -> Target {
    let bytes = random_bytes(is_current.into(), if key == INLINE { 900 } else { 40_000 });
    if key == INLINE {
        fixture.s3.put_with_header(key, &bytes, "x-amz-meta-kept", "yes").unwrap();
    } else {
        fs::write(fixture.cluster.scratch_dir("local").join("file"), &bytes).unwrap();
        fixture.cluster.run(&["put", "local/file", key]).expect_success();
    }
    Target { key, id: fixture.versions(key).remove(0).id, is_current, bytes, headers: Default::default() }
}

fn fixed_headers(reply: &Reply) -> [Option<String>; 4] {
    FIXED_HEADERS.map(|name| reply.header(name).map(str::to_owned))
}

fn time(unix_ms: u64) -> SystemTime {
    SystemTime::UNIX_EPOCH + Duration::from_millis(unix_ms)
}
