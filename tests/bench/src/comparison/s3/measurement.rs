use std::collections::BTreeMap;

use serde::Serialize;

use super::row::S3Row;
use super::server::S3System;

/// The result of one row on one system in one round.
#[derive(Debug, Clone, Serialize)]
pub struct S3Measurement {
    /// The measured system.
    pub system: S3System,
    /// The measured row.
    pub row: S3Row,
    /// The round, counted from 1.
    pub round: usize,
    /// Number of requests, all of which succeeded.
    pub requests: usize,
    /// Time from the first request to the last response.
    pub seconds: f64,
    /// The CPU time in that interval of the `client`, of each kind of server process, and of `idle` CPUs.
    pub cpu_seconds: BTreeMap<&'static str, f64>,
}

#[allow(clippy::cast_precision_loss, reason = "the counts are far below 2^52")]
impl S3Measurement {
    /// Returns the rate in the row's unit.
    pub fn rate(&self) -> f64 {
        (self.requests * self.row.units_per_request()) as f64 / self.seconds
    }

    pub(super) fn cpu_ms_per_request(&self, kind: &str) -> Option<f64> {
        Some(1000.0 * self.cpu_seconds.get(kind)? / self.requests as f64)
    }
}
