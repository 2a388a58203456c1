use std::time::Duration;

use cairn_proto::wire::GetStatusResponse;
use clap::Args;
use serde::Serialize;
use tokio::time::{Instant, MissedTickBehavior, interval, timeout_at};

use super::disk_space::{shortage, warnings};
use super::recovery::recovery_warnings;
use crate::cli::cluster::{ClusterArguments, active_and_needed_nodes};
use crate::cli::output::{ExitStatus, Failure, console};

/// Deadline of one check.
const LOOK_DEADLINE: Duration = Duration::from_secs(2);
/// Poll interval while waiting: the masters do not announce when the cluster becomes ready.
const LOOK_EVERY: Duration = Duration::from_millis(100);

/// `cairn ready`: says whether the cluster takes writes.
#[derive(Debug, Args)]
pub(crate) struct ReadyArguments {
    /// Wait until it does, and until open files have restored the chunks that restarted nodes lost
    #[arg(long)]
    wait: bool,

    /// How long to wait at most
    #[arg(long, value_name = "TIME", default_value = "30s", requires = "wait")]
    timeout: humantime::Duration,

    /// Print one JSON object
    #[arg(long)]
    json: bool,

    #[command(flatten)]
    cluster: ClusterArguments,
}

/// What `ready --json` prints.
#[derive(Debug, Serialize)]
struct Readiness {
    ready: bool,
    reason: Option<String>,
    /// What may change that soon.
    warnings: Vec<String>,
}

impl ReadyArguments {
    pub(crate) async fn run(self) -> Result<ExitStatus, Failure> {
        let result = if self.wait { self.wait_ready().await } else { self.look().await };
        let reason = result.as_ref().err().map(ToString::to_string);
        if self.json {
            let warnings = result.as_ref().map_or_else(|_| Vec::new(), Clone::clone);
            console::json(&Readiness { ready: result.is_ok(), reason, warnings })?;
        } else if let Ok(warnings) = &result {
            console::line("ready")?;
            for warning in warnings {
                console::message(format_args!("cairn: ready: {warning}"));
            }
        }
        result.map(|_| ExitStatus::Done)
    }

    async fn wait_ready(&self) -> Result<Vec<String>, Failure> {
        let deadline = Instant::now() + *self.timeout;
        let mut looks = interval(LOOK_EVERY);
        looks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut last = None;
        let waiting = async {
            loop {
                looks.tick().await;
                match self.look().await {
                    Err(failure) if failure.is_worth_waiting() => last = Some(failure),
                    result => return result,
                }
            }
        };
        match timeout_at(deadline, waiting).await {
            Ok(result) => result,
            Err(_) => Err(last.unwrap_or_else(|| Failure::NotReady(format!("no answer within {}", self.timeout)))),
        }
    }

    /// What there is to warn of, where the cluster takes writes.
    async fn look(&self) -> Result<Vec<String>, Failure> {
        let client = self.cluster.connect_within("ready", LOOK_DEADLINE).await?;
        let status = client.status().await;
        client.close().await;
        let status = status?;
        let awaited = || restoring(&status).or_else(|| unreported(&status)).filter(|_| self.wait);
        if let Some(why) = what_is_missing(&status).or_else(awaited) {
            return Err(Failure::NotReady(why));
        }
        let short = [what_is_short(&status), restoring(&status), degraded(&status)];
        Ok(short.into_iter().flatten().chain(warnings(&status.masters)).chain(recovery_warnings(&status)).collect())
    }
}

impl Failure {
    fn is_worth_waiting(&self) -> bool {
        matches!(self.exit_status(), ExitStatus::NotReady | ExitStatus::Unreachable)
            && !matches!(self, Self::NoMasters(_))
    }
}

/// Why a write in the default layout would be refused; `None` where it would be taken.
fn what_is_missing(status: &GetStatusResponse) -> Option<String> {
    if status.older_state.is_some() {
        return Some(
            "the masters' data is an older copy, and it is to be decided whether it counts: cairn status".to_owned(),
        );
    }
    if let Some(why) = shortage(status) {
        return Some(why);
    }
    let NodesForWrites { there, least, .. } = NodesForWrites::of(status);
    (there < least).then(|| format!("{there} nodes take writes, and the layout needs {least}{}", idle(status)))
}

/// What new files lack although they are taken.
fn what_is_short(status: &GetStatusResponse) -> Option<String> {
    let NodesForWrites { there, all, .. } = NodesForWrites::of(status);
    (there < all).then(|| {
        format!(
            "{there} of {all} nodes that the layout has chunks for take writes: new files can lose fewer{}",
            idle(status)
        )
    })
}

/// Reports open files that would lose another chunk if a node were restarted now.
fn restoring(status: &GetStatusResponse) -> Option<String> {
    let count = status.restoring_writes;
    (count > 0)
        .then(|| format!("open files that are restoring a lost chunk: {count}; wait before you stop another node"))
}

/// Reports open files that waiting does not help.
fn degraded(status: &GetStatusResponse) -> Option<String> {
    let count = status.degraded_writes;
    let why = "no node is free, or the writer is not responding";
    (count > 0).then(|| format!("open files that cannot restore a lost chunk: {count} ({why})"))
}

/// Reports clients whose open files a newly elected master does not know yet.
fn unreported(status: &GetStatusResponse) -> Option<String> {
    let count = status.unreported_sessions;
    (count > 0).then(|| format!("clients that have not reported their open files since the election: {count}"))
}

/// Nodes that new segments find, and how many they look for.
struct NodesForWrites {
    there: usize,
    /// With fewer, nothing is taken.
    least: usize,
    /// One for each chunk.
    all: usize,
}

impl NodesForWrites {
    fn of(status: &GetStatusResponse) -> Self {
        let (active, all) = active_and_needed_nodes(status);
        let spare = status.default_layout.map_or(0, |layout| layout.code.saturating_sub(1)) as usize;
        // A master of an earlier version tells neither.
        let tells = status.writable_nodes > 0 || !status.unwritable_nodes.is_empty();
        let there = if tells { usize::try_from(status.writable_nodes).unwrap_or(usize::MAX) } else { active };
        Self { there, least: all - spare, all }
    }
}

fn idle(status: &GetStatusResponse) -> String {
    match status.unwritable_nodes.as_slice() {
        [] => String::new(),
        idle => format!("; not taking them: {}", idle.join(", ")),
    }
}

#[cfg(test)]
mod tests {
    use super::{Readiness, what_is_missing, what_is_short};
    use cairn_proto::wire::{GetStatusResponse, Layout, NodeInfo, NodeState, OlderState};

    fn status(states: &[NodeState]) -> GetStatusResponse {
        let node = |(number, state): (usize, &NodeState)| NodeInfo {
            name: format!("node-{}", number + 1),
            state: (*state).into(),
            ..NodeInfo::default()
        };
        let is_active = |state: &&NodeState| **state == NodeState::Active;
        GetStatusResponse {
            nodes: states.iter().enumerate().map(node).collect(),
            writable_nodes: states.iter().filter(is_active).count() as u64,
            unwritable_nodes: vec!["node-9 (dead)".to_owned()],
            default_layout: Some(Layout { data: 2, code: 2, cell_size_bytes: 65_536, stripe_size_bytes: 1 << 26 }),
            ..GetStatusResponse::default()
        }
    }

    #[test]
    fn cluster_is_ready_with_enough_active_nodes_for_the_layout() {
        use NodeState::{Active, Dead};
        let whole = status(&[Active, Dead, Active, Active, Active]);
        assert_eq!((what_is_missing(&whole), what_is_short(&whole)), (None, None));
        let degraded = status(&[Active, Dead, Active, Active]);
        assert_eq!(what_is_missing(&degraded), None);
        assert!(what_is_short(&degraded).unwrap().starts_with("3 of 4 nodes"));
        let reason = what_is_missing(&status(&[Active, Dead, Active])).unwrap();
        assert_eq!(reason, "2 nodes take writes, and the layout needs 3; not taking them: node-9 (dead)");
        let earlier = GetStatusResponse { writable_nodes: 0, unwritable_nodes: Vec::new(), ..status(&[Active; 3]) };
        assert_eq!(what_is_missing(&earlier), None, "a master of an earlier version tells states alone");
        let older = GetStatusResponse { older_state: Some(OlderState::default()), ..status(&[Active; 3]) };
        assert!(what_is_missing(&older).unwrap().contains("older copy"));
        let full = GetStatusResponse { shortage: "master-1 is full".to_owned(), ..status(&[Active; 3]) };
        assert!(what_is_missing(&full).unwrap().contains("master-1 is full"));
    }

    #[test]
    fn json_fields_are_stable() {
        let json =
            serde_json::to_string(&Readiness { ready: false, reason: Some("why".to_owned()), warnings: Vec::new() })
                .unwrap();
        assert_eq!(json, r#"{"ready":false,"reason":"why","warnings":[]}"#);
    }
}
