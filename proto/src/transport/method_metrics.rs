use std::sync::{LazyLock, OnceLock};

use http::Response;
use prometheus::{Histogram, HistogramVec, IntGauge, register_histogram_vec, register_int_gauge};
use tokio::time::Instant;
use tonic::body::Body;
use tonic::{Code, Status};

/// Latency histogram buckets in seconds, ranging from in-memory lookups to queued disk syncs.
const BUCKETS_S: [f64; 13] = [0.0002, 0.0005, 0.001, 0.002, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 1.0, 5.0, 20.0];
const REGISTERED_ONCE: &str = "the metric is registered only once";

/// The latency histogram, in the process-wide registry because each process runs one daemon.
static DURATIONS: LazyLock<HistogramVec> = LazyLock::new(|| {
    let help = "Time from receiving a request to starting its response, by method and gRPC status";
    let labels = &["service", "method", "code"];
    register_histogram_vec!("cairn_request_duration_seconds", help, labels, BUCKETS_S.to_vec()).expect(REGISTERED_ONCE)
});

static IN_FLIGHT: LazyLock<IntGauge> = LazyLock::new(|| {
    register_int_gauge!("cairn_requests_in_flight", "Requests received whose response has not started yet")
        .expect(REGISTERED_ONCE)
});

/// The request metrics of one RPC method. Instances exist only for known methods, so requests for unknown methods
/// cannot create new label values.
pub(crate) struct MethodMetrics {
    service: &'static str,
    method: &'static str,
    /// The cached histogram for status OK, which avoids a label lookup for most requests.
    successes: OnceLock<Histogram>,
}

impl MethodMetrics {
    pub(crate) const fn new(service: &'static str, method: &'static str) -> Self {
        Self { service, method, successes: OnceLock::new() }
    }

    pub(super) fn name(&self) -> &'static str {
        self.method
    }

    /// Starts timing a request.
    pub(super) fn begin(&'static self) -> RequestTimer {
        IN_FLIGHT.inc();
        RequestTimer { method: self, begun: Instant::now(), code: Code::Cancelled }
    }

    fn durations(&self, code: Code) -> Histogram {
        let find = || DURATIONS.with_label_values(&[self.service, self.method, &format!("{code:?}")]);
        if code == Code::Ok { self.successes.get_or_init(find).clone() } else { find() }
    }
}

/// A timer for a request in flight. If dropped without a response, the request is recorded as cancelled.
pub(super) struct RequestTimer {
    method: &'static MethodMetrics,
    begun: Instant,
    code: Code,
}

impl RequestTimer {
    /// Records the status at the start of the response. A stream's final status is not recorded.
    #[must_use]
    pub(super) fn finish(mut self, response: Response<Body>) -> Response<Body> {
        self.code = Status::from_header_map(response.headers()).map_or(Code::Ok, |status| status.code());
        response
    }
}

impl Drop for RequestTimer {
    fn drop(&mut self) {
        IN_FLIGHT.dec();
        self.method.durations(self.code).observe(self.begun.elapsed().as_secs_f64());
    }
}

#[cfg(test)]
mod tests {
    use tonic::body::Body;
    use tonic::{Code, Status};

    use super::MethodMetrics;

    #[test]
    fn requests_are_counted_by_status() {
        static METHOD: MethodMetrics = MethodMetrics::new("Tests", "Measure");
        let _ = METHOD.begin().finish(http::Response::new(Body::empty()));
        let _ = METHOD.begin().finish(http::Response::new(Body::empty()));
        let _ = METHOD.begin().finish(Status::not_found("nothing").into_http());
        drop(METHOD.begin());
        let counts = [Code::Ok, Code::NotFound, Code::Cancelled].map(|code| METHOD.durations(code).get_sample_count());
        assert_eq!(counts, [2, 1, 1]);
    }
}
