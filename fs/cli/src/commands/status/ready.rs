use std::time::Duration;

use cairn_health::{Health, Level, Requirement, confirmed_health, settled_status};
use cairn_proto::wire::StatusScope;
use cairn_report::{ExitStatus, Failure, exact_duration};
use clap::Args;
use serde::Serialize;
use tokio::time::{Instant, MissedTickBehavior, interval, timeout_at};

use crate::connection::QueryArguments;
use crate::output::console;

/// Timeout for one status request.
const CHECK_TIMEOUT: Duration = Duration::from_secs(2);
/// Poll interval for `--wait`. The masters send no notification when the cluster becomes ready.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Arguments of `cairn ready`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  cairn ready\n  cairn ready --wait --redundant --timeout 1h")]
pub(crate) struct ReadyArguments {
    /// Wait until the cluster accepts writes and open files have rebuilt the chunks lost in node restarts
    #[arg(long)]
    wait: bool,

    /// Also require full redundancy: every master and node responds, no chunk is missing or poorly spread, and no
    /// file needs `cairn recode --exposed`. Use this between the steps of a rolling restart
    #[arg(long)]
    redundant: bool,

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

impl ReadyArguments {
    pub(crate) async fn run(self) -> Result<ExitStatus, Failure> {
        let (health, failure) = match if self.wait { self.wait_ready().await } else { self.health().await } {
            Ok(health) => {
                let blocker = health.blocker(self.requirement());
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
            (true, _) => Requirement::FullRedundancy,
            (false, true) => Requirement::OpenFilesRestored,
            (false, false) => Requirement::Writes,
        }
    }

    /// Polls until the requirement is met. Returns the last result at the timeout.
    async fn wait_ready(&self) -> Result<Health, Failure> {
        let deadline = Instant::now() + self.timeout;
        let mut ticks = interval(POLL_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut last =
            Err(Failure::NotReady(format!("no response from the masters within {}", exact_duration(self.timeout))));
        loop {
            let poll = async {
                ticks.tick().await;
                self.health().await
            };
            let Ok(result) = timeout_at(deadline, poll).await else { return last };
            let is_final = match &result {
                Ok(health) => health.blocker(self.requirement()).is_none(),
                Err(failure) => !is_transient(failure),
            };
            if is_final || Instant::now() >= deadline {
                return result;
            }
            last = result;
        }
    }

    async fn health(&self) -> Result<Health, Failure> {
        let client = self.query.cluster.connect_within("ready", CHECK_TIMEOUT).await?;
        let scope = StatusScope::Health;
        let status = if self.wait { client.status_for(scope).await } else { settled_status(&client, scope).await };
        let health = confirmed_health(&client, status, self.requirement()).await;
        client.close().await;
        Ok(health?)
    }
}

fn is_transient(failure: &Failure) -> bool {
    matches!(failure.exit_status(), ExitStatus::NotReady | ExitStatus::Unreachable)
        && !matches!(failure, Failure::NoMasters(_))
}

#[cfg(test)]
mod tests {
    use super::Readiness;

    #[test]
    fn json_fields_are_stable() {
        let readiness = Readiness { ready: false, reason: Some("why".to_owned()), warnings: Vec::new(), health: None };
        let json = serde_json::to_string(&readiness).unwrap();
        assert_eq!(json, r#"{"ready":false,"reason":"why","warnings":[],"health":null}"#);
    }
}
