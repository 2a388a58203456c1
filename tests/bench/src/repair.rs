//! The repair benchmark, which measures throughput and I/O amplification after a node loses its data.

mod report;

use std::collections::BTreeMap;
use std::time::{Duration, Instant};
use std::{fs, io};

use cairn_tests::process::Process;
use cairn_tests::{ClusterOptions, DevCluster, wait, workload};
use serde::Deserialize;

use super::cpu_time;
pub use report::RepairReport;

/// Number of nodes: one more than layout 4+2 needs.
const NODES: usize = 7;
/// The nodes whose data is deleted, one at a time.
const LOST_NODES: [&str; 3] = ["node-2", "node-5", "node-7"];
/// Size of the small files, which is above the limit for inline data.
const SMALL_FILE_BYTES: u64 = 300 << 10;
/// Timeout for restoring full redundancy after a loss.
const REPAIR_TIMEOUT: Duration = Duration::from_mins(30);

/// Options of the repair benchmark: the data to store before nodes are wiped.
#[derive(Debug, Clone, Copy)]
pub struct RepairOptions {
    /// Number of 1 GiB files.
    pub big_files: u32,
    /// Number of 300 KiB files.
    pub small_files: u32,
}

/// The results of repairing one wiped node.
#[derive(Debug, Clone, PartialEq, serde::Serialize)]
pub struct RepairResult {
    /// Name of the wiped node.
    pub node: String,
    /// Time from the restart of the wiped node to the start of the first rebuild.
    pub begun_s: f64,
    /// Time from the first rebuild until every blob had full redundancy.
    pub healed_s: f64,
    /// Number of chunks rebuilt.
    pub chunks: u64,
    /// Amount of data rebuilt.
    pub rebuilt_mib: f64,
    /// Repair throughput in MiB per second.
    pub mib_a_second: f64,
    /// Bytes read from nodes per rebuilt byte.
    pub read_per_byte: f64,
    /// Bytes written to disk by all nodes per rebuilt byte.
    pub written_per_byte: f64,
    /// CPU time of all daemons per rebuilt GiB, excluding other processes.
    pub processor_s_per_gib: f64,
}

/// A failure of the repair benchmark.
#[derive(Debug, thiserror::Error)]
pub enum RepairError {
    /// A file could not be created or removed, or `/proc` could not be read.
    #[error(transparent)]
    System(#[from] io::Error),
}

#[derive(Debug, Deserialize)]
struct HealStatus {
    pending: u64,
    rebuilt_chunks: u64,
    rebuilt_bytes: u64,
    read_bytes: u64,
    items: Vec<HealItem>,
}

#[derive(Debug, Deserialize)]
struct HealItem {
    reason: String,
}

#[derive(Debug, Deserialize)]
struct Redundancy {
    redundancy: BTreeMap<String, u64>,
}

/// Starts a dev cluster, wipes three of its nodes in turn, and calls `on_result` with the results of each repair.
pub fn measure_repairs(
    options: RepairOptions,
    on_result: &mut dyn FnMut(&RepairResult),
) -> Result<RepairReport, RepairError> {
    let cluster = DevCluster::start(ClusterOptions::default().nodes(NODES));
    store_files(&cluster, options)?;
    let mut figures = Vec::new();
    for node in LOST_NODES {
        let measured = measure_loss(&cluster, node)?;
        on_result(&measured);
        figures.push(measured);
    }
    Ok(RepairReport::new(figures))
}

fn store_files(cluster: &DevCluster, options: RepairOptions) -> Result<(), RepairError> {
    let source = cluster.scratch_dir("source");
    let sizes = std::iter::repeat_n(1 << 30, options.big_files as usize)
        .chain(std::iter::repeat_n(SMALL_FILE_BYTES, options.small_files as usize));
    for (number, size_bytes) in (0..).zip(sizes) {
        let file = workload::random_file(&source, &format!("file-{number}"), size_bytes, number);
        cluster.run(&["put", &file.path.to_string_lossy()]).expect_success();
        fs::remove_file(&file.path)?;
    }
    Ok(())
}

fn measure_loss(cluster: &DevCluster, node: &str) -> Result<RepairResult, RepairError> {
    cluster.kill(node);
    fs::remove_dir_all(cluster.data(node))?;
    let (before, written_before) = (heal_status(cluster), written_bytes(cluster, Some(node))?);
    cluster.dev_start(node).expect_success();
    let returned = Instant::now();
    wait::until_true_polling_slowly("the repair has started", REPAIR_TIMEOUT, || {
        let now = heal_status(cluster);
        // Chunks in flight for rebalancing do not count as repair.
        now.items.iter().any(|item| item.reason == "missing") || now.rebuilt_chunks > before.rebuilt_chunks
    });
    let begun = Instant::now();
    let processor_before = cpu_time::of(&daemons(cluster));
    wait::until_true_polling_slowly("every blob has full redundancy", REPAIR_TIMEOUT, || has_full_redundancy(cluster));
    let healed = begun.elapsed();
    let processor_s = cpu_time::of(&daemons(cluster)).saturating_sub(processor_before).as_secs_f64();
    let (after, written_after) = (heal_status(cluster), written_bytes(cluster, None)?);
    let made = mib(after.rebuilt_bytes - before.rebuilt_bytes);
    Ok(RepairResult {
        node: node.to_owned(),
        begun_s: begun.duration_since(returned).as_secs_f64(),
        healed_s: healed.as_secs_f64(),
        chunks: after.rebuilt_chunks - before.rebuilt_chunks,
        rebuilt_mib: made,
        mib_a_second: made / healed.as_secs_f64(),
        read_per_byte: mib(after.read_bytes - before.read_bytes) / made,
        written_per_byte: mib(written_after - written_before) / made,
        processor_s_per_gib: processor_s * 1024.0 / made,
    })
}

fn daemons(cluster: &DevCluster) -> Vec<Process> {
    let names = cluster.node_names().into_iter().chain(cluster.master_names());
    names.map(|name| cluster.process(&name)).collect()
}

/// Converts bytes to MiB, rounding down to a whole KiB.
fn mib(bytes: u64) -> f64 {
    f64::from(u32::try_from(bytes >> 10).expect("less than 4 TiB are rebuilt")) / 1024.0
}

fn heal_status(cluster: &DevCluster) -> HealStatus {
    cluster.run(&["heal", "status", "--json"]).expect_success().json()
}

fn has_full_redundancy(cluster: &DevCluster) -> bool {
    let heal = heal_status(cluster);
    if heal.pending > 0 || heal.items.iter().any(|item| item.reason == "missing") {
        return false;
    }
    let status: Redundancy = cluster.run(&["status", "--json"]).expect_success().json();
    status.redundancy.iter().all(|(spare, count)| (spare == "2") == (*count > 0))
}

/// Returns the total bytes that the node processes have written to disk, skipping the stopped node `absent`.
fn written_bytes(cluster: &DevCluster, absent: Option<&str>) -> Result<u64, io::Error> {
    let mut sum = 0;
    for node in cluster.node_names().iter().filter(|node| absent != Some(node.as_str())) {
        let io = fs::read_to_string(format!("/proc/{}/io", cluster.process(node).id()))?;
        let line = io.lines().find_map(|line| line.strip_prefix("write_bytes: "));
        let written: Option<u64> = line.and_then(|number| number.parse().ok());
        sum += written.ok_or_else(|| io::Error::other("/proc/<pid>/io has no write_bytes field"))?;
    }
    Ok(sum)
}
