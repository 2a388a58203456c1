use cairn_proto::ids::{CommandId, MasterId};

use crate::store::{Epoch, Operation};

/// A validated command, as stored in a log entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Proposal {
    /// The proposing master.
    pub(crate) leader: MasterId,
    /// Lease epoch in which the command was built.
    pub(crate) epoch: Epoch,
    /// Unique id of the command.
    pub(crate) id: CommandId,
    /// Deduplication number. Only masters of release b327958 set it, because they retry commands.
    pub(crate) number: Option<CommandNumber>,
    pub(crate) operations: Vec<Operation>,
}

impl std::fmt::Display for Proposal {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} in epoch {} (operations: {})", self.id, self.epoch, self.operations.len())
    }
}

/// Maximum number of numbered commands in flight. Bounds the size of `RecentCommands`.
pub(crate) const MAX_COMMANDS_IN_FLIGHT: u64 = 1024;

/// Sequence number used to deduplicate a retried command. Masters of release b327958 numbered and retried their
/// commands, and those entries may still be in a log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct CommandNumber {
    sequence: u64,
    lowest_unanswered: u64,
}

/// Error for a sequence number outside the in-flight window.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid command sequence number {sequence}: the lowest unanswered number is {lowest_unanswered}")]
pub(crate) struct InvalidCommandNumber {
    sequence: u64,
    lowest_unanswered: u64,
}

impl CommandNumber {
    /// Validates that `sequence` is within the in-flight window that starts at `lowest_unanswered`.
    pub(crate) fn new(sequence: u64, lowest_unanswered: u64) -> Result<Self, InvalidCommandNumber> {
        let within = 0 < lowest_unanswered
            && lowest_unanswered <= sequence
            && sequence - lowest_unanswered < MAX_COMMANDS_IN_FLIGHT;
        if within {
            Ok(Self { sequence, lowest_unanswered })
        } else {
            Err(InvalidCommandNumber { sequence, lowest_unanswered })
        }
    }

    /// Returns the sequence number, which starts at 1 in each master process.
    pub(crate) fn sequence(self) -> u64 {
        self.sequence
    }

    /// Returns the lowest sequence number that the proposer may still retry.
    pub(crate) fn lowest_unanswered(self) -> u64 {
        self.lowest_unanswered
    }
}

#[cfg(test)]
mod tests {
    use super::{CommandNumber, MAX_COMMANDS_IN_FLIGHT};

    #[test]
    fn sequence_outside_window_is_refused() {
        assert!(CommandNumber::new(1, 1).is_ok());
        assert!(CommandNumber::new(MAX_COMMANDS_IN_FLIGHT, 1).is_ok());
        for (sequence, lowest) in [(0, 0), (1, 0), (1, 2), (MAX_COMMANDS_IN_FLIGHT + 1, 1), (u64::MAX, 1)] {
            CommandNumber::new(sequence, lowest).expect_err(&format!("{sequence} {lowest}"));
        }
    }
}
