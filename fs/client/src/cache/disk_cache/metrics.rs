//! The metrics of the disk cache, in the process-wide Prometheus registry.

use std::sync::LazyLock;

use prometheus::{IntCounter, IntGauge, register_int_counter, register_int_gauge};

pub(super) static METRICS: LazyLock<Metrics> =
    LazyLock::new(|| Metrics::register().expect("each metric is registered only once"));

pub(super) struct Metrics {
    pub(super) hit_bytes: IntCounter,
    pub(super) miss_bytes: IntCounter,
    pub(super) written_bytes: IntCounter,
    pub(super) damaged_cells: IntCounter,
    pub(super) errors: IntCounter,
    pub(super) stalls: IntCounter,
    pub(super) used_bytes: IntGauge,
    pub(super) limit_bytes: IntGauge,
}

impl Metrics {
    fn register() -> prometheus::Result<Self> {
        let counter = |name: &str, help: &str| register_int_counter!(name, help);
        Ok(Self {
            hit_bytes: counter("cairn_disk_cache_hit_bytes_total", "Bytes read from the disk cache")?,
            miss_bytes: counter("cairn_disk_cache_miss_bytes_total", "Bytes that had to be requested from nodes")?,
            written_bytes: counter("cairn_disk_cache_written_bytes_total", "Bytes added to the disk cache")?,
            damaged_cells: counter("cairn_disk_cache_damaged_cells_total", "Cached cells with a wrong checksum")?,
            errors: counter("cairn_disk_cache_errors_total", "Failed operations on the cache directory")?,
            stalls: counter("cairn_disk_cache_stalls_total", "Times that the cache's disk was bypassed as too slow")?,
            used_bytes: register_int_gauge!("cairn_disk_cache_used_bytes", "Disk space of the cache's files")?,
            limit_bytes: register_int_gauge!("cairn_disk_cache_limit_bytes", "The setting cache_dir_size")?,
        })
    }
}
