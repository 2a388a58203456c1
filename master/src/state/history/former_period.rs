//! The grace time in which a shortening of the history can be corrected.

use std::time::Duration;

use super::history_period;
use crate::state::cluster_clock::{ClusterTime, Deadline};
use crate::state::failure::StateError;
use crate::state::settings_record::whole_ms;
use crate::state::{State, encode, keys};
use crate::store::StoreSession;

/// The grace time is the former period, up to this limit.
const MAX_GRACE: Duration = Duration::from_hours(7 * 24);

/// A longer period that still applies.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct FormerPeriod {
    pub period: Duration,
    pub grace_left: Duration,
}

#[derive(Clone, Copy, prost::Message)]
struct FormerPeriodRecord {
    #[prost(uint64, tag = "1")]
    period_ms: u64,
    #[prost(message, required, tag = "2")]
    until: Deadline,
}

impl FormerPeriod {
    /// Reads the former period. Both values are zero if none applies.
    pub(crate) fn read(state: &State<'_>, time: &ClusterTime) -> Result<Self, StateError> {
        let Some(found) = state.message::<FormerPeriodRecord>(keys::FORMER_PERIOD)? else { return Ok(Self::default()) };
        let (period, grace_left) = (Duration::from_millis(found.record.period_ms), time.remaining(found.record.until));
        // An older master changes the setting without deleting the record.
        let is_longer = history_period(state)?.is_some_and(|current| !current.is_zero() && current < period);
        Ok(if is_longer && !grace_left.is_zero() { Self { period, grace_left } } else { Self::default() })
    }

    /// Starts, keeps or ends the grace time before the setting changes to `new`. Returns the time that is left.
    pub(crate) fn plan_change(
        session: &mut StoreSession,
        time: &ClusterTime,
        new: Duration,
        is_confirmed: bool,
    ) -> Result<Duration, StateError> {
        let (current, former) =
            (history_period(&State(session))?.unwrap_or_default(), Self::read(&State(session), time)?);
        let period = current.max(former.period);
        if is_confirmed || new.is_zero() || new >= period || !has_versions(&State(session.view()))? {
            session.delete(keys::FORMER_PERIOD);
            return Ok(Duration::ZERO);
        }
        // Repeating the setting must not extend the grace time.
        if new >= current {
            return Ok(former.grace_left);
        }
        let grace = period.min(MAX_GRACE);
        let record = FormerPeriodRecord { period_ms: whole_ms(period), until: time.deadline_after(grace) };
        session.put(keys::FORMER_PERIOD, encode(&record));
        Ok(grace)
    }
}

fn has_versions(state: &State<'_>) -> Result<bool, StateError> {
    let has = |prefix| state.page(prefix, prefix, 1).map(|page| !page.is_empty());
    Ok(has(keys::HISTORY)? || has(keys::REFUSED)? || has(keys::FORMER_UNFINISHED)?)
}
