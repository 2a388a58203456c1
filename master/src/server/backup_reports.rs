//! The servers' reports about the backups on their disks. They are not replicated, because the servers repeat them.

use std::collections::BTreeMap;
use std::time::Duration;

use cairn_proto::Refusal;
use cairn_proto::wire::{FailingJob, GetStatusResponse, HostBackups};
use parking_lot::Mutex;
use prost::Message;
use tokio::time::Instant;

/// Time after which a silent host's backups are no longer listed. Servers report every 10 s.
const REPORT_LIFETIME: Duration = Duration::from_secs(35);
/// A backup of the metadata is overdue once it has been due for its interval, but for at least this time.
pub(super) const MIN_DELAY: Duration = Duration::from_mins(1);
/// Limits of the number of reports, and of the size of each.
const MAX_REPORTS: usize = 256;
const REPORT_LIMIT_BYTES: usize = 8 << 10;

struct Report {
    backups: HostBackups,
    received: Instant,
    failing_since: Option<Instant>,
    due_since: Option<Instant>,
}

/// The latest report of each host.
#[derive(Default)]
pub(crate) struct BackupReports(Mutex<BTreeMap<String, Report>>);

impl BackupReports {
    /// Replaces the report of a host. Fails if that exceeds a limit.
    pub(crate) fn record(&self, backups: HostBackups, now: Instant) -> Result<(), Refusal> {
        let mut reports = self.0.lock();
        reports.retain(|_, report| now - report.received < REPORT_LIFETIME);
        let previous = reports.remove(&backups.host);
        if backups.host.is_empty() || backups.encoded_len() > REPORT_LIMIT_BYTES || reports.len() >= MAX_REPORTS {
            return Err(Refusal::invalid(format!(
                "cannot record the report: it needs a host and at most {REPORT_LIMIT_BYTES} bytes, and at most \
                 {MAX_REPORTS} hosts may report"
            )));
        }
        let since = previous.as_ref().and_then(|report| report.failing_since).unwrap_or(now);
        let failing_since = (!backups.error.is_empty()).then_some(since);
        let is_due = backups.disks == 0 || backups.age_s > backups.interval_s;
        let due_since = is_due.then(|| previous.and_then(|report| report.due_since).unwrap_or(now));
        reports.insert(backups.host.clone(), Report { backups, received: now, failing_since, due_since });
        Ok(())
    }

    /// Adds the recent reports to `status`, and their errors to its failing jobs.
    pub(crate) fn add_to(&self, status: &mut GetStatusResponse, now: Instant) {
        for report in self.0.lock().values().filter(|report| now - report.received < REPORT_LIFETIME) {
            let mut backups = report.backups.clone();
            backups.age_s = backups.age_s.saturating_add((now - report.received).as_secs());
            let cause = std::mem::take(&mut backups.error);
            let limit = Duration::from_secs(backups.interval_s).max(MIN_DELAY);
            backups.overdue = cause.is_empty() && report.due_since.is_some_and(|since| now - since > limit);
            status.failing_jobs.extend(report.failing_since.map(|since| FailingJob {
                failures: 0,
                job: format!("automatic backup on {}", backups.host),
                cause,
                next_step: "check that the host's disks are writable and have free space".to_owned(),
                failing_s: (now - since).as_secs(),
            }));
            status.backups.push(backups);
        }
    }
}

#[test]
fn reports_age_and_expire() {
    let (reports, start) = (BackupReports::default(), Instant::now());
    let status_after = |time| {
        let mut status = GetStatusResponse::default();
        reports.add_to(&mut status, start + time);
        status
    };
    reports.record(HostBackups::default(), start).unwrap_err();
    let failed = HostBackups { host: "a".to_owned(), age_s: 5, error: "full".to_owned(), ..HostBackups::default() };
    reports.record(failed, start).unwrap();
    let status = status_after(Duration::from_secs(2));
    assert_eq!((status.backups[0].age_s, &*status.backups[0].error, &*status.failing_jobs[0].cause), (7, "", "full"));
    assert_eq!(status_after(REPORT_LIFETIME), GetStatusResponse::default());
}

#[test]
fn backup_that_stays_due_for_an_interval_is_overdue() {
    let (reports, start) = (BackupReports::default(), Instant::now());
    for (seconds, age_s) in (0..300).step_by(10).map(|seconds| (seconds, seconds % 280)) {
        let (now, mut status) = (start + Duration::from_secs(seconds), GetStatusResponse::default());
        let backups = HostBackups { host: "a".to_owned(), disks: 1, age_s, interval_s: 100, ..HostBackups::default() };
        reports.record(backups, now).unwrap();
        reports.add_to(&mut status, now);
        assert_eq!(status.backups[0].overdue, age_s > 210, "at {seconds} s");
    }
}
