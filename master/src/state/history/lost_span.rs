//! The parts of the history that a restore or recovery of the masters has lost.

use cairn_proto::Refusal;

use super::Horizon;
use crate::state::failure::{Failure, StateError};
use crate::state::{State, decode, keys};
use crate::store::SKIPPED_INDEXES;

/// The span between the last known state and a restore or recovery.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub(crate) struct LostSpan {
    /// The log index of the last known state.
    #[prost(uint64, tag = "1")]
    index: u64,
    /// The times of that state and of the restore, in milliseconds since 1970. The span excludes both.
    #[prost(uint64, tag = "2")]
    since_ms: u64,
    #[prost(uint64, tag = "3")]
    until_ms: u64,
}

impl LostSpan {
    /// Returns the span from `state` to `now_ms`. Without the time of a backup, it begins at the last change.
    pub(crate) fn after(state: &State<'_>, backup_ms: Option<u64>, now_ms: u64) -> Result<Self, StateError> {
        let (index, horizon) = (state.0.applied_index(), Horizon::read(state)?);
        let changed_ms = state.last_in_timeline(horizon.index, index)?.map_or(horizon.at_ms, |(_, last)| last.at_ms);
        Ok(Self { index, since_ms: changed_ms.max(backup_ms.unwrap_or(0)), until_ms: now_ms })
    }

    /// Returns whether the span includes `at_ms`. `errors` returns those of the dates before and after a log index.
    pub(crate) fn includes_time(&self, at_ms: i64, errors: impl Fn(u64) -> [i64; 2]) -> bool {
        let [before_ms, after_ms] = errors(self.index);
        self.since_ms.cast_signed() + before_ms < at_ms && at_ms < self.until_ms.cast_signed() + after_ms
    }

    pub(crate) fn includes_index(&self, index: u64) -> bool {
        self.index < index && index - self.index < SKIPPED_INDEXES
    }

    /// Fails if a lost span `includes` the requested point.
    pub(crate) fn check(state: &State<'_>, includes: impl Fn(&Self) -> bool) -> Result<(), Failure> {
        let mut found = None;
        state.each(keys::LOST_SPANS, |at, stored| {
            found = found.or(Some(decode::<Self>(at, &stored.record)?).filter(&includes));
            Ok(())
        })?;
        let Some(Self { index, .. }) = found else { return Ok(()) };
        let why = format!("the state at that point was lost with the masters; the last known one is point:{index}");
        Err(Refusal::InvalidRequest { why }.into())
    }
}
