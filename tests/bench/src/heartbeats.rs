//! The heartbeat benchmark, which measures the load that many nodes put on the elected master.

mod counting_connector;
mod measured_master;
mod node_process;
mod report;

use std::io;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use cairn_tests::process::Process;
use cairn_tests::resident_memory::current_bytes;

use super::cpu_time;
use counting_connector::CountingConnector;
use measured_master::MeasuredMaster;
use node_process::{JOIN_TIMEOUT, NodeProcess};
pub use report::HeartbeatsReport;

/// Duration of the baseline measurement, taken before any node joins.
const BASELINE_DURATION: Duration = Duration::from_secs(3);
/// Delay between the first heartbeats and the measurement, so that joins and state changes have finished.
const SETTLE_TIME: Duration = Duration::from_secs(6);

/// Options of the heartbeat benchmark.
#[derive(Debug, Clone)]
pub struct HeartbeatsOptions {
    /// Node counts to measure, each with a new master.
    pub nodes: Vec<u32>,
    /// Duration of each measurement.
    pub measured: Duration,
    /// Parent directory for the masters' temporary data.
    pub directory: PathBuf,
}

/// The results of the heartbeat benchmark for one node count.
#[derive(Debug, Clone, Copy, PartialEq, serde::Serialize)]
pub struct HeartbeatsResult {
    /// Number of nodes.
    pub nodes: u32,
    /// Time until all nodes had joined and responded to their first heartbeats.
    pub joined_s: f64,
    /// Heartbeats per second, summed over all nodes.
    pub beats_a_second: f64,
    /// The master's CPU time per heartbeat, excluding its idle usage.
    pub processor_us_a_beat: f64,
    /// The master's CPU usage for heartbeats, in percent of one CPU.
    pub processor_percent: f64,
    /// Bytes sent and received per heartbeat.
    pub bytes_a_beat: f64,
    /// The master's memory per node.
    pub kib_a_node: f64,
}

/// A failure of the heartbeat benchmark.
#[derive(Debug, thiserror::Error)]
pub enum HeartbeatsError {
    /// A process, thread or file could not be created.
    #[error(transparent)]
    System(#[from] io::Error),
    /// The node simulator exited or printed something other than a number.
    #[error("expected a heartbeat count from the node simulator, but got {0:?}")]
    Nodes(String),
    /// Not all nodes joined in time.
    #[error("not all nodes responded to heartbeats within {} s", JOIN_TIMEOUT.as_secs())]
    JoinTimeout,
    /// The master failed to start or run.
    #[error("the master failed: {0}")]
    Master(String),
}

/// Measures a new single-member master group for each node count, and calls `on_result` with each result.
pub fn measure_heartbeats(
    options: &HeartbeatsOptions,
    on_result: &mut dyn FnMut(&HeartbeatsResult),
) -> Result<HeartbeatsReport, HeartbeatsError> {
    let mut figures = Vec::new();
    for nodes in &options.nodes {
        let measured = measure(*nodes, options)?;
        on_result(&measured);
        figures.push(measured);
    }
    Ok(HeartbeatsReport::new(figures))
}

/// A snapshot of the CPU time and network bytes used so far.
#[derive(Debug, Clone, Copy)]
struct UsageSnapshot {
    at: Instant,
    processor: Duration,
    bytes: u64,
}

impl UsageSnapshot {
    fn now(connector: &CountingConnector) -> Self {
        Self { at: Instant::now(), processor: cpu_time::of_current_process(), bytes: connector.bytes() }
    }

    fn processor_s_since(self, earlier: Self) -> f64 {
        self.processor.as_secs_f64() - earlier.processor.as_secs_f64()
    }
}

fn measure(nodes: u32, options: &HeartbeatsOptions) -> Result<HeartbeatsResult, HeartbeatsError> {
    let connector = CountingConnector::default();
    let master = MeasuredMaster::start(&connector, &options.directory)?;
    let me = Process::new(std::process::id());
    let idle_from = UsageSnapshot::now(&connector);
    sleep(BASELINE_DURATION)?;
    let idle = UsageSnapshot::now(&connector);
    let memory_before = current_bytes(me);
    let mut others = NodeProcess::start(nodes, master.address())?;
    others.wait_until_joined(nodes)?;
    let joined = idle.at.elapsed();
    sleep(SETTLE_TIME)?;
    let (beats_before, before) = (others.beats()?, UsageSnapshot::now(&connector));
    sleep(options.measured)?;
    let (beats_after, after) = (others.beats()?, UsageSnapshot::now(&connector));
    let memory = current_bytes(me).saturating_sub(memory_before);
    drop(others);
    master.stop()?;
    let seconds = (after.at - before.at).as_secs_f64();
    let idle_share = idle.processor_s_since(idle_from) / (idle.at - idle_from.at).as_secs_f64();
    let used_s = (after.processor_s_since(before) - idle_share * seconds).max(0.0);
    let beats = to_f64(beats_after - beats_before);
    Ok(HeartbeatsResult {
        nodes,
        joined_s: joined.as_secs_f64(),
        beats_a_second: beats / seconds,
        processor_us_a_beat: used_s * 1e6 / beats,
        processor_percent: 100.0 * used_s / seconds,
        bytes_a_beat: to_f64(after.bytes - before.bytes) / beats,
        kib_a_node: to_f64(memory >> 10) / f64::from(nodes),
    })
}

/// Sleeps without using the CPU, because this process's own CPU time is being measured.
fn sleep(time: Duration) -> Result<(), HeartbeatsError> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build()?;
    runtime.block_on(async { tokio::time::sleep(time).await });
    Ok(())
}

#[allow(clippy::cast_precision_loss, reason = "the counts of a few minutes are far below 2^52")]
fn to_f64(count: u64) -> f64 {
    count as f64
}
