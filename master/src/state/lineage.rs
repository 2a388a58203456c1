//! Detection of a rollback of the masters' state to an older copy.
//!
//! After a rollback, epochs and log indexes are reused and soon catch up with those that the nodes have seen, so they
//! cannot reveal it. Instead, each election has a unique id. The state lists its elections, and each node remembers the
//! latest election id and log index that it received.

mod guard;
mod reviewed_nodes;
mod rollback;
#[cfg(test)]
mod tests;

use cairn_proto::wire::StateMark;

pub(crate) use guard::RollbackGuard;
pub(crate) use reviewed_nodes::{add_reviewed, reviewed_nodes};
pub(crate) use rollback::mark_state_older;

use crate::state::records::{ElectionRecord, LineageRecord};

/// Maximum number of elections in the history. Older elections are compared only by epoch and log index.
const ELECTIONS_LIMIT: usize = 256;

/// The recent election history of a state, oldest first.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Lineage(Vec<ElectionRecord>);

impl Lineage {
    /// Converts from the stored record.
    pub(crate) fn from_record(record: LineageRecord) -> Self {
        Self(record.elections)
    }

    /// Converts to the stored record.
    pub(crate) fn to_record(&self) -> LineageRecord {
        LineageRecord { elections: self.0.clone() }
    }

    /// Appends an election unless it is already present, and drops the oldest elections beyond the limit.
    pub(crate) fn add(&mut self, election: ElectionRecord) {
        if !self.0.contains(&election) {
            self.0.push(election);
            let excess = self.0.len().saturating_sub(ELECTIONS_LIMIT);
            self.0.drain(..excess);
        }
    }

    /// Returns whether the state that `mark` identifies is this state or one of its ancestors.
    pub(crate) fn includes(&self, mark: &StateMark) -> bool {
        let is_marked = |election: &ElectionRecord| election.epoch == mark.lease_epoch && election.id == mark.election;
        match self.0.iter().position(is_marked) {
            // The next election started from everything that the marked election committed.
            Some(position) => self.0.get(position + 1).is_none_or(|next| mark.index <= next.found_index),
            None => self.0.first().is_some_and(|first| {
                let may_be_forgotten = self.0.len() == ELECTIONS_LIMIT && mark.lease_epoch < first.epoch;
                may_be_forgotten && mark.index <= first.found_index
            }),
        }
    }
}
