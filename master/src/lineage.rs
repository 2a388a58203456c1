//! Whether the masters' state goes on from what nodes were told of it, or was put back to an older copy.
//!
//! After that epochs and log indexes are counted once more, and soon look like those that nodes know. Elections do not: each has
//! an id that never comes again. The state names the elections that it has gone through, and nodes remember one and an index.

mod guard;
mod outdated;
mod reviewed;
#[cfg(test)]
mod tests;

use cairn_proto::wire::StateMark;

pub use guard::StateGuard;
pub use outdated::consequences;
pub use reviewed::{add_reviewed, reviewed_nodes};

use crate::records::{ElectionRecord, LineageRecord};

/// Elections that the state names; those before are told apart by their epochs and indexes alone.
const ELECTIONS_LIMIT: usize = 256;

/// The latest elections that a state has gone through, the oldest first.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Lineage(Vec<ElectionRecord>);

impl Lineage {
    /// As it is on record.
    pub fn from_record(record: LineageRecord) -> Self {
        Self(record.elections)
    }

    /// As it is put on record.
    pub fn to_record(&self) -> LineageRecord {
        LineageRecord { elections: self.0.clone() }
    }

    /// One more election.
    pub fn add(&mut self, election: ElectionRecord) {
        if !self.0.contains(&election) {
            self.0.push(election);
            let excess = self.0.len().saturating_sub(ELECTIONS_LIMIT);
            self.0.drain(..excess);
        }
    }

    /// Whether a state that was marked so is this one, or one that it goes on from.
    pub fn includes(&self, mark: &StateMark) -> bool {
        let is_marked = |election: &ElectionRecord| election.epoch == mark.lease_epoch && election.id == mark.election;
        match self.0.iter().position(is_marked) {
            // What it had committed by its end, the next one found.
            Some(position) => self.0.get(position + 1).is_none_or(|next| mark.index <= next.found_index),
            None => self.0.first().is_some_and(|first| {
                let may_be_forgotten = self.0.len() == ELECTIONS_LIMIT && mark.lease_epoch < first.epoch;
                may_be_forgotten && mark.index <= first.found_index
            }),
        }
    }
}
