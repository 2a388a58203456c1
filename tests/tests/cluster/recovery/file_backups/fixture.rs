//! A cluster with a backup directory and a client, shared by the tests of file backups.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use cairn_fs::client::{Client, ClientOptions, Precondition};
use cairn_proto::records::{Attributes, Key};
use cairn_proto::security::{Credentials, Protection};
use cairn_tests::{
    COMMAND_DEADLINE, ClusterOptions, CommandOutput, DevCluster, ForegroundDaemon, http, wait, workload,
};
use futures_util::{StreamExt, stream};
use tokio::runtime::Runtime;

/// Larger than the inline data limit and than one row.
pub(super) const LARGE_BYTES: usize = 300_000;
/// The attributes of every file that [`Fixture::put`] stores.
pub(super) const PRIVATE: Attributes =
    Attributes { mode: 0o600, uid: 1, gid: 2, mtime_seconds: 3, mtime_nanoseconds: 4 };
/// Files stored or read concurrently.
const CONCURRENT_FILES: usize = 32;

/// File contents by key.
pub(super) type Contents = BTreeMap<String, Vec<u8>>;

pub(super) struct Fixture {
    pub(super) client: Client,
    pub(super) runtime: Runtime,
    pub(super) cluster: DevCluster,
    /// The backup directory, which does not exist at first.
    pub(super) directory: PathBuf,
}

pub(super) fn key(text: &str) -> Key {
    Key::try_from(text).unwrap()
}

pub(super) fn large(seed: u64) -> Vec<u8> {
    workload::random_bytes(seed, LARGE_BYTES)
}

/// Returns the paths in a directory, sorted; none if it is missing.
pub(super) fn paths_in(directory: &Path) -> Vec<PathBuf> {
    let mut paths: Vec<PathBuf> =
        fs::read_dir(directory).into_iter().flatten().map(|entry| entry.unwrap().path()).collect();
    paths.sort();
    paths
}

/// Flips one bit of a file in place.
pub(super) fn flip_bit(path: &Path, bit: usize) {
    let mut bytes = fs::read(path).unwrap();
    bytes[bit / 8] ^= 1 << (bit % 8);
    fs::write(path, bytes).unwrap();
}

#[track_caller]
pub(super) fn assert_stderr_contains(finished: &CommandOutput, text: &str) {
    assert!(finished.stderr.contains(text), "no {text:?} in the messages: {finished}");
}

impl Fixture {
    pub(super) fn small() -> Self {
        Self::start(ClusterOptions::small())
    }

    pub(super) fn start(options: ClusterOptions) -> Self {
        Self::of(DevCluster::start(options))
    }

    pub(super) fn of(cluster: DevCluster) -> Self {
        let runtime = Runtime::new().unwrap();
        let administrator = Some(cluster.credentials("administrator")).filter(|file| file.exists());
        let protection = administrator.map(|file| Protection::new(&Credentials::read(&file).unwrap(), false).unwrap());
        let options = ClientOptions { protection, ..ClientOptions::new(cluster.addresses(), "test") };
        let client = runtime.block_on(Client::connect(options)).unwrap();
        let directory = cluster.scratch_dir("backups").join("files");
        Self { client, runtime, cluster, directory }
    }

    /// Starts another cluster that uses the same backup directory.
    pub(super) fn another(&self, options: ClusterOptions) -> Self {
        Self { directory: self.directory.clone(), ..Self::start(options) }
    }

    pub(super) fn cluster_id(&self) -> String {
        let status = self.runtime.block_on(self.client.status()).unwrap();
        cairn_proto::ids::ClusterId::from_wire(&status.cluster).unwrap().to_string()
    }

    /// Runs `cairn backup COMMAND DIRECTORY OPTIONS`.
    #[track_caller]
    pub(super) fn backup(&self, command: &str, options: &[&str]) -> CommandOutput {
        self.backup_at(command, &self.directory, options)
    }

    #[track_caller]
    pub(super) fn backup_at(&self, command: &str, path: &Path, options: &[&str]) -> CommandOutput {
        self.cluster.run(&[&["backup", command, path.to_str().unwrap()], options].concat())
    }

    /// Starts `cairn backup COMMAND DIRECTORY OPTIONS` in the background.
    pub(super) fn spawn(&self, command: &str, options: &[&str]) -> ForegroundDaemon {
        let arguments = ["backup", command, self.directory.to_str().unwrap(), "--masters", self.cluster.masters()];
        ForegroundDaemon::start(&[&arguments, options].concat(), &self.cluster.scratch_dir("test-logs").join(command))
    }

    pub(super) fn put(&self, name: &str, bytes: &[u8]) {
        self.runtime.block_on(self.store(name, bytes, None));
    }

    pub(super) fn put_in_layout(&self, name: &str, bytes: &[u8], layout: &str) {
        self.runtime.block_on(self.store(name, bytes, Some(layout)));
    }

    pub(super) fn put_all(&self, files: &Contents) {
        let store = |(name, bytes): (&String, &Vec<u8>)| {
            let (name, bytes) = (name.clone(), bytes.clone());
            async move { self.store(&name, &bytes, None).await }
        };
        self.runtime.block_on(stream::iter(files).for_each_concurrent(CONCURRENT_FILES, store));
    }

    async fn store(&self, name: &str, bytes: &[u8], layout: Option<&str>) {
        let mut writer = self.client.writer(key(name), Precondition::None, layout.map(|text| text.parse().unwrap()));
        writer.write(bytes).await.unwrap();
        writer.commit(PRIVATE).await.unwrap();
    }

    pub(super) fn rename(&self, from: &str, to: &str) {
        self.runtime.block_on(self.client.rename(&key(from), &key(to), false)).unwrap();
    }

    pub(super) fn remove(&self, name: &str) {
        self.runtime.block_on(self.client.delete(&key(name), Precondition::None)).unwrap();
    }

    pub(super) fn keys(&self) -> Vec<Key> {
        let page = self.runtime.block_on(self.client.list("", None, 0)).unwrap();
        assert_eq!(page.continue_after, None);
        page.keys.into_iter().map(|(key, _)| key).collect()
    }

    pub(super) fn remove_all(&self) {
        self.keys().iter().rev().for_each(|key| self.remove(key.as_str()));
    }

    pub(super) fn layout(&self, name: &str) -> String {
        self.runtime.block_on(self.client.look_up(&key(name))).unwrap().unwrap().layout().unwrap().to_string()
    }

    pub(super) fn get(&self, name: &str) -> Vec<u8> {
        self.runtime.block_on(async {
            let reader = self.client.reader(Arc::new(self.client.look_up(&key(name)).await.unwrap().unwrap()));
            let (mut rows, mut bytes) = (reader.verified_rows(), Vec::new());
            while let Some(row) = rows.next().await.unwrap() {
                bytes.extend_from_slice(&row);
            }
            bytes
        })
    }

    pub(super) fn contents(&self) -> Contents {
        self.keys().iter().map(|key| (key.to_string(), self.get(key.as_str()))).collect()
    }

    /// Checks that the cluster holds exactly these files.
    #[track_caller]
    pub(super) fn assert_holds(&self, expected: &Contents) {
        let found = self.contents();
        assert_eq!(found.keys().collect::<Vec<_>>(), expected.keys().collect::<Vec<_>>());
        assert!(found == *expected, "some bytes differ");
    }

    /// Returns the number of the requests to all `daemons` whose labels contain `text`.
    pub(super) fn requests(&self, daemons: &str, text: &str) -> u64 {
        let selected = self.cluster.daemons().into_iter().filter(|daemon| daemon.name.starts_with(daemons));
        let metrics: String = selected.map(|daemon| http::get(&daemon.http, "/metrics").unwrap().body).collect();
        let counts = metrics.lines().filter(|line| line.starts_with("cairn_request_duration_seconds_count"));
        counts
            .filter(|line| line.contains(text))
            .map(|line| line.rsplit(' ').next().unwrap().parse::<u64>().unwrap())
            .sum()
    }

    /// Starts a slow backup, and waits until it reads data. Its moment is fixed by then.
    pub(super) fn spawn_create(&self, options: &[&str]) -> ForegroundDaemon {
        let before = self.requests("node", "GetChunk");
        let run = self.spawn("create", &[&["--bandwidth", "2MB"], options].concat());
        wait::until_true("the backup reads data", COMMAND_DEADLINE, || self.requests("node", "GetChunk") > before);
        run
    }
}
