use crate::state::failure::StateError;
use crate::state::{State, damaged, decode, encode, keys};
use crate::store::StoreSession;

/// Maximum number of commands that are searched for one that overtook another. Far fewer are ever in flight.
const OVERTAKING_LIMIT: usize = 16_384;

/// A command that changed keys. The timeline maps times to log indexes, and is the queue of versions to expire.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub(crate) struct TimelineRecord {
    /// The time at which the command was planned, in milliseconds since 1970.
    #[prost(uint64, tag = "1")]
    pub at_ms: u64,
    /// The log index of the view on which it was planned. All commands up to that index have earlier times.
    #[prost(uint64, tag = "2")]
    pub planned_on: u64,
    /// The keys that have a former version which ended with this command.
    #[prost(string, repeated, tag = "3")]
    pub ended: Vec<String>,
    /// Whether the command also began the entry of a key that is not in `ended`.
    #[prost(bool, tag = "4")]
    pub creates: bool,
}

impl TimelineRecord {
    /// Writes the record for log `index`, or deletes it if it no longer marks any change.
    pub(crate) fn rewrite(&self, session: &mut StoreSession, index: u64) {
        if self.ended.is_empty() && !self.creates {
            session.delete(keys::timeline(index));
        } else {
            session.put(keys::timeline(index), encode(self));
        }
    }
}

impl State<'_> {
    /// Returns up to `limit` timeline records after log index `after`, with their indexes.
    pub(crate) fn timeline(&self, after: u64, limit: usize) -> Result<Vec<(u64, TimelineRecord)>, StateError> {
        let mut records = Vec::new();
        for (at, stored) in self.page(keys::TIMELINE, &keys::timeline(after + 1), limit)? {
            let index = keys::parse_number(keys::TIMELINE, &at).ok_or_else(|| damaged(&at, &"invalid log index"))?;
            records.push((index, decode(&at, &stored.record)?));
        }
        Ok(records)
    }

    /// Returns the log index, from `oldest` on, before the first command that was planned after `at_ms`. That state has
    /// every change that was acknowledged by then, and none that began later.
    pub(crate) fn index_at_time(&self, oldest: u64, at_ms: u64) -> Result<u64, StateError> {
        let (mut low, mut high, mut planned_on) = (oldest, self.0.applied_index(), oldest);
        while low < high {
            let middle = low + (high - low) / 2;
            match self.timeline(middle, 1)?.pop() {
                Some((index, record)) if index <= high && record.at_ms <= at_ms => {
                    (low, planned_on) = (index, record.planned_on.max(oldest));
                }
                _ => high = middle,
            }
        }
        // Concurrent commands may enter the log in another order than they were planned.
        let concurrent = usize::try_from(low - planned_on).unwrap_or(usize::MAX).min(OVERTAKING_LIMIT);
        let later = self.timeline(planned_on, concurrent)?.into_iter().find(|(_, record)| record.at_ms > at_ms);
        Ok(later.map_or(low, |(index, _)| low.min(index - 1)))
    }
}

#[cfg(test)]
mod tests {
    use super::{State, TimelineRecord, encode, keys};
    use crate::fakes::ledger;
    use crate::store::Command;

    #[tokio::test]
    async fn time_selects_the_state_before_the_first_later_command() {
        let ledger = ledger();
        let base = ledger.view().unwrap().applied_index();
        // The fourth command was planned before the third, on the same view.
        for (at_ms, planned_on) in [(10, 0), (20, 1), (31, 2), (30, 2), (40, 4), (40, 5), (50, 6)] {
            let mut command = Command::new();
            let record = TimelineRecord { at_ms, planned_on: base + planned_on, ..TimelineRecord::default() };
            command.put_at_index(keys::TIMELINE, encode(&record));
            ledger.commit(command).await.unwrap();
        }
        let view = ledger.view().unwrap();
        let found = [9, 10, 29, 30, 31, 40, 99].map(|at_ms| State(view.as_ref()).index_at_time(base, at_ms).unwrap());
        assert_eq!(found, [0, 1, 2, 2, 4, 6, 7].map(|commands| base + commands));
    }
}
