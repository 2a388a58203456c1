//! Goal: files that stay open survive the reboot of each of three hosts, and no write exceeds the mount's deadline.

use std::io::Write;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use cairn_tests::host_cluster::HostCluster;
use cairn_tests::hosts::Hosts;
use cairn_tests::{COMMAND_DEADLINE, StopOnDrop, fuse, wait, workload};
use nix::sys::signal::Signal;

const HOSTS: [usize; 3] = [1, 2, 3];
const NODES_PER_HOST: usize = 4;
/// Enough rows that a wait for a dead node in each of them would exceed every deadline.
const IDLE_FILE_BYTES: usize = 32 << 20;
const BLOCK_BYTES: usize = 64 << 10;
const BLOCK_INTERVAL: Duration = Duration::from_millis(50);

#[test]
#[ignore = "extends installed_cluster_serves_a_tree_with_each_host_powered_off"]
fn open_files_survive_a_power_cut_or_clean_stop_of_each_host() {
    if !fuse::is_usable() || !Hosts::is_supported() {
        return;
    }
    let mut cluster = HostCluster::new(HOSTS.len());
    cluster.start_masters(&HOSTS, "");
    for host in HOSTS.repeat(NODES_PER_HOST) {
        cluster.add_node(host, &format!("locality = ['host={host}']\nplanned_stop = '10m'"));
    }
    cluster.wait_ready();
    let mount = cluster.mount("mount", &[]);
    let contents = workload::random_bytes(1, IDLE_FILE_BYTES);
    let open = |name: &str| {
        let mut writer = HeldFile::create(&mount.path().join(name));
        writer.append(&contents);
        writer
    };
    let (mut idle, stop) = (vec![open("idle-0")], AtomicBool::new(false));
    let mut growing = HeldFile::create(&mount.path().join("growing"));
    thread::scope(|scope| {
        let _stop = StopOnDrop(&stop);
        scope.spawn(|| {
            for seed in (0..).take_while(|_| !stop.load(Ordering::Relaxed)) {
                growing.append(&workload::random_bytes(seed, BLOCK_BYTES));
                wait::pause(BLOCK_INTERVAL);
            }
        });
        let hosts = HOSTS.into_iter().cycle().skip(cluster.host_of(&cluster.elected()) - 1);
        for (host, is_clean) in hosts.zip([false, true, false]) {
            cluster.hosts().set_connected(host, is_clean);
            cluster.stop_host(host, if is_clean { Signal::SIGTERM } else { Signal::SIGKILL });
            idle.push(open(&format!("idle-{host}")));
            if idle.len() == 2 {
                wait_until_restored(&cluster);
            }
            cluster.hosts().set_connected(host, true);
            cluster.start_host(host);
            cluster.wait_ready();
            cluster.run(&["ready", "--wait", "--redundant"]).expect_success();
        }
    });
    for file in idle.into_iter().chain([growing]) {
        file.close_and_compare(&cluster);
    }
}

/// Waits until a host is dead and every open file has all its chunks on the other hosts.
fn wait_until_restored(cluster: &HostCluster) {
    wait::until_true_polling_slowly("the open files are restored", COMMAND_DEADLINE, || {
        let nodes = cluster.try_status().map_or_default(|status| status.nodes);
        nodes.iter().filter(|node| node.state == "dead").count() == NODES_PER_HOST
            && !cluster.run(&["status", "--json"]).expect_success().text().contains("open_files_")
    });
}

/// A file that another process holds open. A descriptor of the test's own would be flushed by each command that it
/// starts.
struct HeldFile {
    name: String,
    writer: Child,
    contents: Vec<u8>,
}

impl HeldFile {
    fn create(path: &Path) -> Self {
        let writer = Command::new("tee").arg(path).stdin(Stdio::piped()).stdout(Stdio::null()).spawn().unwrap();
        Self { name: path.file_name().unwrap().to_str().unwrap().to_owned(), writer, contents: Vec::new() }
    }

    fn append(&mut self, bytes: &[u8]) {
        self.writer.stdin.as_mut().unwrap().write_all(bytes).unwrap();
        self.contents.extend(bytes);
    }

    fn close_and_compare(mut self, cluster: &HostCluster) {
        assert!(self.writer.wait().unwrap().success(), "cannot write {}", self.name);
        let stored = cluster.run(&["get", &self.name, "-"]).expect_success().stdout;
        assert!(stored == self.contents, "{} differs", self.name);
    }
}
