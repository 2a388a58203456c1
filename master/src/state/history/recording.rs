//! Starts and stops the recording of versions. It runs while the setting `history` is on or a snapshot exists.

use std::time::Duration;

use cairn_proto::wire;

use super::Horizon;
use crate::clock::WallClock;
use crate::state::failure::{Failure, StateError};
use crate::state::key_rules::KeyRules;
use crate::state::ledger::Ledger;
use crate::state::{State, keys};
use crate::store::StoreSession;

/// Returns the setting `history`, or `None` in an upgraded cluster in which it was never set.
pub(crate) fn history_period(state: &State<'_>) -> Result<Option<Duration>, StateError> {
    let settings = state.message::<wire::ClusterSettings>(keys::SETTINGS)?;
    Ok(settings.and_then(|found| found.record.history_ms).map(Duration::from_millis))
}

/// Starts or stops the recording, according to the setting and the snapshots in `session`.
pub(crate) fn plan_recording(session: &mut StoreSession, now_ms: u64) -> Result<(), Failure> {
    let state = State(session);
    let (rules, period) = (KeyRules::read(&state)?, history_period(&state)?);
    let has_snapshots = !state.page(keys::SNAPSHOTS, keys::SNAPSHOTS, 1)?.is_empty();
    let keeps_history = has_snapshots || period.is_some_and(|period| !period.is_zero());
    if keeps_history && !rules.keeps_history {
        Horizon { index: 0, at_ms: now_ms, is_early: false, has_moved: false, ..Horizon::read(&State(session))? }
            .write(session);
    }
    if keeps_history != rules.keeps_history {
        KeyRules { keeps_history, ..rules }.write(session);
    }
    Ok(())
}

/// Applies [`plan_recording`].
pub(crate) async fn update_recording(ledger: &Ledger, clock: &dyn WallClock) -> Result<(), Failure> {
    ledger.transact(|session| plan_recording(session, clock.unix_ms())).await.map(drop)
}
