use std::time::Duration;
use std::{fs, io};

use cairn_proto::VERSION;
use nix::sys::resource::{Resource, UsageWho, getrlimit, getrusage};
use nix::sys::time::TimeValLike;
use nix::unistd::{SysconfVar, sysconf};
use procfs_core::FromRead;
use procfs_core::process::StatM;
use prometheus::core::Collector;
use prometheus::proto::MetricFamily;
use prometheus::{Counter, IntCounter, IntGauge, IntGaugeVec, Opts, Registry};

const VALID_NAMES: &str = "metric names are valid and unique";

/// A snapshot of metrics. Each scrape builds a new snapshot, so that stale label values disappear.
#[derive(Debug, Default)]
pub struct MetricsSnapshot(Registry);

impl MetricsSnapshot {
    /// Adds a gauge.
    pub(crate) fn gauge(&self, name: &str, help: &str, value: u64) {
        let gauge = IntGauge::new(name, help).expect(VALID_NAMES);
        gauge.set(saturating_i64(value));
        self.add(gauge);
    }

    /// Adds a gauge with one series per value of `label`. Values with the same label are summed.
    pub(crate) fn gauges<L: AsRef<str>>(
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
    pub(crate) fn counter(&self, name: &str, help: &str, value: u64) {
        let counter = IntCounter::new(name, help).expect(VALID_NAMES);
        counter.inc_by(value);
        self.add(counter);
    }

    /// Adds a counter of seconds, given in milliseconds.
    pub(crate) fn seconds_counter(&self, name: &str, help: &str, milliseconds: i64) {
        let counter = Counter::new(name, help).expect(VALID_NAMES);
        counter.inc_by(Duration::from_millis(milliseconds.unsigned_abs()).as_secs_f64());
        self.add(counter);
    }

    /// Creates a snapshot with `cairn_build_info`, which gives the version and the kind of daemon.
    pub(crate) fn of_daemon(daemon: &str) -> Self {
        let name = Opts::new("cairn_build_info", "Always 1; the labels give the version and the kind of daemon");
        let info = IntGaugeVec::new(name, &["version", "daemon"]).expect(VALID_NAMES);
        info.with_label_values(&[VERSION, daemon]).set(1);
        let snapshot = Self::default();
        snapshot.add(info);
        snapshot
    }

    pub(crate) fn into_families(self) -> Vec<MetricFamily> {
        self.0.gather()
    }

    fn add(&self, metric: impl Collector + 'static) {
        self.0.register(Box::new(metric)).expect(VALID_NAMES);
    }
}

fn saturating_i64(value: u64) -> i64 {
    i64::try_from(value).unwrap_or(i64::MAX)
}

/// Memory statistics of this process.
const MEMORY_FILE: &str = "/proc/self/statm";
/// Directory with one entry per open file descriptor.
const FD_DIRECTORY: &str = "/proc/self/fd";

/// Adds the standard Prometheus process metrics. The `prometheus` crate's own collector is not used because its
/// dependencies take a minute to compile.
pub(crate) fn add_process_metrics(snapshot: &MetricsSnapshot) {
    if let Err(error) = try_add_process_metrics(snapshot) {
        tracing::debug!(%error, "cannot collect process metrics");
    }
}

fn try_add_process_metrics(snapshot: &MetricsSnapshot) -> io::Result<()> {
    let used = getrusage(UsageWho::RUSAGE_SELF)?;
    let milliseconds = (used.user_time() + used.system_time()).num_milliseconds();
    snapshot.seconds_counter("process_cpu_seconds_total", "Total user and system CPU time in seconds", milliseconds);
    let open = fs::read_dir(FD_DIRECTORY)?.count() as u64;
    snapshot.gauge("process_open_fds", "Number of open file descriptors", open);
    snapshot.gauge("process_max_fds", "Maximum number of open file descriptors", getrlimit(Resource::RLIMIT_NOFILE)?.0);
    let pages = StatM::from_file(MEMORY_FILE).map_err(io::Error::other)?.resident;
    let page_bytes = sysconf(SysconfVar::PAGE_SIZE)?.and_then(|bytes| u64::try_from(bytes).ok());
    let resident = pages * page_bytes.ok_or_else(|| io::Error::other("the page size is unknown"))?;
    snapshot.gauge("process_resident_memory_bytes", "Resident memory size in bytes", resident);
    Ok(())
}
