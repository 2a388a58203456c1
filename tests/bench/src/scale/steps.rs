//! The measurements on a loaded cluster. Each panics if it fails.

#![allow(clippy::cast_precision_loss, reason = "the counts are far below 2^52")]

use std::fs;
use std::time::{Duration, Instant};

use bytes::Bytes;
use cairn_fs::client::Client;
use cairn_proto::wire;
use cairn_tests::{ForegroundDaemon, Mount, numbered_keys, wait};
use nix::sys::statvfs::statvfs;

use super::cluster::{Cluster, EVENT_TIMEOUT, WORK_TIMEOUT};
use crate::cpu_time;
use crate::spread::median;

/// Receives the name and value of a figure.
pub(super) type Recorder<'a> = &'a mut dyn FnMut(&str, f64);
type Step = fn(&mut Cluster, Recorder<'_>);

/// The steps in their order. `election` needs `add`, and `restore` needs `backup`.
pub(super) const STEPS: [(&str, Step); 11] = [
    ("idle", idle),
    ("status", status),
    ("df", df),
    ("fsck", fsck),
    ("backup", backup),
    ("add", add_masters),
    ("election", election),
    ("drain", drain),
    ("repair", repair),
    ("loss", loss),
    ("restore", restore),
];

const IDLE_WINDOW: Duration = Duration::from_secs(6);
/// Time after which a mount no longer has the figures of `df` in its cache.
const DF_PAUSE: Duration = Duration::from_millis(1100);
/// Maximum duration of the measurement of the repair rate.
const REPAIR_WINDOW: Duration = Duration::from_secs(15);

pub(super) fn seconds<T>(work: impl FnOnce() -> T) -> f64 {
    let begun = Instant::now();
    work();
    begun.elapsed().as_secs_f64()
}

fn median_of(samples: usize, sample: impl FnMut() -> f64) -> f64 {
    median(std::iter::repeat_with(sample).take(samples).collect()).expect("there are samples")
}

fn write(cluster: &Cluster) {
    cluster.call(async |client| client.put_value(&numbered_keys::key(0), Bytes::new()).await);
}

fn is_dead(status: &wire::GetStatusResponse, number: usize) -> bool {
    status.nodes.iter().any(|node| node.name == format!("node-{number}") && node.state() == wire::NodeState::Dead)
}

pub(super) fn is_counting(status: &wire::GetStatusResponse) -> bool {
    status.counting.is_some_and(|counting| counting.totals || counting.redundancy)
}

fn idle(cluster: &mut Cluster, record: Recorder<'_>) {
    let nodes: Vec<_> = cluster.nodes.values().map(ForegroundDaemon::process).collect();
    let groups = [("the master", vec![cluster.masters[&1].process()]), ("all nodes", nodes)];
    let mut shares = [Vec::new(), Vec::new()];
    for _ in 0..5 {
        let before = groups.each_ref().map(|(_, processes)| cpu_time::of(processes));
        wait::pause(IDLE_WINDOW);
        for (((_, processes), before), shares) in groups.iter().zip(before).zip(&mut shares) {
            shares.push(100.0 * cpu_time::of(processes).saturating_sub(before).div_duration_f64(IDLE_WINDOW));
        }
    }
    for ((name, processes), shares) in groups.iter().zip(shares) {
        if !processes.is_empty() {
            record(&format!("CPU of {name}, % of a core"), median(shares).expect("there are samples"));
        }
    }
}

fn status(cluster: &mut Cluster, record: Recorder<'_>) {
    let sample = || {
        write(cluster);
        1e3 * seconds(|| cluster.call(Client::status))
    };
    record("request after a write, ms", median_of(101, sample));
}

fn df(cluster: &mut Cluster, record: Recorder<'_>) {
    let (path, log) = (cluster.path("mount"), cluster.path("mount.log"));
    let mount = Mount::start(path.as_ref(), &cluster.addresses()[0], &[], log.as_ref());
    let sample = || {
        wait::pause(DF_PAUSE);
        write(cluster);
        1e3 * seconds(|| statvfs(mount.path()).expect("df failed"))
    };
    record("call after a write, ms", median_of(9, sample));
}

fn fsck(cluster: &mut Cluster, record: Recorder<'_>) {
    record("checking, s", seconds(|| cluster.run(&["fsck"])));
}

fn backup(cluster: &mut Cluster, record: Recorder<'_>) {
    let file = cluster.path(&format!("backup-{}", cluster.files));
    let took = seconds(|| record("peak memory of the command, MiB", cluster.run(&["master", "backup", &file])));
    record("writing and verifying, s", took);
    record("size, MB", fs::metadata(&file).expect("the backup exists").len() as f64 / 1e6);
}

/// Replaces all masters with one that is restored from the backup.
fn restore(cluster: &mut Cluster, record: Recorder<'_>) {
    (1..=3).for_each(|number| cluster.erase_master(number));
    let (file, config) = (cluster.path(&format!("backup-{}", cluster.files)), cluster.master_config(1));
    let restore = ["master", "restore", "--config", &config, &file];
    let took = seconds(|| record("peak memory of the command, MiB", cluster.run_offline(&restore)));
    record("restoring, s", took);
    cluster.start_master(1);
    record("start of the master, s", seconds(|| cluster.connect()));
    let has_all = || cluster.call(Client::status).keys == u64::from(cluster.files);
    let took = seconds(|| wait::until_true_polling_slowly("all files are shown", WORK_TIMEOUT, has_all));
    record("status shows all files, s", took);
}

fn add_masters(cluster: &mut Cluster, record: Recorder<'_>) {
    for (id, address) in (1..).zip(cluster.addresses()).skip(1) {
        cluster.start_master(id);
        cluster.call(async |client| client.add_master(&address).await);
        let took = seconds(|| cluster.run(&["master", "add", &address, "--timeout", "1d"]));
        record(&format!("master {id} votes, s"), took);
    }
}

fn election(cluster: &mut Cluster, record: Recorder<'_>) {
    assert_eq!(cluster.masters.len(), 3, "an election needs the step `add`");
    let sample = || {
        write(cluster);
        let id = cluster.elected();
        cluster.kill_master(id);
        let gap = seconds(|| write(cluster));
        cluster.start_master(id);
        cluster.run(&["ready", "--wait", "--redundant", "--timeout", "2m"]);
        gap
    };
    record("write gap, s", median_of(5, sample));
}

/// Drains a simulated node. With real nodes, the step `repair` measures the same work.
fn drain(cluster: &mut Cluster, record: Recorder<'_>) {
    let node = cluster.simulated.last().expect("the nodes are simulated");
    record("chunks", node.inventory.0.lock().len() as f64);
    record("planning, s", seconds(|| cluster.run(&["node", "drain", &node.info.name, "--yes"])));
    let is_drained = || cluster.call(Client::nodes).iter().any(|node| node.drained);
    record("moving, s", seconds(|| wait::until_true_polling_slowly("the node is drained", WORK_TIMEOUT, is_drained)));
}

fn repair(cluster: &mut Cluster, record: Recorder<'_>) {
    cluster.run(&["settings", "set", "--repair-grace", "0s"]);
    let (node, before) = (cluster.layout.chunks(), cluster.call(Client::heal_status).rebuilt_chunks);
    let name = format!("node-{node}");
    let is_victim = |listed: &wire::NodeStatus| listed.node.as_ref().is_some_and(|info| info.name == name);
    let chunks = cluster.call(Client::nodes).into_iter().find(is_victim).expect("the node is listed").stored_chunks;
    cluster.kill_node(node);
    let rebuilt = || cluster.call(Client::heal_status).rebuilt_chunks.checked_sub(before).expect("no election occurs");
    let detected = seconds(|| cluster.wait_for("the node is dead", |status| is_dead(status, node)));
    let first = seconds(|| wait::until_true("a chunk is rebuilt", EVENT_TIMEOUT, || rebuilt() > 0));
    record("first chunk after the kill, s", detected + first);
    record("first chunk after the node is shown dead, s", first);
    let rest = seconds(|| wait::within(REPAIR_WINDOW, || (rebuilt() >= chunks).then_some(())));
    let done = rebuilt() as f64;
    record("chunks rebuilt", done);
    record("chunks per second", done / (first + rest));
}

/// Kills one node more than the layout tolerates.
fn loss(cluster: &mut Cluster, record: Recorder<'_>) {
    cluster.run(&["settings", "set", "--repair-grace", "1h"]);
    let nodes = 0..=cluster.layout.code();
    nodes.clone().for_each(|node| cluster.kill_node(node));
    let first = cluster.wait_for("the nodes are dead", |status| nodes.clone().all(|node| is_dead(status, node)));
    let admits = |status: &wire::GetStatusResponse| status.lost_blobs > 0 || is_counting(status);
    let wrong = if admits(&first) { 0.0 } else { seconds(|| cluster.wait_for("the loss is shown", admits)) };
    record("status shows dead nodes, but neither lost files nor a count, s", wrong);
    let is_counted = |status: &wire::GetStatusResponse| status.lost_blobs > 0 && !is_counting(status);
    let has_ended = || is_counted(&cluster.call(Client::status));
    let took = seconds(|| wait::until_true_polling_slowly("the count ends", WORK_TIMEOUT, has_ended));
    record("lost files are counted, s", wrong + took);
}
