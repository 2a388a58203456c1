use cairn_proto::ids::{CommandId, MasterId};

use crate::store::{CommandNumber, Epoch, Operation};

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
