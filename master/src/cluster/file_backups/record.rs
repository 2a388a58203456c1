//! The state of one target's schedule, and the decisions about it.

use std::time::Duration;

use cairn_proto::wire::{FileBackupEvent, FileBackupStatus, ReportFileBackupRequest};

use crate::state::cluster_clock::Deadline;

/// The first and the longest pause after a failure. It doubles with each, and never exceeds the interval.
const FIRST_PAUSE: Duration = Duration::from_secs(30);
const MAX_PAUSE: Duration = Duration::from_mins(15);
/// Number of failed runs, checks or prunes in a row that degrade the health. One may be only an election or a restart.
pub(super) const REPORTED_FAILURES: u32 = 2;
const SILENT_MESSAGE: &str = "the host has stopped reporting; check its server";

pub(super) struct Now<'a> {
    pub(super) stamp: Deadline,
    /// Returns the time since an earlier stamp.
    pub(super) since: &'a dyn Fn(Deadline) -> Duration,
}

impl Now<'_> {
    pub(super) fn before(&self, ms: u64) -> Deadline {
        Deadline { date_ms: self.stamp.date_ms.saturating_sub(ms), run_ms: self.stamp.run_ms.saturating_sub(ms) }
    }
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Record {
    #[prost(string, tag = "1")]
    pub(super) target: String,
    #[prost(uint64, tag = "2")]
    interval_ms: u64,
    /// The end of the last complete run, or the creation of the record.
    #[prost(message, required, tag = "3")]
    completed: Deadline,
    /// The duration of that run; `None` if there was none.
    #[prost(uint64, optional, tag = "4")]
    duration_ms: Option<u64>,
    #[prost(string, tag = "5")]
    pub(super) running_on: String,
    /// The failures since the last complete run, and the time and the host of the latest.
    #[prost(uint32, tag = "6")]
    failures: u32,
    #[prost(message, required, tag = "7")]
    failed: Deadline,
    #[prost(string, tag = "8")]
    failed_on: String,
    #[prost(string, tag = "9")]
    error: String,
}

impl Record {
    pub(super) fn new(target: &str, now: &Now<'_>) -> Self {
        Self { target: target.to_owned(), completed: now.stamp, ..Self::default() }
    }

    pub(super) fn interval(&self) -> Duration {
        Duration::from_millis(self.interval_ms)
    }

    /// Returns the time since the start of the last complete run, whose moment a restore would return to.
    fn age(&self, now: &Now<'_>) -> Option<Duration> {
        self.duration_ms.map(|duration| (now.since)(self.completed).saturating_add(Duration::from_millis(duration)))
    }

    /// With a time of day, a run is due at that time and at each multiple of the interval from it.
    fn is_due(&self, at_s: Option<u32>, now: &Now<'_>) -> bool {
        let (Some(age), Some(duration_ms)) = (self.age(now), self.duration_ms) else { return true };
        let Some(at_s) = at_s else { return age >= self.interval() };
        let slot = |date_ms: u64| date_ms.saturating_sub(u64::from(at_s) * 1000) / self.interval_ms.max(1);
        // A date that has stepped back must not suspend the backups.
        slot(now.stamp.date_ms) > slot(self.completed.date_ms.saturating_sub(duration_ms))
            || age >= self.interval().saturating_mul(3) / 2
    }

    /// The host that has failed waits twice as long, so that another one gets the next run.
    fn may_start(&self, host: &str, at_s: Option<u32>, now: &Now<'_>) -> bool {
        let doubled = FIRST_PAUSE.saturating_mul(2_u32.saturating_pow(self.failures.saturating_sub(1)));
        let pause = doubled.min(MAX_PAUSE).min(self.interval()) * if self.failed_on == host { 2 } else { 1 };
        self.running_on.is_empty()
            && self.is_due(at_s, now)
            && (self.failures == 0 || (now.since)(self.failed) >= pause)
    }

    fn fail(&mut self, host: String, error: &str, now: &Now<'_>) {
        self.error = format!("on {host}: {error}");
        (self.failures, self.failed, self.failed_on) = (self.failures.saturating_add(1), now.stamp, host);
    }

    /// Records an event. `is_silent` tells that the running host, if any, has not reported for too long.
    pub(super) fn apply(&mut self, report: &ReportFileBackupRequest, is_silent: bool, now: &Now<'_>) {
        let (host, event) = (&report.host, report.event());
        // An idle host that should be running has restarted, or has missed its assignment.
        if self.running_on == *host && event != FileBackupEvent::Running {
            self.running_on.clear();
        } else if is_silent && !self.running_on.is_empty() && self.running_on != *host {
            let silent = std::mem::take(&mut self.running_on);
            self.fail(silent, SILENT_MESSAGE, now);
        }
        match event {
            FileBackupEvent::Idle => {
                self.interval_ms = report.interval_ms;
                if self.may_start(host, report.options.and_then(|options| options.at_s), now) {
                    self.running_on.clone_from(host);
                }
            }
            FileBackupEvent::Started => self.interval_ms = report.interval_ms,
            FileBackupEvent::Running if self.running_on.is_empty() && !report.is_unassigned => {
                self.running_on.clone_from(host);
            }
            FileBackupEvent::Completed
                if self.age(now).is_none_or(|age| age.as_millis() >= report.duration_ms.into()) =>
            {
                (self.completed, self.duration_ms, self.failures) = (now.stamp, Some(report.duration_ms), 0);
                self.error.clone_from(&report.error);
            }
            FileBackupEvent::Failed => self.fail(host.clone(), &report.error, now),
            _ => {}
        }
    }

    /// `added` is the start of the last complete run outside the schedule.
    pub(super) fn status(&self, is_silent: bool, added: Option<Deadline>, now: &Now<'_>) -> FileBackupStatus {
        let age = self.age(now).into_iter().chain(added.map(now.since)).min();
        let (is_abandoned, is_due) =
            (is_silent && !self.running_on.is_empty(), age.is_none_or(|age| age >= self.interval()));
        let has_missed_a_run = age.unwrap_or_else(|| (now.since)(self.completed)) > self.interval().saturating_mul(2);
        FileBackupStatus {
            target: self.target.clone(),
            interval_s: self.interval().as_secs(),
            age_s: age.map(|age| age.as_secs()),
            running_on: if is_abandoned { String::new() } else { self.running_on.clone() },
            error: if is_abandoned { format!("on {}: {SILENT_MESSAGE}", self.running_on) } else { self.error.clone() },
            overdue: has_missed_a_run || (is_due && self.failures >= REPORTED_FAILURES),
            ..FileBackupStatus::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use cairn_proto::wire::FileBackupEvent::{self, Completed, Failed, Idle, Running};

    use super::{Deadline, Duration, Now, Record, ReportFileBackupRequest};

    /// Applies events at times in seconds, with an interval of 1000 s and runs of 10 s. Each event has the expected
    /// running host, and whether the backup is overdue after it.
    fn check(events: &[(u64, &str, FileBackupEvent, &str, bool)], silent_at: u64) {
        let mut record = None;
        for &(seconds, host, event, running_on, overdue) in events {
            let stamp = Deadline { date_ms: seconds * 1000, run_ms: 0 };
            let now = Now { stamp, since: &|earlier| Duration::from_millis(stamp.date_ms - earlier.date_ms) };
            let (host, event) = (host.to_owned(), event.into());
            let report = ReportFileBackupRequest {
                host,
                event,
                interval_ms: 1_000_000,
                duration_ms: 10_000,
                ..Default::default()
            };
            let record = record.get_or_insert_with(|| Record::new("s3://t", &now));
            record.apply(&report, seconds == silent_at, &now);
            let status = record.status(false, None, &now);
            assert_eq!((&*status.running_on, status.overdue), (running_on, overdue), "at {seconds} s");
        }
    }

    #[test]
    fn time_of_day_decides_when_a_run_is_due() {
        let date = |hour: u64| Deadline { date_ms: hour * 3_600_000, run_ms: 0 };
        let record = Record { interval_ms: 86_400_000, completed: date(40), duration_ms: Some(1), ..Record::default() };
        let is_due = |hour, at_s| {
            let since = |earlier: Deadline| Duration::from_millis(date(hour).date_ms - earlier.date_ms);
            record.is_due(at_s, &Now { stamp: date(hour), since: &since })
        };
        assert_eq!([49, 50].map(|hour| is_due(hour, Some(7200))), [false, true]);
        assert_eq!([63, 64].map(|hour| is_due(hour, None)), [false, true]);
    }

    #[test]
    fn one_host_runs_in_each_interval() {
        let first = [(1, "a", Idle, "a", false), (2, "b", Idle, "a", false), (11, "a", Completed, "", false)];
        let later = [(1000, "b", Idle, "", false), (1001, "b", Idle, "b", false), (2002, "b", Running, "b", true)];
        check(&[&first[..], &later, &[(2003, "b", Completed, "", false)]].concat(), 0);
    }

    #[test]
    fn another_host_follows_a_failure_and_two_failures_are_overdue() {
        let first = [(1, "a", Idle, "a", false), (10, "a", Failed, "", false), (39, "b", Idle, "", false)];
        let second = [(40, "a", Idle, "", false), (41, "b", Idle, "b", false), (50, "b", Failed, "", true)];
        check(&[&first[..], &second, &[(110, "a", Idle, "a", true), (120, "a", Completed, "", false)]].concat(), 0);
    }

    #[test]
    fn silent_host_loses_its_run_but_its_result_counts() {
        let taken = [(1, "a", Idle, "a", false), (60, "b", Idle, "", false), (90, "b", Idle, "b", false)];
        check(&[&taken[..], &[(95, "a", Completed, "b", false), (99, "b", Failed, "", false)]].concat(), 60);
    }
}
