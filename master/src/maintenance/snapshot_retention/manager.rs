use cairn_proto::records::{Pool, check_lock_period, check_snapshot_name, check_snapshot_prefix};
use cairn_proto::{Refusal, wire};

use super::plans::{plan_lock, plan_schedule};
use crate::clock::WallClock;
use crate::cluster::context::Context;
use crate::cluster::scheduler::placeable_bytes;
use crate::maintenance::jobs::history_reserve_bytes;
use crate::metadata::history::{SNAPSHOTS_LIMIT, plan_create};
use crate::state::State;
use crate::state::failure::{Failure, StateError};
use crate::state::history::{Schedule, Snapshot, Snapshots};
use crate::state::ledger::RequestId;
use crate::store::StoreSession;

/// A run that nothing blocks counts as missed once it is this late.
const LATENESS_LIMIT_MS: u64 = 60_000;
const SPACE_IS_SHORT: &str = "the nodes or masters are too full for another locked snapshot; free or add space";

/// Handles the locks and schedules of snapshots while this master is elected.
#[derive(Clone)]
pub(crate) struct SnapshotRetention {
    pub(super) context: Context,
}

impl SnapshotRetention {
    pub(crate) fn new(context: Context) -> Self {
        Self { context }
    }

    /// Locks a snapshot, or creates a locked one.
    pub(crate) async fn lock(&self, request: wire::LockSnapshotRequest) -> Result<wire::LockSnapshotResponse, Failure> {
        let wire::LockSnapshotRequest { request: id, name, period_ms, create, prefix } = request;
        let id = RequestId::try_from(id)?;
        check_snapshot_name(&name)?;
        check_lock_period(period_ms)?;
        check_snapshot_prefix(&prefix)?;
        // The free space is unknown until the nodes have reported.
        self.context.nodes.wait_for_first_round().await;
        let new = Snapshot { name, prefix, ..Snapshot::default() };
        let plan = |session: &mut StoreSession| {
            let now = self.context.clock.read(&State(session.view()))?;
            let until = now.lock_deadline(period_ms);
            let locked = if !create {
                plan_lock(session, &new.name, until)?
            } else if self.is_space_short(&State(session))? {
                return Err(Refusal::GroupRefused { why: SPACE_IS_SHORT.to_owned() }.into());
            } else {
                let new = Snapshot { created_at_ms: now.date_ms, locked_until: Some(until), ..new.clone() };
                plan_create(session, &new)?.then_some(new)
            };
            Ok(wire::LockSnapshotResponse {
                locked_until_ms: locked.and_then(|it| it.lock_end(&now)),
                applied_index: 0,
            })
        };
        self.context.ledger.transact_once(id, plan).await
    }

    /// Sets or removes a schedule.
    pub(crate) async fn set_schedule(
        &self,
        request: wire::SetSnapshotScheduleRequest,
    ) -> Result<wire::SetSnapshotScheduleResponse, Failure> {
        let (id, name, rule) = (RequestId::try_from(request.request)?, &request.name, request.schedule.as_ref());
        rule.map_or_else(|| check_snapshot_name(name), |rule| rule.check(name))?;
        let plan = |session: &mut StoreSession| {
            let existed = plan_schedule(session, name, rule, self.context.clock.unix_ms())?;
            Ok(wire::SetSnapshotScheduleResponse { existed, applied_index: 0 })
        };
        self.context.ledger.transact_once(id, plan).await
    }

    /// Lists all schedules.
    pub(crate) async fn list_schedules(
        &self,
        request: wire::ListSnapshotSchedulesRequest,
    ) -> Result<wire::ListSnapshotSchedulesResponse, Failure> {
        let view = self.context.ledger.view_at(request.min_applied_index).await?;
        let state = State(view.as_ref());
        Ok(wire::ListSnapshotSchedulesResponse { schedules: self.schedules(&state, &Snapshots::read(&state)?)? })
    }

    /// Returns the figures for the cluster's status.
    pub(crate) fn status(&self, state: &State<'_>) -> Result<wire::SnapshotStatus, StateError> {
        let (all, now) = (Snapshots::read(state)?, self.context.clock.read(state)?);
        let schedules = self.schedules(state, &all)?;
        Ok(wire::SnapshotStatus {
            locked: all.iter().filter_map(|one| one.lock_end(&now)).count() as u64,
            schedules: schedules.len() as u64,
            skipped_runs: schedules.iter().map(|one| one.skipped_runs).fold(0, u64::saturating_add),
            missed: schedules.into_iter().filter_map(|one| one.missed).collect(),
        })
    }

    fn schedules(&self, state: &State<'_>, all: &Snapshots) -> Result<Vec<wire::ListedSnapshotSchedule>, StateError> {
        let now_ms = self.context.clock.unix_ms();
        let listed = |schedule: Schedule| {
            let missed = match now_ms.checked_sub(schedule.due_ms) {
                Some(late_ms) => self
                    .blocker(state, &schedule, all)?
                    .or((late_ms >= LATENESS_LIMIT_MS).then_some("the run is late; check the elected master's log")),
                None => None,
            };
            Ok(wire::ListedSnapshotSchedule {
                due_ms: schedule.due_ms,
                snapshots: schedule.own(all).len() as u64,
                skipped_runs: schedule.skipped_by(now_ms),
                missed: missed.map(str::to_owned),
                name: schedule.name,
                schedule: Some(schedule.rule),
            })
        };
        Schedule::read_all(state)?.into_iter().map(listed).collect()
    }

    /// Returns why `schedule` cannot take a snapshot now, with the next step. The text is public.
    pub(super) fn blocker(
        &self,
        state: &State<'_>,
        schedule: &Schedule,
        all: &Snapshots,
    ) -> Result<Option<&'static str>, StateError> {
        Ok(if self.context.nodes.commands().guard().is_older() {
            Some("the metadata is outdated; finish the recovery")
        } else if all.count_named() >= SNAPSHOTS_LIMIT {
            Some("the limit of snapshots is reached; delete some")
        } else {
            (schedule.rule.lock_ms > 0 && self.is_space_short(state)?).then_some(SPACE_IS_SHORT)
        })
    }

    /// Returns whether the masters are low on space, or the nodes have less than half of the history's reserve. The
    /// history alone may use everything above the whole reserve. Unavailable nodes count on neither side.
    fn is_space_short(&self, state: &State<'_>) -> Result<bool, StateError> {
        let (layout, nodes) = (state.cluster_settings()?.layout, self.context.nodes.candidates_in(Pool::DEFAULT).0);
        let (free, wanted): (Vec<_>, Vec<_>) =
            nodes.iter().map(|node| (node.free_bytes, history_reserve_bytes(node.limit_bytes) / 2)).unzip();
        Ok(self.context.ledger.missing_bytes() > 0
            || placeable_bytes(&free, &layout) < placeable_bytes(&wanted, &layout))
    }
}
