use std::sync::{LazyLock, OnceLock};

use http::Response;
use prometheus::{Histogram, HistogramVec, IntGauge, register_histogram_vec, register_int_gauge};
use tokio::time::Instant;
use tonic::body::Body;
use tonic::{Code, Status};

/// Seconds: from a look-up in memory to a sync that waits for others.
const BUCKETS_S: [f64; 13] = [0.0002, 0.0005, 0.001, 0.002, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 1.0, 5.0, 20.0];
const NEW_NAME: &str = "the name is registered once";

/// One registry for the process, as Prometheus' clients have it: a process is one daemon.
static DURATIONS: LazyLock<HistogramVec> = LazyLock::new(|| {
    let help = "Time from a request until its answer began, by method and gRPC status";
    let labels = &["service", "method", "code"];
    register_histogram_vec!("cairn_request_duration_seconds", help, labels, BUCKETS_S.to_vec()).expect(NEW_NAME)
});

static UNDER_WAY: LazyLock<IntGauge> = LazyLock::new(|| {
    register_int_gauge!("cairn_requests_in_flight", "Requests whose answer has not begun yet").expect(NEW_NAME)
});

/// A method that is served, and how its requests fare. There is one for each in the contract, so that a peer cannot add
/// any by asking for what there is not.
pub(crate) struct MeasuredMethod {
    service: &'static str,
    method: &'static str,
    /// Most requests end well: these need not be looked up.
    successes: OnceLock<Histogram>,
}

impl MeasuredMethod {
    pub(crate) const fn new(service: &'static str, method: &'static str) -> Self {
        Self { service, method, successes: OnceLock::new() }
    }

    pub(super) fn name(&self) -> &'static str {
        self.method
    }

    /// A request came in.
    pub(super) fn begin(&'static self) -> MeasuredRequest {
        UNDER_WAY.inc();
        MeasuredRequest { method: self, begun: Instant::now(), code: Code::Cancelled }
    }

    fn durations(&self, code: Code) -> Histogram {
        let find = || DURATIONS.with_label_values(&[self.service, self.method, &format!("{code:?}")]);
        if code == Code::Ok { self.successes.get_or_init(find).clone() } else { find() }
    }
}

/// A request under way. Without an answer it counts as cancelled: its peer gave it up.
pub(super) struct MeasuredRequest {
    method: &'static MeasuredMethod,
    begun: Instant,
    code: Code,
}

impl MeasuredRequest {
    /// The answer begins. What a stream ends with later does not count.
    #[must_use]
    pub(super) fn answered(mut self, answer: Response<Body>) -> Response<Body> {
        self.code = Status::from_header_map(answer.headers()).map_or(Code::Ok, |status| status.code());
        answer
    }
}

impl Drop for MeasuredRequest {
    fn drop(&mut self) {
        UNDER_WAY.dec();
        self.method.durations(self.code).observe(self.begun.elapsed().as_secs_f64());
    }
}

#[cfg(test)]
mod tests {
    use tonic::body::Body;
    use tonic::{Code, Status};

    use super::MeasuredMethod;

    #[test]
    fn requests_are_counted_by_how_they_end() {
        static METHOD: MeasuredMethod = MeasuredMethod::new("Tests", "Measure");
        let _ = METHOD.begin().answered(http::Response::new(Body::empty()));
        let _ = METHOD.begin().answered(http::Response::new(Body::empty()));
        let _ = METHOD.begin().answered(Status::not_found("nothing").into_http());
        drop(METHOD.begin());
        let counts = [Code::Ok, Code::NotFound, Code::Cancelled].map(|code| METHOD.durations(code).get_sample_count());
        assert_eq!(counts, [2, 1, 1]);
    }
}
