//! The job that takes and rotates scheduled snapshots. It has its own task, so that a long expiry delays no snapshot.

use std::time::Duration;

use cairn_proto::security::AUDIT_TARGET;
use tonic::async_trait;

use super::manager::SnapshotRetention;
use super::plans::{plan_rotation, plan_run};
use crate::state::State;
use crate::state::failure::Failure;
use crate::state::history::{Schedule, Snapshots};
use crate::state::job::{Job, JobSpec};
use crate::store::StoreSession;

/// Interval between rounds.
const ROUND_INTERVAL: Duration = Duration::from_millis(500);

impl SnapshotRetention {
    /// Takes the snapshots that are due, and then rotates. Does nothing while the state may be outdated.
    pub(super) async fn round(&self) -> Result<(), Failure> {
        let schedules = Schedule::read_all(&State(self.context.ledger.view()?.as_ref()))?;
        if schedules.is_empty() || self.context.nodes.jobs_are_paused() {
            return Ok(());
        }
        for schedule in &schedules {
            let taken = self.context.ledger.transact(|session| self.plan_step(session, &schedule.name)).await?;
            if let Some(name) = taken.result {
                tracing::info!(target: AUDIT_TARGET, name, "a schedule created a snapshot");
            }
        }
        let rotate = |session: &mut StoreSession| {
            let now = self.context.clock.read(&State(session.view()))?;
            plan_rotation(session, &now)
        };
        for name in self.context.ledger.transact(rotate).await?.result {
            tracing::info!(target: AUDIT_TARGET, name, "a schedule deleted a snapshot");
        }
        Ok(())
    }

    /// Takes the snapshot of the schedule `name` if that is due and possible. Returns the snapshot's name.
    fn plan_step(&self, session: &mut StoreSession, name: &str) -> Result<Option<String>, Failure> {
        let (state, now) = (State(session), self.context.clock.read(&State(session.view()))?);
        let Some(schedule) = Schedule::read(&state, name)? else { return Ok(None) };
        let due_ms = schedule.tick_after(now.date_ms);
        if schedule.due_ms > due_ms {
            // A clock that was ahead must not suspend the schedule.
            Schedule { due_ms, ..schedule }.write(session);
            return Ok(None);
        }
        if now.date_ms < schedule.due_ms || self.blocker(&state, &schedule, &Snapshots::read(&state)?)?.is_some() {
            return Ok(None);
        }
        plan_run(session, schedule, &now)
    }
}

#[async_trait]
impl Job for SnapshotRetention {
    fn spec(&self) -> JobSpec {
        JobSpec::new("snapshot schedules", ROUND_INTERVAL).delayed(ROUND_INTERVAL)
    }

    async fn work(&mut self) -> Result<Duration, Failure> {
        self.round().await.map(|()| ROUND_INTERVAL)
    }
}
