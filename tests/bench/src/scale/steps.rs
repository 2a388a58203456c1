//! The measurements on a loaded cluster. Each panics if it fails.

#![allow(clippy::cast_precision_loss, reason = "the counts are far below 2^52")]

use std::fs;
use std::time::{Duration, Instant};

use bytes::Bytes;
use cairn_fs::client::Client;
use cairn_proto::wire;
use cairn_tests::{Mount, numbered_keys, wait};
use nix::sys::statvfs::statvfs;

use super::cluster::{Cluster, EVENT_TIMEOUT, WORK_TIMEOUT};
use crate::cpu_time;
use crate::spread::median;

/// Receives the name and value of a figure.
pub(super) type Recorder<'a> = &'a mut dyn FnMut(&str, f64);
type Step = fn(&mut Cluster, Recorder<'_>);

/// The steps in their order. `election` needs `add`, and the last three leave the cluster damaged.
pub(super) const STEPS: [(&str, Step); 9] = [
    ("idle", idle),
    ("status", status),
    ("df", df),
    ("backup", backup),
    ("add", add_masters),
    ("election", election),
    ("drain", drain),
    ("repair", repair),
    ("loss", loss),
];

const IDLE_WINDOW: Duration = Duration::from_secs(10);
/// Time after which a mount no longer has the figures of `df` in its cache.
const DF_PAUSE: Duration = Duration::from_millis(1100);
/// Maximum duration of the measurement of the repair rate.
const REPAIR_WINDOW: Duration = Duration::from_secs(20);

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
    let master = [cluster.masters[&1].process()];
    let share = median_of(3, || {
        let before = cpu_time::of(&master);
        wait::pause(IDLE_WINDOW);
        cpu_time::of(&master).saturating_sub(before).div_duration_f64(IDLE_WINDOW)
    });
    record("CPU of the master, % of a core", 100.0 * share);
}

fn status(cluster: &mut Cluster, record: Recorder<'_>) {
    let sample = || {
        write(cluster);
        1e3 * seconds(|| cluster.call(Client::status))
    };
    record("request after a write, ms", median_of(21, sample));
}

fn df(cluster: &mut Cluster, record: Recorder<'_>) {
    let (path, log) = (cluster.path("mount"), cluster.path("mount.log"));
    let mount = Mount::start(path.as_ref(), &cluster.addresses()[0], &[], log.as_ref());
    let sample = || {
        wait::pause(DF_PAUSE);
        write(cluster);
        1e3 * seconds(|| statvfs(mount.path()).expect("df failed"))
    };
    record("call after a write, ms", median_of(5, sample));
}

fn backup(cluster: &mut Cluster, record: Recorder<'_>) {
    let (file, config) = (cluster.path("backup"), cluster.master_config("restored", 1));
    let took = seconds(|| record("peak memory of the command, MiB", cluster.run(&["master", "backup", &file])));
    record("writing and verifying, s", took);
    record("size, MB", fs::metadata(&file).expect("the backup exists").len() as f64 / 1e6);
    let restore = ["master", "restore", "--config", &config, &file];
    let took = seconds(|| record("peak memory of the restore, MiB", cluster.run_offline(&restore)));
    record("restoring, s", took);
    fs::remove_file(file).and_then(|()| fs::remove_dir_all(cluster.path("restored"))).expect("cannot clean up");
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
        let elected = cluster.call(Client::status).masters.into_iter().find(|master| master.elected);
        let address = elected.expect("a master is elected").address;
        let id = 1 + cluster.addresses().iter().position(|known| *known == address).expect("a known master");
        cluster.masters.remove(&id);
        let gap = seconds(|| write(cluster));
        cluster.start_master(id);
        cluster.run(&["ready", "--wait", "--redundant", "--timeout", "2m"]);
        gap
    };
    record("write gap, s", median_of(3, sample));
}

/// Drains a simulated node. With real nodes, the step `repair` measures the same work.
fn drain(cluster: &mut Cluster, record: Recorder<'_>) {
    let Some(node) = cluster.simulated.last() else { return };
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
    record("chunks per second", rebuilt() as f64 / (first + rest));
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
    record("lost files are counted, s", wrong + seconds(|| cluster.wait_for("the count ends", is_counted)));
}
