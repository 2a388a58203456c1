use std::time::Duration;

use serde::Serialize;

use super::cluster::System;
use super::load::Observation;
use super::tokens::Tally;
use super::worker::Workload;

/// A benchmark case: a combination of cluster size, workload, client count and system.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct Case {
    /// Number of masters or etcd members.
    pub members: usize,
    /// The request type that the clients send.
    pub work: Workload,
    /// Number of concurrent clients.
    pub clients: usize,
    /// The measured system.
    pub system: System,
}

/// The results of one case in one round.
#[derive(Debug, Clone, Serialize)]
pub struct Measurement {
    /// The measured case.
    #[serde(flatten)]
    pub case: Case,
    /// The round number, starting at 1.
    pub round: usize,
    /// Completed requests per second.
    pub per_second: f64,
    /// Median request latency.
    pub p50_ms: f64,
    /// 99th percentile of the request latency.
    pub p99_ms: f64,
    /// Average number of CPUs used by the clients.
    pub client_processors: f64,
    /// Average number of CPUs used by all masters or etcd members together.
    pub server_processors: f64,
    /// Average number of CPUs that were idle or waiting for I/O.
    pub idle_processors: f64,
    /// Number of acknowledged changes that were missing at the end.
    pub lost: u64,
    /// Number of changes that were applied more than once.
    pub doubled: u64,
}

impl Measurement {
    pub(super) fn new(case: Case, round: usize, observation: Observation) -> Self {
        let Observation { latencies, took, spent } = observation;
        let seconds = took.as_secs_f64();
        #[allow(clippy::cast_precision_loss, reason = "a count of requests is far below 2^52")]
        let per_second = latencies.count() as f64 / seconds;
        let latencies = latencies.sorted();
        Self {
            case,
            round,
            per_second,
            p50_ms: milliseconds(latencies.percentile(50)),
            p99_ms: milliseconds(latencies.percentile(99)),
            client_processors: spent.clients.as_secs_f64() / seconds,
            server_processors: spent.servers.as_secs_f64() / seconds,
            idle_processors: spent.idle.as_secs_f64() / seconds,
            lost: 0,
            doubled: 0,
        }
    }

    pub(super) fn count(&mut self, tally: Tally) {
        (self.lost, self.doubled) = (tally.lost, tally.doubled);
    }
}

fn milliseconds(duration: Duration) -> f64 {
    duration.as_secs_f64() * 1e3
}
