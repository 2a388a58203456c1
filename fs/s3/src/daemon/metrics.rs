//! The gateway's metrics, in the process-wide Prometheus registry.

use std::sync::LazyLock;

use http::Response;
use prometheus::{
    HistogramVec, IntCounter, IntCounterVec, IntGauge, register_histogram_vec, register_int_counter,
    register_int_counter_vec, register_int_gauge,
};
use tokio::time::Instant;

use crate::gateway::OperationName;

/// Histogram buckets in seconds, from a lookup to the upload of a large object.
const BUCKETS_S: [f64; 12] = [0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 1.0, 5.0, 30.0, 300.0];
/// The labels of a request whose client disconnected before the response. nginx uses the same status.
const ABANDONED: [&str; 2] = ["Other", "499"];

/// The metrics of this process's gateway.
pub(super) static METRICS: LazyLock<Metrics> =
    LazyLock::new(|| Metrics::register().expect("each metric is registered only once"));

pub(super) struct Metrics {
    requests: IntCounterVec,
    durations: HistogramVec,
    pub(super) failed_bodies: IntCounter,
    pub(super) received_bytes: IntCounter,
    pub(super) sent_bytes: IntCounter,
    pub(super) open_connections: IntGauge,
    pub(super) max_connections: IntGauge,
    pub(super) refused_connections: IntCounter,
    pub(super) certificate_expiry: IntGauge,
}

impl Metrics {
    fn register() -> prometheus::Result<Self> {
        Ok(Self {
            requests: register_int_counter_vec!(
                "cairn_s3_requests_total",
                "Number of S3 requests, by operation and HTTP status; 499 if the client disconnected first",
                &["operation", "status"]
            )?,
            durations: register_histogram_vec!(
                "cairn_s3_request_duration_seconds",
                "Time from the headers of an S3 request to the headers of its response, by operation",
                &["operation"],
                BUCKETS_S.to_vec()
            )?,
            failed_bodies: register_int_counter!(
                "cairn_s3_failed_response_bodies_total",
                "Number of responses that the gateway could not finish after it had sent their status"
            )?,
            received_bytes: register_int_counter!(
                "cairn_s3_received_bytes_total",
                "Bytes received from S3 clients, including headers and TLS"
            )?,
            sent_bytes: register_int_counter!(
                "cairn_s3_sent_bytes_total",
                "Bytes sent to S3 clients, including headers and TLS"
            )?,
            open_connections: register_int_gauge!("cairn_s3_open_connections", "Number of admitted S3 connections")?,
            max_connections: register_int_gauge!("cairn_s3_max_connections", "The setting max_connections")?,
            refused_connections: register_int_counter!(
                "cairn_s3_refused_connections_total",
                "Number of S3 connections refused because max_connections was reached"
            )?,
            certificate_expiry: register_int_gauge!(
                "cairn_s3_certificate_expiry_timestamp_seconds",
                "Time at which the gateway's certificate expires; 0 without HTTPS"
            )?,
        })
    }
}

/// Counts one request when dropped, so that a request whose handler is cancelled is counted too.
pub(super) struct RequestRecord {
    begun: Instant,
    outcome: Option<(&'static str, http::StatusCode)>,
}

impl RequestRecord {
    pub(super) fn begin() -> Self {
        Self { begun: Instant::now(), outcome: None }
    }

    pub(super) fn finish<B>(mut self, response: &Response<B>) {
        let operation = response.extensions().get::<OperationName>().map_or(ABANDONED[0], |name| name.0);
        self.outcome = Some((operation, response.status()));
    }
}

impl Drop for RequestRecord {
    fn drop(&mut self) {
        let labels = self.outcome.as_ref().map_or(ABANDONED, |(operation, status)| [operation, status.as_str()]);
        METRICS.requests.with_label_values(&labels).inc();
        METRICS.durations.with_label_values(&labels[..1]).observe(self.begun.elapsed().as_secs_f64());
    }
}
