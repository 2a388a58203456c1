//! The moment at which a key got its present contents. The ages of objects and uploads count from there.

use std::time::Duration;

use bytes::Bytes;
use cairn_proto::records::Key;
use prost::Message;

use super::records::{ClockRecord, DAY_MS, Moment};
use super::time::ClusterTime;
use crate::state::failure::StateError;
use crate::state::{State, keys};

/// Upper bound on the bytes that the arrival adds to an entry.
pub(crate) const ARRIVAL_LIMIT_BYTES: usize = 25;

/// A field that follows a stored `KeyEntry`. An entry that an earlier release has written may lack it.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
struct ArrivalField {
    #[prost(message, optional, tag = "1001")]
    arrival: Option<Moment>,
}

/// Adds `arrival` to an encoded entry.
pub(crate) fn with_arrival(entry: &[u8], arrival: Option<Moment>) -> Bytes {
    [entry, &ArrivalField { arrival }.encode_to_vec()].concat().into()
}

/// Returns the arrival of the keys that a command writes, if it is planned on `state` at `date_ms`.
pub(crate) fn arrival_at(state: &State<'_>, date_ms: u64) -> Result<Moment, StateError> {
    let stored = ClockRecord::read(state)?;
    Ok(Moment { index: state.0.applied_index(), run_ms: stored.run_ms + date_ms.saturating_sub(stored.date_ms) })
}

impl State<'_> {
    /// Returns the arrival of `key`, unless it is absent or an older master wrote it.
    pub(crate) fn arrival(&self, key: &Key) -> Result<Option<Moment>, StateError> {
        Ok(self.message::<ArrivalField>(&keys::key(key))?.and_then(|found| found.record.arrival))
    }

    /// Returns the time for which `key` has at least had its present contents; zero if it is absent.
    pub(crate) fn age_of_key(&self, key: &Key, time: &ClusterTime) -> Result<Duration, StateError> {
        if let Some(arrival) = self.arrival(key)? {
            return Ok(time.since(arrival));
        }
        let Some((found, index)) = self.stamped_entry(key)?.zip(self.version(&keys::key(key))?) else {
            return Ok(Duration::ZERO);
        };
        let ClockRecord { first_index, upgraded, .. } = ClockRecord::read(self)?;
        let since_upgrade =
            time.since(if index <= first_index { Moment { index: first_index + 1, run_ms: 0 } } else { upgraded });
        // Older masters recorded no time for the files of a renamed directory. And the first date of the cluster clock
        // may be wrong without any step, so it must last for a day.
        let blob = self.blob(found.entry.blob)?.map(|found| found.record.blob);
        let Some(blob) = blob.filter(|blob| blob.key == *key && time.run_ms >= DAY_MS) else {
            return Ok(since_upgrade);
        };
        let written_ms = blob.created_at_ms.max(found.changed.0 / 1_000_000);
        let by_date = Duration::from_millis(time.date_ms.saturating_sub(written_ms));
        Ok(since_upgrade.max(by_date.min(time.age(index, written_ms)).min(time.age(0, written_ms))))
    }
}
