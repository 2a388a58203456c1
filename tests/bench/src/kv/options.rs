use std::time::Duration;

use super::cluster::System;

/// Options of the key-value benchmark.
#[derive(Debug, Clone)]
pub struct KvOptions {
    /// Whether to measure etcd too.
    pub etcd: bool,
    /// Cluster sizes to measure.
    pub members: Vec<usize>,
    /// Client counts to measure.
    pub clients: Vec<usize>,
    /// Duration of each measurement.
    pub measured: Duration,
    /// Number of rounds per system and cluster size, each on a new cluster.
    pub rounds: usize,
    /// Size of the values in put requests.
    pub value_bytes: usize,
}

impl KvOptions {
    pub(super) fn systems(&self) -> &'static [System] {
        if self.etcd { &[System::Cairn, System::Etcd] } else { &[System::Cairn] }
    }
}
