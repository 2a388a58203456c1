//! The schedules of snapshots. The date decides when a snapshot is taken, and only a count when one is deleted.

use bytes::Bytes;
use cairn_proto::wire;

use super::{Snapshot, Snapshots};
use crate::state::cluster_clock::ClusterTime;
use crate::state::failure::StateError;
use crate::state::time_format::format_time;
use crate::state::{State, decode, encode, keys};
use crate::store::StoreSession;

/// The snapshots that a schedule needs beyond those that it holds: the new one, and one whose lock is about to end.
const SPARE_SNAPSHOTS: u64 = 2;

/// A schedule and its progress.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub(crate) struct Schedule {
    #[prost(string, tag = "1")]
    pub name: String,
    #[prost(message, required, tag = "2")]
    pub rule: wire::SnapshotSchedule,
    /// The time of the next run, in milliseconds since 1970.
    #[prost(uint64, tag = "3")]
    pub due_ms: u64,
    /// The number of intervals without a snapshot, up to the last run.
    #[prost(uint64, tag = "4")]
    pub skipped_runs: u64,
}

impl Schedule {
    pub(crate) fn store_key(name: &str) -> Bytes {
        keys::named(keys::SCHEDULES, name)
    }

    pub(crate) fn read(state: &State<'_>, name: &str) -> Result<Option<Self>, StateError> {
        Ok(state.message(&Self::store_key(name))?.map(|found| found.record))
    }

    /// Reads all schedules, in order of their names. Each reserves snapshots, whose limit thus bounds their number.
    pub(crate) fn read_all(state: &State<'_>) -> Result<Vec<Self>, StateError> {
        let mut all = Vec::new();
        state.each(keys::SCHEDULES, |at, found| {
            all.push(decode(at, &found.record)?);
            Ok(())
        })?;
        Ok(all)
    }

    pub(crate) fn write(&self, session: &mut StoreSession) {
        session.put(Self::store_key(&self.name), encode(self));
    }

    /// Returns the first multiple of the interval after `now_ms`.
    pub(crate) fn tick_after(&self, now_ms: u64) -> u64 {
        (self.interval_at(now_ms) + 1).saturating_mul(self.rule.every_ms)
    }

    /// Returns the number of intervals that have ended without a snapshot by `now_ms`.
    pub(crate) fn skipped_by(&self, now_ms: u64) -> u64 {
        self.skipped_runs.saturating_add(self.interval_at(now_ms).saturating_sub(self.interval_at(self.due_ms)))
    }

    fn interval_at(&self, at_ms: u64) -> u64 {
        at_ms / self.rule.every_ms.max(1)
    }

    /// Returns the schedule's snapshots, oldest first. Those of an earlier prefix do not count, because no new snapshot
    /// replaces them.
    pub(crate) fn own<'a>(&self, all: &'a Snapshots) -> Vec<&'a Snapshot> {
        all.iter().filter(|one| one.schedule == self.name && one.prefix == self.rule.prefix).collect()
    }

    /// Returns the snapshots to delete, oldest first.
    pub(crate) fn surplus<'a>(&self, all: &'a Snapshots, now: &ClusterTime) -> Vec<&'a Snapshot> {
        let mut own = self.own(all);
        own.truncate(own.len().saturating_sub(self.rule.keep as usize));
        own.retain(|one| one.lock_end(now).is_none());
        own
    }

    /// Returns the number of further snapshots that the schedule reserves.
    pub(crate) fn reserved(&self, all: &Snapshots) -> u64 {
        (self.rule.held_snapshots() + SPARE_SNAPSHOTS).saturating_sub(self.own(all).len() as u64)
    }

    /// Returns the snapshot to take now. A name that is taken gets a number, so that it cannot stop the schedule.
    pub(crate) fn next_snapshot(&self, all: &Snapshots, now: &ClusterTime) -> Snapshot {
        let stem = format!("{}-{}", self.name, format_time(now.date_ms)).replace(':', "-");
        let (mut name, mut number) = (stem.clone(), 1);
        while all.iter().any(|other| other.name == name) {
            number += 1;
            name = format!("{stem}.{number}");
        }
        Snapshot {
            name,
            prefix: self.rule.prefix.clone(),
            created_at_ms: now.date_ms,
            locked_until: (self.rule.lock_ms > 0).then(|| now.lock_deadline(self.rule.lock_ms)),
            schedule: self.name.clone(),
            ..Snapshot::default()
        }
    }
}
