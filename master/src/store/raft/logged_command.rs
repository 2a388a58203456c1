use std::fmt;
use std::sync::Arc;

use bytes::Bytes;

use super::super::Proposal;

/// The payload of a log entry: a validated proposal and its encoded form. Clones share both.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct LoggedCommand {
    shared: Arc<EncodedProposal>,
}

#[derive(Debug, PartialEq, Eq)]
struct EncodedProposal {
    proposal: Proposal,
    encoded: Bytes,
}

impl LoggedCommand {
    /// Pairs a proposal with its protobuf encoding.
    pub(super) fn new(proposal: Proposal, encoded: Bytes) -> Self {
        Self { shared: Arc::new(EncodedProposal { proposal, encoded }) }
    }

    pub(crate) fn proposal(&self) -> &Proposal {
        &self.shared.proposal
    }

    pub(super) fn encoded(&self) -> &Bytes {
        &self.shared.encoded
    }
}

impl fmt::Display for LoggedCommand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.proposal().fmt(f)
    }
}
