//! The runner of the elected master's background jobs.

use std::future::pending;
use std::ops::RangeInclusive;
use std::time::Duration;

use tokio::task::{JoinSet, yield_now};
use tokio::time::{Instant, sleep};
use tonic::async_trait;

use crate::state::failure::Failure;
use crate::state::ledger::Ledger;

/// Interval between the times at which the pauses of polling jobs end, so that the jobs share their wake-ups.
const BEAT: Duration = Duration::from_millis(500);
/// The pauses that count as polling. A round may deduct its own duration from one beat.
const POLLING_PAUSES: RangeInclusive<Duration> = Duration::from_millis(450)..=Duration::from_secs(1);

/// Background work that runs in rounds. When the lease ends, a job is dropped at any `await`, as in a crash.
#[async_trait]
pub(crate) trait Job: Send {
    /// Returns the job's name and delays.
    fn spec(&self) -> JobSpec;

    /// Runs one round, and returns the pause before the next.
    async fn work(&mut self) -> Result<Duration, Failure>;

    /// Waits for an event that ends the pause early. Must be cancellation safe.
    async fn wake(&mut self) {
        pending::<()>().await;
    }
}

/// The name and the delays of a job.
pub(crate) struct JobSpec {
    name: &'static str,
    retry_delay: Duration,
    first_delay: Duration,
    is_exact: bool,
}

impl JobSpec {
    /// Describes a job that starts immediately. The log and the status report its failures under `name`.
    pub(crate) fn new(name: &'static str, retry_delay: Duration) -> Self {
        Self { name, retry_delay, first_delay: Duration::ZERO, is_exact: false }
    }

    /// Adds a pause before the first round.
    pub(crate) fn delayed(self, first_delay: Duration) -> Self {
        Self { first_delay, ..self }
    }

    /// Keeps the job's pauses from being moved to the nearest [`BEAT`].
    pub(crate) fn exact(self) -> Self {
        Self { is_exact: true, ..self }
    }
}

/// Runs each job in its own task, until the runner is stopped or dropped.
#[must_use]
pub(crate) struct JobRunner {
    ledger: Ledger,
    tasks: JoinSet<()>,
    first_beat: Instant,
}

impl JobRunner {
    /// Creates a runner that records the results of rounds in [`Ledger::jobs`].
    pub(crate) fn new(ledger: Ledger) -> Self {
        Self { ledger, tasks: JoinSet::new(), first_beat: Instant::now() }
    }

    pub(crate) fn start(&mut self, job: impl Job + 'static) {
        self.tasks.spawn(run(self.ledger.clone(), Box::new(job), self.first_beat));
    }

    /// Cancels all jobs, and waits until they are dropped.
    pub(crate) async fn stop(mut self) {
        self.tasks.shutdown().await;
    }
}

async fn run(ledger: Ledger, mut job: Box<dyn Job>, first_beat: Instant) {
    let first_delay = job.spec().first_delay;
    if !first_delay.is_zero() {
        pause(job.as_mut(), first_delay).await;
    }
    loop {
        let result = job.work().await;
        let spec = job.spec();
        ledger.jobs().record(spec.name, &result);
        let wanted = result.unwrap_or(spec.retry_delay);
        pause(job.as_mut(), if spec.is_exact { wanted } else { on_beat(wanted, first_beat.elapsed()) }).await;
    }
}

/// Returns the pause that ends at the beat nearest to the end of a `wanted` polling pause, or any other pause
/// unchanged. `elapsed` is the time since the first beat.
fn on_beat(wanted: Duration, elapsed: Duration) -> Duration {
    if !POLLING_PAUSES.contains(&wanted) {
        return wanted;
    }
    let latest = wanted + BEAT / 2;
    let excess = (elapsed + latest).as_nanos() % BEAT.as_nanos();
    latest.saturating_sub(Duration::from_nanos(excess.try_into().expect("it is less than a beat")))
}

async fn pause(job: &mut dyn Job, duration: Duration) {
    // Even an empty sleep lasts until the timer's next millisecond.
    let elapsed = async { if duration.is_zero() { yield_now().await } else { sleep(duration).await } };
    tokio::select! {
        biased;
        () = job.wake() => {}
        () = elapsed => {}
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use cairn_proto::Refusal;
    use tokio::sync::{Notify, mpsc};
    use tokio::time::Instant;

    use super::{Duration, Failure, Job, JobRunner, JobSpec, async_trait, on_beat};

    /// Fails its first three rounds, and reports the time of each round.
    struct Flaky {
        rounds: u32,
        times: mpsc::Sender<Instant>,
        wanted: Arc<Notify>,
    }

    #[async_trait]
    impl Job for Flaky {
        fn spec(&self) -> JobSpec {
            JobSpec::new("flaky", Duration::from_secs(10)).delayed(Duration::from_secs(1))
        }

        async fn work(&mut self) -> Result<Duration, Failure> {
            self.rounds += 1;
            self.times.try_send(Instant::now()).unwrap();
            if self.rounds <= 3 {
                return Err(Refusal::NoSpace { what: String::new() }.into());
            }
            Ok(Duration::from_secs(100))
        }

        async fn wake(&mut self) {
            self.wanted.notified().await;
        }
    }

    #[test]
    fn only_polling_pauses_end_on_a_beat() {
        let pause =
            |wanted, elapsed| on_beat(Duration::from_millis(wanted), Duration::from_millis(elapsed)).as_millis();
        assert_eq!([pause(500, 3), pause(497, 1003), pause(500, 400), pause(1000, 100)], [497, 497, 600, 900]);
        assert_eq!([pause(0, 3), pause(200, 3), pause(5000, 3)], [0, 200, 5000]);
    }

    #[tokio::test(start_paused = true)]
    async fn job_is_delayed_retried_reported_woken_and_stopped() {
        let (ledger, wanted, start) = (crate::fakes::ledger(), Arc::new(Notify::new()), Instant::now());
        let (mut runner, (times, mut rounds)) = (JobRunner::new(ledger.clone()), mpsc::channel(1));
        runner.start(Flaky { rounds: 0, times, wanted: Arc::clone(&wanted) });
        for expected in [(1, 0), (11, 0), (21, 1), (31, 0), (131, 0)] {
            let second = (rounds.recv().await.unwrap() - start).as_secs();
            assert_eq!((second, ledger.jobs().failing().len()), expected);
        }
        wanted.notify_one();
        assert_eq!((rounds.recv().await.unwrap() - start).as_secs(), 131);
        runner.stop().await;
        assert!(rounds.is_closed());
    }
}
