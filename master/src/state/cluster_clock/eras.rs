//! Divides the log at the steps of the date, and derives how to read the times that each part has recorded.

use super::records::{DAY_MS, Step, TOLERANCE_MS, signed};

/// A longer step never counts as downtime, because a wrong year is more likely.
pub(super) const DOWNTIME_LIMIT_MS: u64 = 300 * DAY_MS;

/// The part of the log between two steps. Within it, the date has followed a monotonic clock.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Era {
    /// The era has the commands after log index `after`, up to `through`.
    pub after: u64,
    pub through: u64,
    /// Its first and last date.
    pub start_ms: i64,
    pub end_ms: i64,
    /// The amount to add to its times if the present date is right.
    pub error_ms: i64,
    /// Whether that amount is only a bound.
    pub is_uncertain: bool,
    /// Whether its times may have any value.
    pub is_unordered: bool,
    /// The sum of all later steps, and the part of it that counts as downtime.
    pub stepped_ms: i64,
    pub downtime_ms: i64,
}

/// Returns the eras in log order. The last one is the present era, and has no end.
pub(super) fn eras(steps: &[Step]) -> Vec<Era> {
    let mut era = Era { through: u64::MAX, end_ms: signed(u64::MAX), ..Era::default() };
    let mut found = Vec::with_capacity(steps.len() + 1);
    for (step, setback_ms) in steps.iter().zip(setbacks(steps)).rev() {
        found.push(Era { after: step.index, start_ms: signed(step.to_ms), ..era });
        let (size_ms, is_unordered) = (step.size_ms(), step.ends_disorder || step.unchecked.is_some());
        let corrected_ms = era.error_ms + size_ms;
        // Downtime can explain any step forward, but no step back.
        let error_ms = if step.is_jump { corrected_ms } else { corrected_ms.min(0) };
        let error_ms = if error_ms.unsigned_abs() <= TOLERANCE_MS { 0 } else { error_ms };
        let counts = step.is_confirmed && !step.is_jump && !is_unordered && size_ms < signed(DOWNTIME_LIMIT_MS);
        let may_be_correction = !step.is_jump && setback_ms > signed(TOLERANCE_MS) && size_ms >= setback_ms;
        era = Era {
            after: 0,
            through: step.index,
            start_ms: 0,
            end_ms: signed(step.from_ms),
            error_ms,
            is_uncertain: is_unordered || may_be_correction || (error_ms != 0 && (era.is_uncertain || !step.is_jump)),
            is_unordered,
            stepped_ms: era.stepped_ms + size_ms,
            downtime_ms: era.downtime_ms + if counts { corrected_ms.min(size_ms - setback_ms).max(0) } else { 0 },
        };
    }
    found.push(era);
    found.reverse();
    found
}

/// Returns how far the date may have been behind before each step, because of earlier steps back. A step back that only
/// undoes the step before it leaves no setback.
fn setbacks(steps: &[Step]) -> Vec<i64> {
    let (mut setback_ms, mut lead_ms, mut found) = (0, 0, Vec::with_capacity(steps.len()));
    for step in steps {
        found.push(setback_ms);
        let undone_ms = if step.size_ms() < 0 { lead_ms } else { 0 };
        lead_ms = (step.size_ms() - setback_ms).max(0);
        setback_ms = (setback_ms - step.size_ms() - undone_ms).max(0);
    }
    found
}
