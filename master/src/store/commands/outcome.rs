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

/// The log position of a committed command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Committed {
    /// Log index of the command, which is also the version of every key that it wrote.
    pub index: u64,
}

/// Error for a command that did not apply, or whose outcome is unknown.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CommitError {
    /// A condition failed and nothing was applied. The caller should re-read the state and retry.
    #[error("the condition of operation {operation} failed")]
    ConditionFailed {
        /// Zero-based position of the failed operation in the command.
        operation: usize,
    },
    /// The command's lease epoch has ended. Nothing was applied, and no later command of that epoch will be.
    #[error("another master has been elected")]
    Deposed,
    /// The command never entered the log and will not apply. It is safe to retry, later or on another master.
    #[error("the store is not accepting commands: {why}")]
    Unavailable {
        /// Human-readable cause.
        why: String,
    },
    /// The command may have applied, or may apply later.
    #[error("outcome unknown: {why}")]
    OutcomeUnknown {
        /// Human-readable cause.
        why: String,
    },
}
