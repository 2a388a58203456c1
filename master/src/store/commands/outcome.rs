use crate::store::{CommitError, Committed};

/// The result of applying a log entry. Rejections are outcomes, not errors, because every master computes the same one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Outcome {
    /// The command's writes were applied.
    Applied {
        /// Log index of the writes. For a duplicate, the index of the original.
        index: u64,
    },
    /// A condition failed; nothing was written.
    ConditionFailed {
        /// Zero-based position of the failed operation.
        operation: u32,
    },
    /// The epoch was not the current one; nothing was written.
    Deposed,
    /// A stale duplicate of a command whose proposer already has the response; nothing was written.
    Answered,
}

impl Outcome {
    /// Converts the outcome to the result that the proposer returns.
    pub(crate) fn into_result(self) -> Result<Committed, CommitError> {
        match self {
            Self::Applied { index } => Ok(Committed { index }),
            Self::ConditionFailed { operation } => Err(CommitError::ConditionFailed { operation: operation as usize }),
            Self::Deposed => Err(CommitError::Deposed),
            Self::Answered => Err(CommitError::OutcomeUnknown { why: "the command is a stale duplicate".to_owned() }),
        }
    }
}
