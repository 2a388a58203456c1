use std::sync::LazyLock;

use prometheus::{HistogramVec, IntCounter, register_histogram_vec, register_int_counter};
use tokio::time::Instant;

use crate::filesystem::FsError;

/// Histogram buckets in seconds, from an in-memory response to a commit that waits for disks.
const BUCKETS_S: [f64; 12] = [0.00005, 0.0002, 0.0005, 0.001, 0.002, 0.005, 0.01, 0.025, 0.1, 0.5, 2.0, 10.0];
const REGISTERED_ONCE: &str = "each metric is registered only once";

/// The bytes returned by READ requests. Reads from the page cache are not counted.
pub(super) static READ_BYTES: LazyLock<IntCounter> = LazyLock::new(|| {
    register_int_counter!("cairn_mount_read_bytes_total", "Bytes read from the mount, excluding page cache hits")
        .expect(REGISTERED_ONCE)
});
pub(super) static WRITTEN_BYTES: LazyLock<IntCounter> = LazyLock::new(|| {
    register_int_counter!("cairn_mount_written_bytes_total", "Bytes written to the mount").expect(REGISTERED_ONCE)
});

static DURATIONS: LazyLock<HistogramVec> = LazyLock::new(|| {
    let help = "Duration of FUSE requests in seconds, by operation and errno";
    let labels = &["operation", "errno"];
    register_histogram_vec!("cairn_mount_request_duration_seconds", help, labels, BUCKETS_S.to_vec())
        .expect(REGISTERED_ONCE)
});

/// Records the duration and the errno of a completed request.
pub(super) fn record_request<T>(operation: &'static str, begun: Instant, result: &Result<T, FsError>) {
    let errno = result.as_ref().err().map(|error| format!("{:?}", error.errno()));
    let durations = DURATIONS.with_label_values(&[operation, errno.as_deref().unwrap_or("0")]);
    durations.observe(begun.elapsed().as_secs_f64());
}
