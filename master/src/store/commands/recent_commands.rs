use std::collections::BTreeMap;

use cairn_proto::wire;
use cairn_proto::wire::recent_command::Outcome as WireOutcome;

use crate::store::{CommandNumber, Epoch, Outcome};

/// Deduplication table: the outcomes of numbered commands that may still be retried. It is part of the replicated
/// state.
///
/// Only the latest epoch with numbered commands is kept: commands of other epochs are rejected anyway, and an epoch
/// belongs to one master process, so its numbers are unique. The table holds at most
/// `MAX_COMMANDS_IN_FLIGHT` entries.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct RecentCommands {
    epoch: u64,
    lowest_unanswered: u64,
    outcomes: BTreeMap<u64, RecordedOutcome>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum RecordedOutcome {
    Applied { index: u64 },
    ConditionFailed { operation: u32 },
}

/// Error for a stored deduplication table that has an entry without an outcome.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("recent command {sequence} has no outcome")]
pub(crate) struct InvalidRecentCommands {
    sequence: u64,
}

impl RecentCommands {
    /// Returns the recorded outcome if the command is a duplicate.
    pub(crate) fn outcome(&self, epoch: Epoch, number: CommandNumber) -> Option<Outcome> {
        if epoch.0 != self.epoch {
            return None;
        }
        if number.sequence() < self.lowest_unanswered {
            return Some(Outcome::Answered);
        }
        self.outcomes.get(&number.sequence()).map(|recorded| match recorded {
            RecordedOutcome::Applied { index } => Outcome::Applied { index: *index },
            RecordedOutcome::ConditionFailed { operation } => Outcome::ConditionFailed { operation: *operation },
        })
    }

    /// Records the outcome of a command that is not a duplicate.
    pub(crate) fn record(&mut self, epoch: Epoch, number: CommandNumber, outcome: Outcome) {
        let recorded = match outcome {
            Outcome::Applied { index } => RecordedOutcome::Applied { index },
            Outcome::ConditionFailed { operation } => RecordedOutcome::ConditionFailed { operation },
            // A retry would be rejected in the same way, so there is nothing to record.
            Outcome::Deposed | Outcome::Answered => return,
        };
        if epoch.0 != self.epoch {
            *self = Self { epoch: epoch.0, ..Self::default() };
        }
        if number.lowest_unanswered() > self.lowest_unanswered {
            self.lowest_unanswered = number.lowest_unanswered();
            self.outcomes = self.outcomes.split_off(&self.lowest_unanswered);
        }
        self.outcomes.insert(number.sequence(), recorded);
    }

    pub(crate) fn to_wire(&self) -> wire::RecentCommands {
        let commands = self.outcomes.iter().map(|(sequence, recorded)| {
            let outcome = match recorded {
                RecordedOutcome::Applied { index } => WireOutcome::Applied(*index),
                RecordedOutcome::ConditionFailed { operation } => WireOutcome::ConditionFailed(*operation),
            };
            wire::RecentCommand { sequence: *sequence, outcome: Some(outcome) }
        });
        wire::RecentCommands {
            epoch: self.epoch,
            lowest_unanswered: self.lowest_unanswered,
            commands: commands.collect(),
        }
    }

    pub(crate) fn from_wire(record: wire::RecentCommands) -> Result<Self, InvalidRecentCommands> {
        let outcomes = record.commands.into_iter().map(|command| {
            let recorded = match command.outcome {
                Some(WireOutcome::Applied(index)) => RecordedOutcome::Applied { index },
                Some(WireOutcome::ConditionFailed(operation)) => RecordedOutcome::ConditionFailed { operation },
                None => return Err(InvalidRecentCommands { sequence: command.sequence }),
            };
            Ok((command.sequence, recorded))
        });
        Ok(Self {
            epoch: record.epoch,
            lowest_unanswered: record.lowest_unanswered,
            outcomes: outcomes.collect::<Result<_, _>>()?,
        })
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashMap;

    use proptest::prelude::{Strategy, any, proptest};

    use super::{CommandNumber, Epoch, Outcome, RecentCommands};
    use crate::store::commands::proposal::MAX_COMMANDS_IN_FLIGHT;

    fn number(sequence: u64, lowest: u64) -> CommandNumber {
        CommandNumber::new(sequence, lowest).unwrap()
    }

    #[test]
    fn duplicate_returns_original_outcome() {
        let mut recent = RecentCommands::default();
        recent.record(Epoch(3), number(1, 1), Outcome::Applied { index: 7 });
        recent.record(Epoch(3), number(2, 1), Outcome::ConditionFailed { operation: 4 });
        assert_eq!(recent.outcome(Epoch(3), number(1, 1)), Some(Outcome::Applied { index: 7 }));
        assert_eq!(recent.outcome(Epoch(3), number(2, 1)), Some(Outcome::ConditionFailed { operation: 4 }));
        assert_eq!(recent.outcome(Epoch(3), number(3, 1)), None);
        let stored = RecentCommands::from_wire(recent.to_wire()).unwrap();
        assert_eq!(stored, recent);
    }

    #[test]
    fn stale_duplicate_is_ignored() {
        let mut recent = RecentCommands::default();
        recent.record(Epoch(3), number(1, 1), Outcome::Applied { index: 7 });
        recent.record(Epoch(3), number(2, 2), Outcome::Applied { index: 8 });
        assert_eq!(recent.outcome(Epoch(3), number(1, 1)), Some(Outcome::Answered));
    }

    #[test]
    fn new_epoch_clears_table() {
        let mut recent = RecentCommands::default();
        recent.record(Epoch(3), number(9, 9), Outcome::Applied { index: 7 });
        assert_eq!(recent.outcome(Epoch(4), number(1, 1)), None);
        recent.record(Epoch(4), number(1, 1), Outcome::Applied { index: 8 });
        assert_eq!(recent.outcome(Epoch(4), number(1, 1)), Some(Outcome::Applied { index: 8 }));
        assert_eq!(recent.outcome(Epoch(3), number(9, 9)), None);
    }

    /// Generates arrivals of new commands and of duplicates that lag by up to the window size.
    fn arrivals() -> impl Strategy<Value = Vec<(u64, bool)>> {
        proptest::collection::vec((0_u64..6, any::<bool>()), 1..200)
    }

    proptest! {
        #[test]
        fn commands_apply_once_and_table_stays_bounded(arrivals in arrivals()) {
            let mut recent = RecentCommands::default();
            let mut runs: HashMap<u64, u64> = HashMap::new();
            let (mut next, mut lowest) = (1_u64, 1_u64);
            for (index, (lag, response)) in arrivals.into_iter().enumerate() {
                let sequence = if lag == 0 { next } else { next.saturating_sub(lag).max(1) };
                next = next.max(sequence + 1);
                let copy = number(sequence, lowest.min(sequence));
                if recent.outcome(Epoch(1), copy).is_none() {
                    *runs.entry(sequence).or_default() += 1;
                    recent.record(Epoch(1), copy, Outcome::Applied { index: index as u64 });
                }
                if response {
                    lowest = lowest.max(next.saturating_sub(3)).max(1);
                }
                assert!(recent.outcomes.len() as u64 <= MAX_COMMANDS_IN_FLIGHT);
            }
            assert!(runs.values().all(|count| *count == 1), "{runs:?}");
        }
    }
}
