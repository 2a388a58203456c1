//! The rules of snapshot locks and schedules that clients and masters share.

use super::{Key, check_snapshot_name, literal_start};
use crate::{Refusal, wire};

/// Maximum period of a lock. Nothing ends a lock early, so this bounds the cost of a slip or of a stolen access key.
const LOCK_LIMIT_DAYS: u64 = 400;
/// Minimum period of a lock, and minimum interval of a schedule.
const MIN_PERIOD_MS: u64 = 1000;
/// Maximum length of a schedule's name. The names of its snapshots add a time.
const SCHEDULE_NAME_LIMIT_BYTES: usize = 32;

/// Checks the period of a snapshot's lock.
#[doc(hidden)]
pub fn check_lock_period(period_ms: u64) -> Result<(), Refusal> {
    if (MIN_PERIOD_MS..=LOCK_LIMIT_DAYS * 86_400_000).contains(&period_ms) {
        return Ok(());
    }
    Err(Refusal::invalid(format!(
        "a lock must last between 1s and {LOCK_LIMIT_DAYS}d; cairn snapshot lock extends it later"
    )))
}

/// Checks the prefix of a named snapshot. A listing scans from the literal start of its pattern, so it could not stay
/// within a prefix that has a special character.
#[doc(hidden)]
pub fn check_snapshot_prefix(prefix: &str) -> Result<(), Refusal> {
    if literal_start(prefix) != prefix {
        let why = r"a snapshot's prefix is not a pattern, and cannot contain any of *?[{\; use a shorter prefix";
        return Err(Refusal::invalid(why));
    }
    if !prefix.is_empty() {
        Key::check(prefix)?;
    }
    Ok(())
}

impl wire::Snapshot {
    /// Returns whether the snapshot is known to hold all keys that begin with `start`.
    #[must_use]
    #[doc(hidden)]
    pub fn covers(&self, start: &str) -> bool {
        !self.prefix_hidden && start.starts_with(&self.prefix)
    }
}

impl wire::SnapshotSchedule {
    /// Checks the schedule and its `name`.
    #[doc(hidden)]
    pub fn check(&self, name: &str) -> Result<(), Refusal> {
        check_snapshot_name(name)?;
        if name.len() > SCHEDULE_NAME_LIMIT_BYTES {
            let why = format!("a schedule's name must have at most {SCHEDULE_NAME_LIMIT_BYTES} characters");
            return Err(Refusal::invalid(why));
        }
        if self.every_ms < MIN_PERIOD_MS || self.keep == 0 {
            return Err(Refusal::invalid(
                "a schedule needs an interval of at least 1s, and must keep at least 1 snapshot",
            ));
        }
        check_snapshot_prefix(&self.prefix)?;
        if self.lock_ms == 0 { Ok(()) } else { check_lock_period(self.lock_ms) }
    }

    /// Returns the number of snapshots that the schedule holds in the long run.
    #[doc(hidden)]
    #[must_use]
    pub fn held_snapshots(&self) -> u64 {
        self.lock_ms.div_ceil(self.every_ms.max(1)).max(self.keep.into())
    }
}
