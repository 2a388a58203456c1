use cairn_proto::records::common_directory;
use cairn_proto::wire;

use crate::state::failure::StateError;
use crate::state::{State, damaged, decode, encode, keys};
use crate::store::StoreSession;

/// Number of records read at a time. It is small, because one record may list hundreds of keys.
const RECORDS_PER_PAGE: usize = 16;
/// Maximum size of the rename targets that a record lists singly.
const TARGETS_LIMIT_BYTES: usize = 16 << 10;

/// A command that changed keys. The timeline maps times to log indexes, and is the queue of versions to expire.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub(crate) struct TimelineRecord {
    /// The time at which the command was planned, in milliseconds since 1970.
    #[prost(uint64, tag = "1")]
    pub at_ms: u64,
    /// The log index of the view on which it was planned. The commands of its era up to there have earlier times.
    #[prost(uint64, tag = "2")]
    pub planned_on: u64,
    /// The keys that have a former version which ended with this command.
    #[prost(string, repeated, tag = "3")]
    pub ended: Vec<String>,
    /// Whether the command also began the entry of a key that is not in `ended`.
    #[prost(bool, tag = "4")]
    pub creates: bool,
    /// The client's host. This and the following fields are only for display, and old records lack them.
    #[prost(string, tag = "5")]
    pub host: String,
    /// The first word of the client's purpose.
    #[prost(string, tag = "6")]
    pub program: String,
    /// The new keys, except for the targets of renames.
    #[prost(string, repeated, tag = "7")]
    pub created: Vec<String>,
    /// The new keys that are targets of renames.
    #[prost(string, repeated, tag = "8")]
    pub rename_targets: Vec<String>,
    /// Whether `rename_targets` has only their common directory.
    #[prost(bool, tag = "9")]
    pub has_common_target: bool,
    /// The origin that the request claimed.
    #[prost(message, optional, tag = "10")]
    pub origin: Option<wire::Origin>,
    /// The keys of a batch that have other origins.
    #[prost(message, repeated, tag = "11")]
    pub parts: Vec<TimelinePart>,
    /// The changes that an undo must name, although their versions were thinned out.
    #[prost(message, repeated, tag = "12")]
    pub thinned: Vec<ThinnedKey>,
    /// Whether unfinished versions of some keys in `ended` became former ones.
    #[prost(bool, tag = "13")]
    pub ends_unfinished: bool,
}

/// A change of a key that has no version any more.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub(crate) struct ThinnedKey {
    #[prost(string, tag = "1")]
    pub key: String,
    /// False if the change created the key or appended to it.
    #[prost(bool, tag = "2")]
    pub is_destructive: bool,
}

/// The keys that one origin changed in a batch.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub(crate) struct TimelinePart {
    #[prost(message, required, tag = "1")]
    pub origin: wire::Origin,
    #[prost(string, repeated, tag = "2")]
    pub keys: Vec<String>,
}

impl TimelineRecord {
    /// Returns the number of the part that changed `key`. Part 0 has the origin of the request.
    pub(crate) fn part_of(&self, key: &str) -> usize {
        self.parts.iter().position(|part| part.keys.iter().any(|other| other == key)).map_or(0, |found| found + 1)
    }

    /// Returns the origin of a part, with the client's host and program in place of missing ones.
    pub(crate) fn origin_of(&self, part: usize) -> wire::Origin {
        let claimed = part.checked_sub(1).map_or(self.origin.as_ref(), |other| Some(&self.parts[other].origin));
        claimed.cloned().unwrap_or_default().or_client(&self.host, &self.program)
    }

    /// Returns whether a part of the command is by one of `users`, or `users` is empty.
    pub(crate) fn is_by(&self, users: &[String]) -> bool {
        users.is_empty() || self.origins().any(|origin| origin.is_by(users))
    }

    /// Returns the origins that the parts of the command claimed.
    pub(crate) fn origins(&self) -> impl Iterator<Item = &wire::Origin> {
        self.origin.iter().chain(self.parts.iter().map(|part| &part.origin))
    }

    /// Returns false if the command changed no key that begins with `prefix`.
    pub(crate) fn may_affect(&self, prefix: &str) -> bool {
        let may_enter = self.has_common_target && self.rename_targets.iter().any(|target| prefix.starts_with(target));
        may_enter
            || self.ended.iter().chain(&self.created).chain(&self.rename_targets).any(|key| key.starts_with(prefix))
    }

    /// Replaces a long list of rename targets by their common directory, so that a large rename fits in its command.
    pub(crate) fn limit_rename_targets(&mut self) {
        let targets = self.rename_targets.iter().map(String::as_str);
        if targets.clone().map(str::len).sum::<usize>() > TARGETS_LIMIT_BYTES {
            self.rename_targets = targets.reduce(common_directory).map(str::to_owned).into_iter().collect();
            self.has_common_target = true;
        }
    }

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
    /// Returns the first timeline record after log index `after`, with its index.
    pub(crate) fn next_in_timeline(&self, after: u64) -> Result<Option<(u64, TimelineRecord)>, StateError> {
        Ok(self.timeline(after, 1)?.pop())
    }

    /// Returns the last timeline record after log index `after` and up to `through`. The store cannot scan backwards,
    /// so the search steps back by doubling distances, and then bisects.
    pub(crate) fn last_in_timeline(
        &self,
        mut after: u64,
        mut through: u64,
    ) -> Result<Option<(u64, TimelineRecord)>, StateError> {
        let (mut last, mut step) = (None, 1_u64);
        while after < through {
            let probe = through - step.min((through - after).div_ceil(2));
            match self.next_in_timeline(probe)? {
                Some((index, record)) if index <= through => (after, last) = (index, Some((index, record))),
                _ => (through, step) = (probe, step.saturating_mul(2)),
            }
        }
        Ok(last)
    }

    /// Returns the timeline records after log index `after`, as many as reach `limit` together with their keys.
    pub(crate) fn timeline_batch(&self, after: u64, limit: usize) -> Result<Vec<(u64, TimelineRecord)>, StateError> {
        self.timeline_through(after, u64::MAX, limit)
    }

    /// Like [`Self::timeline_batch`], without the records after log index `through`.
    pub(crate) fn timeline_through(
        &self,
        mut after: u64,
        through: u64,
        limit: usize,
    ) -> Result<Vec<(u64, TimelineRecord)>, StateError> {
        let (mut records, mut size) = (Vec::new(), 0);
        loop {
            let mut page = self.timeline(after, RECORDS_PER_PAGE)?;
            page.retain(|(index, _)| *index <= through);
            let is_last = page.len() < RECORDS_PER_PAGE;
            for (index, record) in page {
                (after, size) = (index, size + record.ended.len().max(1));
                records.push((index, record));
                if size >= limit {
                    return Ok(records);
                }
            }
            if is_last {
                return Ok(records);
            }
        }
    }

    fn timeline(self, after: u64, limit: usize) -> Result<Vec<(u64, TimelineRecord)>, StateError> {
        let mut records = Vec::new();
        for (at, stored) in self.page(keys::TIMELINE, &keys::timeline(after + 1), limit)? {
            let index = keys::parse_number(keys::TIMELINE, &at).ok_or_else(|| damaged(&at, &"invalid log index"))?;
            records.push((index, decode(&at, &stored.record)?));
        }
        Ok(records)
    }

    /// Returns the log index, from `oldest` on, before the first command that was planned after `at_ms`. That state has
    /// every change that was acknowledged by then, and none that began later. The date must not step between
    /// `oldest` and `newest`, at which the search ends.
    pub(crate) fn index_at_time(&self, oldest: u64, newest: u64, at_ms: u64) -> Result<u64, StateError> {
        let (mut low, mut high, mut planned_on) = (oldest, newest.min(self.0.applied_index()), oldest);
        while low < high {
            let middle = low + (high - low) / 2;
            match self.next_in_timeline(middle)? {
                Some((index, record)) if index <= high && record.at_ms <= at_ms => {
                    (low, planned_on) = (index, record.planned_on.max(oldest));
                }
                _ => high = middle,
            }
        }
        // Concurrent commands may enter the log in another order than they were planned.
        while let Some((index, record)) = self.next_in_timeline(planned_on)?.filter(|(index, _)| *index < low) {
            if record.at_ms > at_ms {
                return Ok(index - 1);
            }
            planned_on = index;
        }
        Ok(low)
    }
}

#[cfg(test)]
mod tests {
    use super::{State, TimelineRecord, encode, keys};
    use crate::fakes::ledger;
    use crate::store::Command;

    #[tokio::test]
    async fn last_record_is_found_across_skipped_indexes() {
        let (ledger, mut command, indexes) = (ledger(), Command::new(), [3, 4, 9, 1 << 40]);
        for index in indexes {
            command.put(keys::timeline(index), encode(&TimelineRecord::default()));
        }
        ledger.commit(command).await.unwrap();
        let view = ledger.view().unwrap();
        for through in (0..12).chain([1 << 39, 1 << 41]) {
            let found = State(view.as_ref()).last_in_timeline(3, through).unwrap().map(|(index, _)| index);
            assert_eq!(found, indexes.into_iter().rfind(|index| (4..=through).contains(index)));
        }
    }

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
        let found =
            [9, 10, 29, 30, 31, 40, 99].map(|at_ms| State(view.as_ref()).index_at_time(base, u64::MAX, at_ms).unwrap());
        assert_eq!(found, [0, 1, 2, 2, 4, 6, 7].map(|commands| base + commands));
    }
}
