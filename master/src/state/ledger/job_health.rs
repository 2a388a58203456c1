//! Tracks the background jobs that keep failing, for the cluster's health.

use std::collections::BTreeMap;
use std::time::Duration;

use cairn_proto::{Refusal, wire};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::state::failure::{Failure, StateError};

/// A job is reported after this many consecutive failures, if they span the period for the kind of the latest one.
const MIN_FAILURES: u32 = 3;
/// The period for errors that a retry is unlikely to cure.
const FAULT_PERIOD: Duration = Duration::from_secs(5);
/// The period for errors that elections, conflicts and load cause too.
const TRANSIENT_PERIOD: Duration = Duration::from_mins(2);

/// The consecutive failures of one job.
struct Streak {
    since: Instant,
    failures: u32,
    report: Option<wire::FailingJob>,
}

/// The jobs whose latest attempt failed, by name.
#[derive(Default)]
pub(crate) struct JobHealth(Mutex<BTreeMap<&'static str, Streak>>);

impl JobHealth {
    /// Records the result of an attempt of `job`, and logs an error.
    pub(crate) fn record<T>(&self, job: &'static str, result: &Result<T, Failure>) {
        let Err(error) = result else { return self.record_success(job) };
        tracing::warn!(job, %error, "a background job failed; retrying");
        let (period, next_step) = match error {
            Failure::State(StateError::Damaged(_)) => (FAULT_PERIOD, "run cairn fsck"),
            Failure::State(StateError::Read(_)) => (FAULT_PERIOD, "check the elected master's disk"),
            Failure::Refused(Refusal::NoSpace { .. }) => (FAULT_PERIOD, "free or add disk space"),
            Failure::Refused(_) | Failure::Commit(_) | Failure::TooLarge => {
                (TRANSIENT_PERIOD, "check the elected master's log")
            }
        };
        self.add_failure(job, error.to_string(), next_step, period);
    }

    /// Ends the failures of `job`.
    pub(crate) fn record_success(&self, job: &'static str) {
        self.0.lock().remove(job);
    }

    /// Records a failure that needs an administrator. `next_step` is public, so it must not name a key.
    pub(crate) fn record_fault(&self, job: &'static str, cause: String, next_step: &str) {
        self.add_failure(job, cause, next_step, FAULT_PERIOD);
    }

    fn add_failure(&self, job: &'static str, cause: String, next_step: &str, period: Duration) {
        let mut jobs = self.0.lock();
        let streak = jobs.entry(job).or_insert_with(|| Streak { since: Instant::now(), failures: 0, report: None });
        streak.failures = streak.failures.saturating_add(1);
        if streak.failures >= MIN_FAILURES && streak.since.elapsed() >= period {
            let (job, next_step) = (job.to_owned(), next_step.to_owned());
            streak.report = Some(wire::FailingJob { job, cause, next_step, failing_s: 0, failures: streak.failures });
        }
    }

    /// Returns the jobs that keep failing.
    pub(crate) fn failing(&self) -> Vec<wire::FailingJob> {
        let report = |streak: &Streak| {
            Some(wire::FailingJob { failing_s: streak.since.elapsed().as_secs(), ..streak.report.clone()? })
        };
        self.0.lock().values().filter_map(report).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::{FAULT_PERIOD, Failure, JobHealth, TRANSIENT_PERIOD};
    use crate::store::CommitError;

    #[tokio::test(start_paused = true)]
    async fn only_lasting_failures_are_reported_until_a_success() {
        let (jobs, deposed) = (JobHealth::default(), Err::<(), Failure>(CommitError::Deposed.into()));
        let failing = || jobs.failing().into_iter().map(|one| one.job).collect::<Vec<_>>();
        for _ in 0..3 {
            assert!(failing().is_empty());
            jobs.record("transient", &deposed);
            jobs.record_fault("faulty", String::new(), "");
            tokio::time::advance(FAULT_PERIOD).await;
        }
        assert_eq!(failing(), ["faulty"]);
        tokio::time::advance(TRANSIENT_PERIOD).await;
        jobs.record("transient", &deposed);
        jobs.record("faulty", &Ok(()));
        assert_eq!(failing(), ["transient"]);
    }
}
