use std::time::Duration;

use cairn_health::{Health, Level, OperatorStep, Requirement, probed_health, settled_status};
use cairn_proto::wire::StatusScope;
use cairn_report::{ExitStatus, Failure, exact_duration};
use clap::Args;
use serde::Serialize;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep, timeout_at};

use crate::connection::QueryArguments;
use crate::output::console;

/// Timeout for one status request, on any supported link.
const CHECK_TIMEOUT: Duration = cairn_proto::transport::round_trips(10);
/// The same for `--wait` until a request has failed, so that even a short wait ends with a cause.
const FIRST_CHECK_TIMEOUT: Duration = Duration::from_secs(2);
/// Poll interval for `--wait`. The masters send no notification when the cluster becomes ready.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Maximum time for which `--redundant` without `--wait` waits for disks to wake. A node reports a hang sooner.
const WAKE_TIMEOUT: Duration = Duration::from_secs(45);
/// Time before the first message about what `--wait --redundant` waits for, and the minimum time between two.
const FIRST_MESSAGE_DELAY: Duration = Duration::from_secs(1);
const MESSAGE_INTERVAL: Duration = Duration::from_secs(5);

/// Arguments of `cairn ready`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  cairn ready\n  cairn ready --wait --redundant --timeout 1h")]
pub(crate) struct ReadyArguments {
    /// Wait until the cluster accepts writes and open files have rebuilt the chunks lost in node restarts
    #[arg(long)]
    wait: bool,

    /// Also require full redundancy: new files survive the loss of a disk, every master and node responds, no chunk is
    /// missing or poorly spread, and no file needs `cairn recode --exposed`. Use this between the steps of a rolling
    /// restart. It wakes and probes sleeping disks. With --wait, it prints what it waits for, and stops early if only
    /// an operator can help
    #[arg(long)]
    redundant: bool,

    /// With --redundant, succeed although the loss of one disk loses data, as in a cluster on a single disk
    #[arg(long, requires = "redundant")]
    accept_no_tolerance: bool,

    /// Maximum time to wait
    #[arg(long, value_name = "TIME", default_value = "30s", requires = "wait")]
    #[arg(value_parser = cairn_proto::values::duration)]
    timeout: Duration,

    #[command(flatten)]
    query: QueryArguments,
}

/// JSON output of `cairn ready`.
#[derive(Debug, Serialize)]
struct Readiness {
    ready: bool,
    reason: Option<String>,
    /// Problems that do not prevent readiness. Empty if the cluster is not ready.
    warnings: Vec<String>,
    /// Cluster health; null if the status request failed.
    health: Option<Health>,
}

/// The result of one request for the health.
struct Check {
    health: Health,
    operator_step: Option<OperatorStep>,
    /// Whether the probe of a disk that may sleep is still running.
    awaits_disks: bool,
}

/// What `--wait --redundant` has seen and printed.
struct Wait {
    printed: String,
    next_message: Instant,
    /// The problem that only an operator can end, at its smallest, and the time since which it has made no progress.
    stuck: Option<(OperatorStep, Instant)>,
}

impl Wait {
    fn new(now: Instant) -> Self {
        Self { printed: String::new(), next_message: now + FIRST_MESSAGE_DELAY, stuck: None }
    }

    /// Returns whether a message with `reason` is due.
    fn must_print(&mut self, reason: &str, now: Instant) -> bool {
        let is_due = reason != self.printed && now >= self.next_message;
        if is_due {
            (self.printed, self.next_message) = (reason.to_owned(), now + MESSAGE_INTERVAL);
        }
        is_due
    }

    /// Records the `step` of a check, and returns whether it has lasted for its delay. A count that a writer raises is
    /// no progress.
    fn is_futile(&mut self, step: Option<&OperatorStep>, now: Instant) -> bool {
        self.stuck.take_if(|(old, _)| step.is_none_or(|step| step.kind != old.kind || step.count < old.count));
        step.is_some_and(|step| now - self.stuck.get_or_insert_with(|| (step.clone(), now)).1 >= step.delay)
    }
}

impl ReadyArguments {
    pub(crate) async fn run(self) -> Result<ExitStatus, Failure> {
        let (health, failure) = match if self.wait { self.wait_ready().await } else { self.check_awake().await } {
            Ok(Check { health, operator_step, .. }) => {
                let step = operator_step.filter(|_| self.wait && self.redundant).map(|step| step.message);
                let blocker = step.or_else(|| health.blocker(self.requirement()));
                (Some(health), blocker.map(Failure::NotReady))
            }
            Err(failure) => (None, Some(failure)),
        };
        let ready = health.as_ref().filter(|_| failure.is_none());
        if self.query.json {
            let warnings = ready.iter().flat_map(|health| health.messages()).map(str::to_owned).collect();
            let reason = failure.as_ref().map(ToString::to_string);
            console::json(&Readiness { ready: failure.is_none(), reason, warnings, health })?;
        } else if let Some(health) = ready {
            console::line("ready")?;
            if health.level() != Level::Healthy {
                console::message(format_args!(
                    "cairn: ready: writes work, but the cluster is {}",
                    health.level().name()
                ));
            }
            for warning in health.messages() {
                console::message(format_args!("cairn: ready: {warning}"));
            }
        }
        failure.map_or(Ok(ExitStatus::Done), Err)
    }

    fn requirement(&self) -> Requirement {
        match (self.redundant, self.wait) {
            (true, _) if self.accept_no_tolerance => Requirement::FullRedundancy,
            (true, _) => Requirement::DiskTolerance,
            (false, true) => Requirement::OpenFilesRestored,
            (false, false) => Requirement::Writes,
        }
    }

    /// Polls until the requirement is met, or only an operator can meet it. Returns the last result at the timeout.
    async fn wait_ready(&self) -> Result<Check, Failure> {
        let (deadline, mut wait) = (Instant::now() + self.timeout, Wait::new(Instant::now()));
        let mut ticks = interval(POLL_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut last =
            Err(Failure::NotReady(format!("no response from the masters within {}", exact_duration(self.timeout))));
        let mut limit = FIRST_CHECK_TIMEOUT;
        loop {
            let poll = async {
                ticks.tick().await;
                self.check(limit).await
            };
            let Ok(result) = timeout_at(deadline, poll).await else { return last };
            if result.is_err() {
                limit = CHECK_TIMEOUT;
            }
            let (reason, step) = match &result {
                Ok(check) => (check.health.blocker(self.requirement()), check.operator_step.as_ref()),
                Err(failure) => (is_transient(failure).then(|| failure.to_string()), None),
            };
            let now = Instant::now();
            let Some(reason) = reason.filter(|_| now < deadline) else { return result };
            if self.redundant && wait.is_futile(step, now) {
                console::message(format_args!("cairn: ready: stopped waiting, because only an operator can help"));
                return result;
            }
            if self.redundant && wait.must_print(&reason, now) {
                console::message(format_args!("cairn: ready: waiting: {reason}"));
            }
            last = result;
        }
    }

    /// Checks once, but waits for the probes of sleeping disks.
    async fn check_awake(&self) -> Result<Check, Failure> {
        let deadline = Instant::now() + WAKE_TIMEOUT;
        loop {
            let check = self.check(CHECK_TIMEOUT).await?;
            if !check.awaits_disks || Instant::now() >= deadline {
                return Ok(check);
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn check(&self, limit: Duration) -> Result<Check, Failure> {
        let client = self.query.cluster.connect_within("ready", limit).await?;
        let scope = StatusScope::Health;
        let status = if self.wait { client.status_for(scope).await } else { settled_status(&client, scope).await };
        let check = async {
            let status = status?;
            let (health, awaits_disks) = probed_health(&client, &status, self.requirement()).await?;
            Ok(Check { health, operator_step: OperatorStep::of(&status, self.requirement()), awaits_disks })
        };
        let check = check.await;
        client.close().await;
        check
    }
}

fn is_transient(failure: &Failure) -> bool {
    matches!(failure.exit_status(), ExitStatus::NotReady | ExitStatus::Unreachable)
        && !matches!(failure, Failure::NoMasters(_))
}

#[cfg(test)]
mod tests {
    use super::{Duration, Instant, OperatorStep, Readiness, Wait};

    #[test]
    fn wait_is_futile_only_after_the_same_step_has_lasted_for_its_delay() {
        let (start, delay) = (Instant::now(), Duration::from_secs(10));
        let mut wait = Wait::new(start);
        for (second, count, expected) in [
            (0, Some(2), false),
            (9, Some(1), false),
            (18, Some(1), false),
            (19, None, false),
            (20, Some(1), false),
            (24, Some(3), false),
            (27, Some(2), false),
            (30, Some(4), true),
        ] {
            let kind = cairn_health::ProblemKind::FilesExposed;
            let step = count.map(|count| OperatorStep { kind, count, message: format!("{count} files"), delay });
            assert_eq!(wait.is_futile(step.as_ref(), start + Duration::from_secs(second)), expected, "{second}");
        }
    }

    #[test]
    fn json_fields_are_stable() {
        let readiness = Readiness { ready: false, reason: Some("why".to_owned()), warnings: Vec::new(), health: None };
        let json = serde_json::to_string(&readiness).unwrap();
        assert_eq!(json, r#"{"ready":false,"reason":"why","warnings":[],"health":null}"#);
    }
}
