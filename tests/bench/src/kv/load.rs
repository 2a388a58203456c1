use std::time::Duration;

use cairn_tests::process::Process;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

use super::error::KvError;
use super::worker::{Worker, Workload};
use crate::cpu_time;
use crate::latencies::Latencies;

/// Duration of the unmeasured load that warms up connections and caches.
const WARM_UP: Duration = Duration::from_secs(1);

/// The time interval in which requests are measured.
#[derive(Debug, Clone, Copy)]
struct Window {
    begin: Instant,
    end: Instant,
}

/// The latencies and CPU usage recorded during a measurement.
#[derive(Debug)]
pub(super) struct Observation {
    pub(super) latencies: Latencies,
    pub(super) took: Duration,
    pub(super) spent: CpuTimes,
}

/// CPU time, split into clients, servers and idle time.
#[derive(Debug)]
pub(super) struct CpuTimes {
    pub(super) clients: Duration,
    pub(super) servers: Duration,
    /// Idle time of the whole machine, including I/O wait.
    pub(super) idle: Duration,
}

impl CpuTimes {
    /// Reads the cumulative CPU times of this process, `servers` and the machine.
    fn now(servers: &[Process]) -> Self {
        Self { clients: cpu_time::of_current_process(), servers: cpu_time::of(servers), idle: cpu_time::idle() }
    }

    fn since(self, before: &Self) -> Self {
        Self {
            clients: self.clients.saturating_sub(before.clients),
            servers: self.servers.saturating_sub(before.servers),
            idle: self.idle.saturating_sub(before.idle),
        }
    }
}

/// Runs all workers concurrently, each with one request in flight. Returns the workers and the measurements.
pub(super) async fn drive(
    workers: Vec<Worker>,
    work: Workload,
    measured: Duration,
    servers: &[Process],
) -> Result<(Vec<Worker>, Observation), KvError> {
    let begin = Instant::now() + WARM_UP;
    let window = Window { begin, end: begin + measured };
    let mut running = JoinSet::new();
    for worker in workers {
        running.spawn(repeat(worker, work, window));
    }
    let spent = measure_cpu_time(window, servers).await;
    let (mut workers, mut latencies) = (Vec::new(), Latencies::default());
    while let Some(done) = running.join_next().await {
        let (worker, seen) = done.expect("a worker task panicked")?;
        workers.push(worker);
        latencies.merge(seen);
    }
    Ok((workers, Observation { latencies, took: measured, spent }))
}

async fn repeat(mut worker: Worker, work: Workload, window: Window) -> Result<(Worker, Latencies), KvError> {
    let mut latencies = Latencies::default();
    let mut start = Instant::now();
    while start < window.end {
        worker.step(work).await?;
        let done = Instant::now();
        if (window.begin..window.end).contains(&done) {
            latencies.add(done - start);
        }
        start = done;
    }
    Ok((worker, latencies))
}

async fn measure_cpu_time(window: Window, servers: &[Process]) -> CpuTimes {
    sleep_until(window.begin).await;
    let before = CpuTimes::now(servers);
    sleep_until(window.end).await;
    CpuTimes::now(servers).since(&before)
}
