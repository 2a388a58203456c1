//! Errors of requests to the elected master.

use cairn_proto::Refusal;
use tonic::Status;

use crate::store::{CommitError, ReadError};

/// A stored record that cannot be decoded or is inconsistent.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("record {key} is damaged: {why}")]
pub struct DamagedRecord {
    /// The record's key, escaped.
    pub key: String,
    /// A description of the damage.
    pub why: String,
}

/// An error from reading the replicated state.
#[derive(Debug, Clone, thiserror::Error)]
pub enum StateError {
    /// The store could not be read.
    #[error(transparent)]
    Read(#[from] ReadError),
    /// A record is damaged.
    #[error(transparent)]
    Damaged(#[from] DamagedRecord),
}

/// The error of a failed request.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Failure {
    /// The request was refused. The reason is returned to the client.
    #[error(transparent)]
    Refused(#[from] Refusal),
    /// The state could not be read.
    #[error(transparent)]
    State(#[from] StateError),
    /// The command was not committed, or its outcome is unknown.
    #[error(transparent)]
    Commit(#[from] CommitError),
    /// The plan was stopped, because its command has outgrown the limit. Nothing was committed.
    #[error("the request changes too many records for one command; send fewer changes at once")]
    TooLarge,
}

impl From<ReadError> for Failure {
    fn from(error: ReadError) -> Self {
        Self::State(error.into())
    }
}

impl Failure {
    /// Converts the error into a gRPC status. `elected` is the address of the elected master, if known.
    ///
    /// Commit errors become retryable refusals. A retry is safe because the response stored under the request id shows
    /// whether the command ran.
    pub(crate) fn into_status(self, elected: Option<String>) -> Status {
        match self {
            Self::Refused(refusal) => refusal.into(),
            Self::State(StateError::Read(error @ ReadError::Stopping)) => {
                Refusal::NotReady { why: error.to_string() }.into()
            }
            Self::State(StateError::Read(error @ ReadError::Damaged { .. })) => {
                tracing::error!(%error, "cannot read the replicated state");
                Refusal::NotReady { why: format!("{error}; cairn status shows the next step") }.into()
            }
            Self::State(error) => {
                tracing::error!(%error, "cannot read the replicated state");
                Status::internal(error.to_string())
            }
            Self::Commit(CommitError::Deposed) => Refusal::NotElected { elected: elected.unwrap_or_default() }.into(),
            Self::TooLarge => Refusal::invalid(Self::TooLarge.to_string()).into(),
            Self::Commit(error) => Refusal::NotReady { why: error.to_string() }.into(),
        }
    }
}
