//! The rule by which backups expire, and the result of a prune.

use std::time::{Duration, SystemTime};

use serde::Serialize;

/// The backups to keep. One expires only if both the count and the age allow it.
#[derive(Debug, Clone, Copy)]
pub struct Retention {
    /// Number of complete backups to keep.
    pub count: u32,
    pub age: Option<Duration>,
    pub now: SystemTime,
}

impl Retention {
    /// Returns whether a backup from `time` has expired, given the times of the newer complete ones, newest first.
    ///
    /// Ages end at the newest backup, so that none grows while the runs fail, or at the present if that is earlier.
    pub(crate) fn expires(&self, time: SystemTime, newer: &[SystemTime]) -> bool {
        let age = newer.first().and_then(|newest| self.now.min(*newest).duration_since(time).ok());
        self.is_satisfied_by(newer.len()) && self.age.is_none_or(|limit| age.is_some_and(|age| age > limit))
    }

    pub(crate) fn is_satisfied_by(&self, complete_backups: usize) -> bool {
        complete_backups >= self.count as usize
    }
}

/// The backups and objects that a prune deleted, or would delete in a dry run.
#[derive(Debug, Default, Serialize)]
pub struct PruneReport {
    /// The URLs or paths of the expired backups.
    pub backups: Vec<String>,
    pub blobs: u64,
    pub bytes: u64,
    /// Whether they were deleted; false for a dry run.
    pub removed: bool,
}

#[test]
fn backup_expires_only_if_its_age_and_the_count_allow_it() {
    let at = |seconds| SystemTime::UNIX_EPOCH + Duration::from_secs(seconds);
    let expired = |count, now, times: [u64; 4]| {
        let (retention, times) = (Retention { count, age: Some(Duration::from_secs(10)), now: at(now) }, times.map(at));
        [0, 1, 2, 3].map(|index| retention.expires(times[index], &times[..index]))
    };
    assert_eq!(expired(1, 100, [100, 90, 89, 5]), [false, false, true, true]);
    assert_eq!(expired(3, 100, [100, 90, 89, 5]), [false, false, false, true]);
    assert_eq!(expired(1, 9999, [100, 90, 89, 5]), [false, false, true, true], "no run has succeeded for long");
    assert_eq!(expired(1, 100, [9999, 95, 89, 5]), [false, false, true, true], "one run had a wrong clock");
}
