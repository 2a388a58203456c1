//! The runner of the elected master's background jobs.

use std::future::pending;
use std::time::Duration;

use tokio::task::{JoinSet, yield_now};
use tokio::time::sleep;
use tonic::async_trait;

use crate::state::failure::Failure;
use crate::state::ledger::Ledger;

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
}

impl JobSpec {
    /// Describes a job that starts immediately. The log and the status report its failures under `name`.
    pub(crate) fn new(name: &'static str, retry_delay: Duration) -> Self {
        Self { name, retry_delay, first_delay: Duration::ZERO }
    }

    /// Adds a pause before the first round.
    pub(crate) fn delayed(self, first_delay: Duration) -> Self {
        Self { first_delay, ..self }
    }
}

/// Runs each job in its own task, until the runner is stopped or dropped.
#[must_use]
pub(crate) struct JobRunner {
    ledger: Ledger,
    tasks: JoinSet<()>,
}

impl JobRunner {
    /// Creates a runner that records the results of rounds in [`Ledger::jobs`].
    pub(crate) fn new(ledger: Ledger) -> Self {
        Self { ledger, tasks: JoinSet::new() }
    }

    pub(crate) fn start(&mut self, job: impl Job + 'static) {
        self.tasks.spawn(run(self.ledger.clone(), Box::new(job)));
    }

    /// Cancels all jobs, and waits until they are dropped.
    pub(crate) async fn stop(mut self) {
        self.tasks.shutdown().await;
    }
}

async fn run(ledger: Ledger, mut job: Box<dyn Job>) {
    let first_delay = job.spec().first_delay;
    if !first_delay.is_zero() {
        pause(job.as_mut(), first_delay).await;
    }
    loop {
        let result = job.work().await;
        let spec = job.spec();
        ledger.jobs().record(spec.name, &result);
        pause(job.as_mut(), result.unwrap_or(spec.retry_delay)).await;
    }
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

    use super::{Duration, Failure, Job, JobRunner, JobSpec, async_trait};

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
