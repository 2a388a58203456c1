//! The stored form of the cluster clock.

use crate::state::failure::StateError;
use crate::state::history::Horizon;
use crate::state::{State, encode, keys};
use crate::store::StoreSession;

/// Two clocks agree if they differ by at most this.
pub(super) const TOLERANCE_MS: u64 = 2000;
pub(super) const DAY_MS: u64 = 86_400_000;
/// The longest running time for which a step remains unconfirmed.
const CONFIRMATION_LIMIT_MS: u64 = 30 * DAY_MS;
/// Maximum number of stored steps.
const STEPS_LIMIT: usize = 256;
/// Times are cut off here, 9,000 years after 1970, so that their sums cannot overflow.
const TIME_LIMIT_MS: u64 = 1 << 48;

/// Converts a time or a span in milliseconds for signed arithmetic.
pub(crate) fn signed(ms: u64) -> i64 {
    ms.min(TIME_LIMIT_MS).cast_signed()
}

/// A position in the log, with the running time there.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub(crate) struct Moment {
    #[prost(uint64, tag = "1")]
    pub index: u64,
    #[prost(uint64, tag = "2")]
    pub run_ms: u64,
}

/// The latest stored reading of the clock.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub(super) struct ClockRecord {
    #[prost(uint64, tag = "1")]
    pub date_ms: u64,
    /// The running time: the monotonic time for which masters have been elected.
    #[prost(uint64, tag = "2")]
    pub run_ms: u64,
    /// The lease epoch of the writer.
    #[prost(uint64, tag = "3")]
    pub epoch: u64,
    /// The sum of the steps since that election.
    #[prost(sint64, tag = "4")]
    pub shift_ms: i64,
    /// The log index at which the running time began.
    #[prost(uint64, tag = "5")]
    pub first_index: u64,
    /// The latest election that may have followed an older master.
    #[prost(message, required, tag = "6")]
    pub upgraded: Moment,
}

impl ClockRecord {
    pub(super) fn read(state: &State<'_>) -> Result<Self, StateError> {
        Ok(state.message(keys::CLOCK)?.map_or_default(|found| found.record))
    }

    pub(super) fn write(&self, session: &mut StoreSession) {
        session.put(keys::CLOCK, encode(self));
    }
}

/// The start of a part of the timeline whose order has yet to be checked, because an older master may have written it.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub(super) struct Unchecked {
    #[prost(uint64, tag = "1")]
    pub index: u64,
    /// The date there, unless the cluster had no clock yet.
    #[prost(uint64, optional, tag = "2")]
    pub date_ms: Option<u64>,
}

/// A change of the date that no monotonic clock has measured.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub(super) struct Step {
    /// The log index of the step. Its command writes 0, and readers use the record's version.
    #[prost(uint64, tag = "1")]
    pub index: u64,
    #[prost(uint64, tag = "2")]
    pub run_ms: u64,
    #[prost(uint64, tag = "3")]
    pub from_ms: u64,
    #[prost(uint64, tag = "4")]
    pub to_ms: u64,
    /// Whether the clocks were set while a master was elected. Any other step includes a downtime of unknown length.
    #[prost(bool, tag = "5")]
    pub is_jump: bool,
    /// Whether the masters have kept the new date for long enough to delete by it.
    #[prost(bool, tag = "6")]
    pub is_confirmed: bool,
    /// Whether the times since the previous step are unusable, because there were steps without a record.
    #[prost(bool, tag = "7")]
    pub ends_disorder: bool,
    #[prost(message, optional, tag = "8")]
    pub unchecked: Option<Unchecked>,
}

#[derive(Clone, PartialEq, Eq, prost::Message)]
struct StepsRecord {
    #[prost(message, repeated, tag = "1")]
    steps: Vec<Step>,
}

impl Step {
    pub(super) fn size_ms(&self) -> i64 {
        signed(self.to_ms) - signed(self.from_ms)
    }

    /// Returns whether the step can be confirmed at `run_ms`. A single clock must keep a large step for longer.
    pub(super) fn has_lasted(&self, run_ms: u64, has_second_clock: bool) -> bool {
        let size_ms = if has_second_clock { 0 } else { self.size_ms().unsigned_abs() };
        run_ms.saturating_sub(self.run_ms) >= size_ms.clamp(DAY_MS, CONFIRMATION_LIMIT_MS)
    }

    /// Reads the steps, in log order.
    pub(super) fn read_all(state: &State<'_>) -> Result<Vec<Self>, StateError> {
        let Some(found) = state.message::<StepsRecord>(keys::CLOCK_STEPS)? else { return Ok(Vec::new()) };
        let with_index = |step: &Self| if step.index == 0 { Self { index: found.version, ..*step } } else { *step };
        Ok(found.record.steps.iter().map(with_index).collect())
    }

    /// Writes the newest `steps`. If the history still needs one that is dropped, its times become unusable.
    pub(super) fn write_all(session: &mut StoreSession, mut steps: Vec<Self>) -> Result<(), StateError> {
        while steps.len() > STEPS_LIMIT {
            let oldest = steps.remove(0);
            let is_downtime = oldest.is_confirmed && !oldest.is_jump && !oldest.ends_disorder && oldest.size_ms() >= 0;
            steps[0].ends_disorder |= !is_downtime && oldest.index > Horizon::read(&State(session.view()))?.index;
        }
        session.put(keys::CLOCK_STEPS, encode(&StepsRecord { steps }));
        Ok(())
    }
}
