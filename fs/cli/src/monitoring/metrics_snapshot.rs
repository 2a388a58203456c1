use std::time::Duration;

use cairn_proto::VERSION;
use prometheus::core::Collector;
use prometheus::proto::MetricFamily;
use prometheus::{Counter, IntCounter, IntGauge, IntGaugeVec, Opts, Registry};

const VALID_NAMES: &str = "metric names are valid and unique";

/// A snapshot of metrics. Each scrape builds a new snapshot, so that stale label values disappear.
#[derive(Debug, Default)]
pub(crate) struct MetricsSnapshot(Registry);

impl MetricsSnapshot {
    /// Adds a gauge.
    pub(super) fn gauge(&self, name: &str, help: &str, value: u64) {
        let gauge = IntGauge::new(name, help).expect(VALID_NAMES);
        gauge.set(saturating_i64(value));
        self.add(gauge);
    }

    /// Adds a gauge with one series per value of `label`. Values with the same label are summed.
    pub(super) fn gauges<L: AsRef<str>>(
        &self,
        name: &str,
        help: &str,
        label: &str,
        values: impl IntoIterator<Item = (L, u64)>,
    ) {
        let gauges = IntGaugeVec::new(Opts::new(name, help), &[label]).expect(VALID_NAMES);
        for (of, value) in values {
            gauges.with_label_values(&[of.as_ref()]).add(saturating_i64(value));
        }
        self.add(gauges);
    }

    /// Adds a counter, which only increases until the daemon restarts.
    pub(super) fn counter(&self, name: &str, help: &str, value: u64) {
        let counter = IntCounter::new(name, help).expect(VALID_NAMES);
        counter.inc_by(value);
        self.add(counter);
    }

    /// Adds a counter of seconds, given in milliseconds.
    pub(super) fn seconds_counter(&self, name: &str, help: &str, milliseconds: i64) {
        let counter = Counter::new(name, help).expect(VALID_NAMES);
        counter.inc_by(Duration::from_millis(milliseconds.unsigned_abs()).as_secs_f64());
        self.add(counter);
    }

    /// Adds `cairn_build_info` with the version and the kind of daemon.
    pub(super) fn build_info(&self, daemon: &str) {
        let name = Opts::new("cairn_build_info", "Always 1; the labels give the version and the kind of daemon");
        let info = IntGaugeVec::new(name, &["version", "daemon"]).expect(VALID_NAMES);
        info.with_label_values(&[VERSION, daemon]).set(1);
        self.add(info);
    }

    pub(super) fn into_families(self) -> Vec<MetricFamily> {
        self.0.gather()
    }

    fn add(&self, metric: impl Collector + 'static) {
        self.0.register(Box::new(metric)).expect(VALID_NAMES);
    }
}

fn saturating_i64(value: u64) -> i64 {
    i64::try_from(value).unwrap_or(i64::MAX)
}
