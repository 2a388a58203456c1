//! Continues the clock from the records of the previous master, which may be an older one that kept no clock.

use super::records::{ClockRecord, Moment, Step, TOLERANCE_MS, Unchecked};
use crate::state::failure::StateError;
use crate::state::history::Horizon;
use crate::state::{State, keys};
use crate::store::{Epoch, SKIPPED_INDEXES, StoreSession};

/// The date may advance this far at an election without a step, so that elections do not delay expiry.
const ORDINARY_GAP_MS: u64 = 60_000;
/// Number of changes that the check of the timeline reads at a time.
const CHECKED_PER_BATCH: usize = 1024;

/// Plans the first reading of `epoch`, and the step that leads to it. `choose_date` gets the last recorded date.
pub(super) fn plan_election(
    session: &mut StoreSession,
    epoch: Epoch,
    choose_date: impl FnOnce(u64) -> u64,
) -> Result<ClockRecord, StateError> {
    let stored = State(session).message::<ClockRecord>(keys::CLOCK)?;
    let (stored_at, previous) = stored.map_or((0, None), |found| (found.version, Some(found.record)));
    let (index, stored_ms) = (session.view().applied_index(), previous.map(|previous| previous.date_ms));
    let mut record = previous.unwrap_or(ClockRecord { first_index: index, ..ClockRecord::default() });
    let may_follow_older = previous.is_none_or(|previous| previous.epoch + 1 < epoch.0);
    if may_follow_older {
        record.upgraded = Moment { index: index + 1, run_ms: record.run_ms };
    }
    // Damage in the history must not keep a master from serving.
    let changed_ms = last_change_ms(&State(session.view()), stored_at).unwrap_or_else(|error| {
        tracing::error!(%error, "cannot read the time of the last change; using the last stored date");
        Some(record.date_ms)
    });
    let last_ms = changed_ms.max(stored_ms);
    let to_ms = choose_date(last_ms.unwrap_or(0));
    let from_ms = last_ms.unwrap_or(to_ms);
    let to_ms = if to_ms + TOLERANCE_MS < from_ms { to_ms } else { to_ms.max(from_ms) };
    let unchecked =
        (may_follow_older && changed_ms.is_some()).then_some(Unchecked { index: stored_at, date_ms: stored_ms });
    let is_restored = index - stored_at >= SKIPPED_INDEXES;
    if unchecked.is_some() || is_restored || !(from_ms..=from_ms + ORDINARY_GAP_MS).contains(&to_ms) {
        let mut steps = Step::read_all(&State(session))?;
        steps.push(Step { run_ms: record.run_ms, from_ms, to_ms, unchecked, ..Step::default() });
        Step::write_all(session, steps)?;
        tracing::info!(from_ms, to_ms, "the cluster's date steps; downtime counts for expiry once it is confirmed");
    }
    let record = ClockRecord { date_ms: to_ms, epoch: epoch.0, shift_ms: 0, ..record };
    record.write(session);
    Ok(record)
}

/// Returns the last time that the history has recorded after log index `after`.
fn last_change_ms(state: &State<'_>, after: u64) -> Result<Option<u64>, StateError> {
    let horizon = Horizon::read(state)?;
    let last = state.last_in_timeline(after.max(horizon.index), state.0.applied_index())?;
    Ok(last.map(|(_, record)| record.at_ms).or((horizon.index > after).then_some(horizon.at_ms)))
}

/// Checks the part of the timeline before `step`, if that is due, and returns the step with the result.
pub(super) fn checked(state: &State<'_>, step: Step) -> Result<Step, StateError> {
    let Some(start) = step.unchecked else { return Ok(step) };
    let step = Step { unchecked: None, ..step };
    match is_ordered(state, start, &step) {
        Ok(true) => return Ok(step),
        Ok(false) => tracing::warn!("an older master recorded wrong times; use points for the history before now"),
        Err(StateError::Damaged(error)) => tracing::error!(%error, "cannot check the times of the history"),
        Err(error) => return Err(error),
    }
    Ok(Step { ends_disorder: true, from_ms: start.date_ms.unwrap_or(step.to_ms), ..step })
}

/// Returns whether the times from `start` to the end of `step` never go back.
fn is_ordered(state: &State<'_>, start: Unchecked, step: &Step) -> Result<bool, StateError> {
    let horizon = Horizon::read(state)?;
    let (mut latest_index, mut latest_ms) =
        (start.index, start.date_ms.unwrap_or(0)).max((horizon.index, horizon.at_ms));
    let mut after = latest_index;
    while after < step.index {
        let records = state.timeline_through(after, step.index, CHECKED_PER_BATCH)?;
        after = records.last().map_or(step.index, |(index, _)| *index);
        for (index, record) in records {
            if record.at_ms > latest_ms {
                (latest_index, latest_ms) = (index, record.at_ms);
            } else if record.planned_on >= latest_index && record.at_ms + TOLERANCE_MS < latest_ms {
                return Ok(false);
            }
        }
    }
    Ok(latest_index > step.index || latest_ms <= step.to_ms + TOLERANCE_MS)
}
