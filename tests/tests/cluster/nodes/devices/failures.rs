//! Goal: a node continues when one of its disks fails, hangs or vanishes, and uses the disk again when it returns. A
//! node without another disk stops.

use std::fs;
use std::io::Write;
use std::path::PathBuf;
use std::process::Stdio;

use cairn_tests::power_cut_disk::PowerCutDisk;
use cairn_tests::workload::SourceFile;
use cairn_tests::{ClusterOptions, DevCluster, ForegroundDaemon, fuse, tools, wait, workload};
use nix::sys::signal::Signal;

use super::{HEAL_DEADLINE, SMALL_FILE_BYTES, START_DEADLINE, node_devices};

const NODE: &str = "node-3";

/// Three nodes with layout 2+1, so that every write needs `NODE`, which has a disk that can fail.
struct Fixture {
    // Dropped first, because a process that waits for a frozen disk cannot be killed.
    disk: PowerCutDisk,
    node: ForegroundDaemon,
    files: Vec<SourceFile>,
    cluster: DevCluster,
}

/// The directories of the node that are on the disk.
#[derive(Clone, Copy, PartialEq, Eq)]
enum OnDisk {
    Device,
    DeviceAndNodeDirectory,
    Everything,
}

impl Fixture {
    fn start(on_disk: OnDisk) -> Option<Self> {
        if !PowerCutDisk::is_usable() {
            return None;
        }
        let cluster = DevCluster::start(ClusterOptions::small());
        let root = cluster.scratch_dir("failing");
        let disk = PowerCutDisk::new(&root.join("disk"));
        cluster.dev_kill(NODE).expect_success();
        let dir = root.join(if on_disk == OnDisk::Device { "node" } else { "disk/node" });
        fs::create_dir(&dir).unwrap();
        fs::copy(cluster.data(NODE).join("identity.toml"), dir.join("identity.toml")).unwrap();
        let (dir, listen, masters) = (dir.display(), cluster.address(NODE), cluster.masters());
        let mut config = vec![format!("name = '{NODE}'\ndir = '{dir}'\nlisten = '{listen}'\nmasters = ['{masters}']")];
        if on_disk != OnDisk::Everything {
            // The larger device receives most segments.
            config.extend([("bad", "disk/data", "3GB"), ("good", "good", "100MB")].map(|(name, dir, limit)| {
                format!("[[devices]]\nname = '{name}'\ndir = '{}'\nlimit = '{limit}'", root.join(dir).display())
            }));
        }
        fs::write(root.join("node.toml"), config.join("\n")).unwrap();
        let mut fixture = Self { disk, node: start_node(&cluster, &[]), files: Vec::new(), cluster };
        fixture.put_files();
        Some(fixture)
    }

    fn new_file(&mut self, bytes: u64) -> PathBuf {
        let (number, source) = (self.files.len(), self.cluster.scratch_dir("source"));
        self.files.push(workload::random_file(&source, &format!("file-{number}"), bytes, number as u64));
        self.files[number].path.clone()
    }

    /// Stores files whose chunks are logged, and a file whose chunks get tables.
    fn put_files(&mut self) {
        for bytes in [SMALL_FILE_BYTES, SMALL_FILE_BYTES, 2 << 20] {
            let path = self.new_file(bytes);
            self.cluster.run(&["put", path.to_str().unwrap()]).expect_success();
        }
    }

    fn stop_node(&mut self) {
        self.node.process().signal(Signal::SIGTERM);
        assert!(self.node.wait_for_exit(START_DEADLINE).success(), "{}", self.node.read_log());
    }

    fn wait_online(&self, names: &[&str]) {
        wait::until_true(&format!("the online devices are {names:?}"), HEAL_DEADLINE, || {
            node_devices(&self.cluster, NODE).devices.iter().map(|device| &device.name).eq(names)
        });
    }

    fn wait_one_chunk_per_file(&self) {
        wait::until_true("the node has one chunk of each file", HEAL_DEADLINE, || {
            node_devices(&self.cluster, NODE).chunks == self.files.len() as u64
        });
    }

    fn wait_logged(&self, text: &str) {
        // While another program calls `sync`, a frozen disk completes flushes, and counts as hung only after 2 minutes.
        let found = wait::within(HEAL_DEADLINE, || self.node.read_log().contains(text).then_some(()));
        assert!(found.is_some(), "{text:?} is not in {}", self.node.read_log());
    }

    fn assert_files_read(&self) {
        for file in &self.files {
            tools::assert_get_matches(&self.cluster, file);
        }
    }

    /// Kills another node, so that each read needs the chunk of `NODE`.
    fn assert_node_serves_all_chunks(&self) {
        self.wait_one_chunk_per_file();
        self.cluster.wait_clean(HEAL_DEADLINE);
        self.cluster.kill("node-1");
        self.assert_files_read();
    }

    fn assert_node_exits(&mut self) {
        assert_eq!(self.node.wait_for_exit(START_DEADLINE).code(), Some(1));
        self.wait_logged("the node stopped after a storage error");
        self.assert_files_read();
    }
}

fn start_node(cluster: &DevCluster, flags: &[&str]) -> ForegroundDaemon {
    let root = cluster.scratch_dir("failing");
    let (config, log) = (root.join("node.toml"), root.join(format!("{:x}.log", rand::random::<u64>())));
    let node = ForegroundDaemon::start(&[&["node", "--config", config.to_str().unwrap()], flags].concat(), &log);
    let joined = wait::within(START_DEADLINE, || node.read_log().contains("joined the cluster").then_some(()));
    assert!(joined.is_some(), "{}", node.read_log());
    cluster.wait_nodes(START_DEADLINE, "active", &[NODE]);
    node
}

#[test]
fn disk_with_io_errors_is_rebuilt_and_can_be_remounted() {
    let Some(mut fixture) = Fixture::start(OnDisk::DeviceAndNodeDirectory) else { return };
    fixture.disk.shut_down();
    fixture.put_files();
    fixture.wait_online(&["good"]);
    fixture.wait_logged("Input/output error");
    fixture.wait_one_chunk_per_file();
    fixture.disk.unmount();
    fixture.disk.mount();
    fixture.wait_online(&["bad", "good"]);
    fixture.put_files();
    fixture.assert_node_serves_all_chunks();
}

#[test]
#[ignore = "extends disk_with_io_errors_is_rebuilt_and_can_be_remounted"]
fn open_write_survives_failed_disk_which_is_then_removed() {
    let Some(mut fixture) = Fixture::start(OnDisk::Device) else { return };
    // The node chooses the device, so a write may miss the disk.
    let has_hit_disk = (0..3).any(|missed: u64| {
        let bytes = fs::read(fixture.new_file(32 << 20)).unwrap();
        let (first, rest) = bytes.split_at(24 << 20);
        let key = &fixture.files.last().unwrap().name;
        let mut put = fixture.cluster.cairn(&["put", "-", key]).stdin(Stdio::piped()).spawn().unwrap();
        put.stdin.as_mut().unwrap().write_all(first).unwrap();
        let is_on_disk = wait::until("a device has unsealed cells", START_DEADLINE, || {
            let devices = node_devices(&fixture.cluster, NODE).devices;
            let is_on_disk = devices[0].used_bytes > 6 << 20;
            (is_on_disk || devices[1].used_bytes > (16 * missed + 6) << 20).then_some(is_on_disk)
        });
        println!("during the write: {:?}", node_devices(&fixture.cluster, NODE));
        if is_on_disk {
            fixture.disk.shut_down();
        }
        put.stdin.take().unwrap().write_all(rest).unwrap();
        assert!(put.wait().unwrap().success());
        is_on_disk
    });
    assert!(has_hit_disk, "every write went to the other device");

    fixture.stop_node();
    fixture.node = start_node(&fixture.cluster, &[]);
    fixture.wait_logged("a device is offline");
    fixture.stop_node();
    fixture.node = start_node(&fixture.cluster, &["--without-device", "bad"]);
    fixture.wait_logged("permanently removed");
    fixture.assert_node_serves_all_chunks();
}

#[test]
fn nothing_is_written_beneath_a_vanished_mount_point() {
    let Some(mut fixture) = Fixture::start(OnDisk::Device) else { return };
    fuse::detach(fixture.disk.path());
    fixture.put_files();
    fixture.wait_online(&["good"]);
    fixture.stop_node();
    fixture.node = start_node(&fixture.cluster, &[]);
    fixture.put_files();
    assert_eq!(fs::read_dir(fixture.disk.path()).unwrap().count(), 0);
    fixture.disk.mount();
    fixture.wait_online(&["bad", "good"]);
    fixture.assert_node_serves_all_chunks();
}

#[test]
#[ignore = "extends node_with_damaged_manifest_refuses_to_start_and_its_chunks_are_rebuilt"]
fn store_that_cannot_be_opened_is_rebuilt_and_replaced() {
    let Some(mut fixture) = Fixture::start(OnDisk::Device) else { return };
    fixture.stop_node();
    let database = fixture.disk.path().join("data/db");
    fs::write(database.join("CURRENT"), "damaged").unwrap();
    fixture.node = start_node(&fixture.cluster, &[]);
    fixture.wait_online(&["good"]);
    fixture.put_files();
    fixture.wait_one_chunk_per_file();
    fs::rename(&database, database.with_extension("damaged")).unwrap();
    fixture.wait_online(&["bad", "good"]);
    fixture.assert_node_serves_all_chunks();
}

#[test]
#[ignore = "extends disk_with_io_errors_is_rebuilt_and_can_be_remounted"]
fn hung_disk_fails_neither_heartbeats_nor_writes() {
    let Some(mut fixture) = Fixture::start(OnDisk::Device) else { return };
    fixture.disk.freeze();
    fixture.put_files();
    fixture.wait_online(&["good"]);
    fixture.wait_logged("the disk has not responded");
    assert!(!fixture.node.read_log().contains("no heartbeat"), "{}", fixture.node.read_log());
    fixture.wait_one_chunk_per_file();
    fixture.disk.thaw();
    fixture.wait_online(&["bad", "good"]);
    fixture.assert_node_serves_all_chunks();
}

#[test]
#[ignore = "extends disk_with_io_errors_is_rebuilt_and_can_be_remounted"]
fn node_restarts_beside_a_hung_disk() {
    // Declared first, so that the old process is killed after the disk is thawed.
    let mut old;
    let Some(mut fixture) = Fixture::start(OnDisk::Device) else { return };
    fixture.disk.freeze();
    fixture.wait_online(&["good"]);
    fixture.node.process().signal(Signal::SIGTERM);
    fixture.wait_logged("stopping without closing a device");
    old = std::mem::replace(&mut fixture.node, start_node(&fixture.cluster, &[]));
    fixture.put_files();
    fixture.disk.thaw();
    assert!(old.wait_for_exit(START_DEADLINE).success(), "{}", old.read_log());
    fixture.wait_online(&["bad", "good"]);
    fixture.assert_node_serves_all_chunks();
}

#[test]
fn node_acknowledges_nothing_and_exits_after_its_only_disk_fails() {
    let Some(mut fixture) = Fixture::start(OnDisk::Everything) else { return };
    fixture.disk.shut_down();
    let refused = fixture.cluster.run(&["put", fixture.files[0].path.to_str().unwrap(), "late"]).expect_failure();
    assert!(refused.stderr.contains(NODE), "{refused}");
    fixture.assert_node_exits();
    fixture.disk.unmount();
    fixture.disk.mount();
    fixture.node = start_node(&fixture.cluster, &[]);
    fixture.assert_node_serves_all_chunks();
}

#[test]
fn idle_node_exits_when_its_only_disk_vanishes() {
    let Some(mut fixture) = Fixture::start(OnDisk::Everything) else { return };
    fuse::detach(fixture.disk.path());
    fixture.assert_node_exits();
    assert_eq!(fs::read_dir(fixture.disk.path()).unwrap().count(), 0);
}

#[test]
#[ignore = "extends disk_with_io_errors_is_rebuilt_and_can_be_remounted"]
fn idle_node_is_dead_when_its_only_disk_hangs() {
    let Some(mut fixture) = Fixture::start(OnDisk::Everything) else { return };
    fixture.disk.freeze();
    fixture.wait_logged("the node stopped after a storage error: the disk has not responded");
    fixture.cluster.wait_nodes(START_DEADLINE, "dead", &[NODE]);
    fixture.disk.thaw();
    fixture.assert_node_exits();
}
