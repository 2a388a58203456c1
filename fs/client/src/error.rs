use std::io;

use cairn_proto::ids::{BlobId, SegmentId, SessionId};
use cairn_proto::{Refusal, RefusalCause};

/// The reason why a call fails that its receiver does not implement.
pub(crate) const UNKNOWN_CALL: &str =
    "the server does not support this call; check that its address is that of a master, and upgrade all masters";
const HISTORY_LOST: &str = "the history no longer includes that point; choose a later time or a snapshot";

/// Error of a client call. Its message names the operation, the cause and, where there is one, the next step.
///
/// Use [`ClientError::is_retryable`] to decide whether to repeat the call.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ClientError {
    /// No master responded at any known address.
    #[error(
        "cannot {what}: no master responds at {masters} ({why}); check that the cluster is running and the \
         addresses are correct"
    )]
    Unreachable {
        /// The operation that failed.
        what: &'static str,
        /// The addresses that were tried.
        masters: String,
        /// The last connection error.
        why: String,
    },
    /// Masters respond, but none is elected, or the elected master is unreachable or not ready.
    #[error("cannot {what} now: {why}")]
    Unavailable {
        /// The operation that failed.
        what: &'static str,
        /// The reason why no master can serve the request.
        why: String,
    },
    /// A mutation was sent but no response arrived in time. It was either applied completely or not at all.
    #[error("tried to {what}, but the outcome is unknown: {why}; check the result before retrying")]
    OutcomeUnknown {
        /// The operation that was attempted.
        what: &'static str,
        /// The reason why no response arrived.
        why: String,
    },
    /// The key exists, but the call requires that it does not.
    #[error("key {key:?} already exists")]
    KeyExists {
        /// The existing key.
        key: String,
    },
    /// The key does not exist.
    #[error("key {key:?} not found")]
    KeyNotFound {
        /// The missing key.
        key: String,
    },
    /// The key no longer points to the blob that the precondition names.
    #[error("key {key:?} was changed by another writer")]
    KeyChanged {
        /// The key that was changed.
        key: String,
    },
    /// The string is not a valid key.
    #[error("invalid key: {why}")]
    InvalidKey {
        /// The rule that the key violates.
        why: String,
    },
    /// A value in the key-value service would exceed the size limit.
    #[error("the value of {key:?} would exceed the limit of {limit} bytes; store it as a blob instead")]
    ValueTooLong {
        /// The key of the value.
        key: String,
        /// The size limit in bytes.
        limit: String,
    },
    /// The blob does not exist or was deleted.
    #[error("blob {blob} not found; it was deleted")]
    BlobNotFound {
        /// The id of the missing blob.
        blob: String,
    },
    /// Too few nodes accept writes for the layout.
    #[error("too few nodes accept writes ({serving}, but the layout needs at least {needed}); unavailable: {missing}")]
    TooFewNodes {
        /// Minimum number of nodes for the layout.
        needed: String,
        /// Number of nodes that accept writes.
        serving: String,
        /// Names of the nodes that do not accept writes.
        missing: String,
    },
    /// The nodes or the masters have no free space, or a quota is full ([`Self::is_quota_exceeded`]).
    #[error("{}", describe_lack_of_space(why))]
    NoSpace {
        /// The nodes or masters that are full.
        why: String,
    },
    /// A write has lost too many nodes to continue.
    #[error("too many nodes failed while writing segment {segment} with layout {layout}: {failures}; retry the write")]
    TargetsLost {
        /// The segment being written.
        segment: SegmentId,
        /// The segment's layout.
        layout: String,
        /// The failed nodes and their errors.
        failures: String,
    },
    /// Too few chunks are readable to decode a row.
    #[error(
        "cannot read row {row} of segment {segment}: only {found} of the {needed} required chunks could be \
         read: {failures}; start the stopped nodes, or run `cairn fsck`"
    )]
    TooFewChunks {
        /// The segment being read.
        segment: SegmentId,
        /// Row index within the segment.
        row: u64,
        /// Number of cells that were read.
        found: usize,
        /// Number of cells required to decode the row.
        needed: usize,
        /// The missing chunks with their nodes and errors.
        failures: String,
    },
    /// Every cell passed its checksum, but the blob does not match its recorded digest.
    #[error("blob {blob} is corrupt: {why}; run `cairn fsck`")]
    Corrupt {
        /// The id of the corrupt blob.
        blob: BlobId,
        /// Description of the mismatch.
        why: String,
    },
    /// The client's session expired or was evicted, which aborted all of its open transactions.
    #[error("session {session} expired or was evicted, and its uncommitted writes are lost; retry the write")]
    SessionLost {
        /// The id of the expired session.
        session: SessionId,
    },
    /// The layout is invalid.
    #[error("invalid layout: {why}")]
    InvalidLayout {
        /// The rule that the layout violates.
        why: String,
    },
    /// The client's access key lacks a required right.
    #[error("cannot {what}: {why}")]
    AccessDenied {
        /// The operation that was denied.
        what: &'static str,
        /// The missing right.
        why: String,
    },
    /// The client's access key is missing, disabled, expired or from another cluster.
    #[error("cannot {what}: {why}")]
    NotAuthenticated {
        /// The operation that failed.
        what: &'static str,
        /// The problem with the access key.
        why: String,
    },
    /// The request has an invalid argument.
    #[error("invalid request: {why}")]
    InvalidRequest {
        /// Description of the invalid argument.
        why: String,
    },
    /// The node's current state does not allow the operation.
    #[error("{why}")]
    NodeRefused {
        /// The reason and the required next step.
        why: String,
    },
    /// A master refused the request for a reason that has no variant of its own.
    #[error("cannot {what}: {why}")]
    Refused {
        /// The operation that was refused.
        what: &'static str,
        /// The master's error message.
        why: String,
    },
    /// A master or node sent an invalid response.
    #[error("invalid response from {peer}: {why}; check that clients and daemons run compatible versions")]
    Protocol {
        /// The sender of the response.
        peer: String,
        /// Description of the protocol violation.
        why: String,
    },
}

fn describe_lack_of_space(why: &str) -> String {
    if RefusalCause::QuotaExceeded.labels(why) {
        format!(
            "{why}; have the quota raised, or delete files; in a bucket with versioning, deleted and replaced contents \
             count until their versions are deleted (see cairn versions -r)"
        )
    } else if RefusalCause::PoolIsFull.labels(why) {
        format!("no space left: {why}")
    } else {
        format!("no space left: {why}; delete files or add space")
    }
}

impl ClientError {
    /// Returns whether this is [`Self::Refused`] because another client has reserved the key for an exclusive create.
    pub fn is_key_reserved(&self) -> bool {
        matches!(self, Self::Refused { why, .. } if RefusalCause::KeyReserved.labels(why))
    }

    /// Returns whether this is [`Self::NoSpace`] because of a quota.
    pub fn is_quota_exceeded(&self) -> bool {
        matches!(self, Self::NoSpace { why } if RefusalCause::QuotaExceeded.labels(why))
    }

    /// Returns whether this is [`Self::Refused`] because the history does not reach back to the state that was read.
    #[doc(hidden)]
    pub fn is_history_lost(&self) -> bool {
        matches!(self, Self::Refused { why, .. } if why == HISTORY_LOST)
    }

    /// Returns whether the masters refused the request with `cause`.
    #[doc(hidden)]
    pub fn has_cause(&self, cause: RefusalCause) -> bool {
        match self {
            Self::Refused { why, .. }
            | Self::AccessDenied { why, .. }
            | Self::NoSpace { why }
            | Self::InvalidRequest { why } => cause.labels(why),
            _ => false,
        }
    }

    /// Returns whether the cause is temporary and the operation had no effect, so that it is safe and useful to repeat
    /// it later. A write must be repeated from its first byte, with a new writer.
    ///
    /// Returns false for [`Self::OutcomeUnknown`], because the operation may have been applied. Check the result first,
    /// or repeat the operation only if applying it twice is harmless.
    pub fn is_retryable(&self) -> bool {
        match self {
            Self::Unreachable { .. }
            | Self::Unavailable { .. }
            | Self::TooFewNodes { .. }
            | Self::TargetsLost { .. }
            | Self::TooFewChunks { .. }
            | Self::SessionLost { .. } => true,
            Self::OutcomeUnknown { .. }
            | Self::KeyExists { .. }
            | Self::KeyNotFound { .. }
            | Self::KeyChanged { .. }
            | Self::InvalidKey { .. }
            | Self::ValueTooLong { .. }
            | Self::BlobNotFound { .. }
            | Self::NoSpace { .. }
            | Self::Corrupt { .. }
            | Self::InvalidLayout { .. }
            | Self::AccessDenied { .. }
            | Self::NotAuthenticated { .. }
            | Self::InvalidRequest { .. }
            | Self::NodeRefused { .. }
            | Self::Refused { .. }
            | Self::Protocol { .. } => false,
        }
    }

    #[doc(hidden)]
    pub fn protocol(peer: &str, why: impl std::fmt::Display) -> Self {
        Self::Protocol { peer: peer.to_owned(), why: why.to_string() }
    }

    /// Returns the error for an invalid response from a master.
    pub(crate) fn invalid_response(why: impl std::fmt::Display) -> Self {
        Self::protocol("master", why)
    }

    /// Returns true if the request failed because no master served it.
    #[doc(hidden)]
    pub const fn is_outage(&self) -> bool {
        matches!(self, Self::Unreachable { .. } | Self::Unavailable { .. })
    }

    /// Returns whether the call ended without a definite response from a master, so that a retry may get one.
    #[doc(hidden)]
    pub fn is_no_answer(&self) -> bool {
        self.is_outage() || matches!(self, Self::OutcomeUnknown { .. } | Self::SessionLost { .. })
    }

    /// Appends to the error the reason why the failed nodes could not be replaced, unless that is the loss itself.
    pub(crate) fn without_replacement(self, reason: &Self) -> Self {
        let why = match reason {
            Self::TooFewNodes { missing: why, .. } | Self::NoSpace { why } => {
                format!("no replacement node is available: {why}")
            }
            Self::TargetsLost { failures, .. } if failures.is_empty() => "too few chunks are left".to_owned(),
            Self::TargetsLost { failures, .. } => format!("cannot read the written data back: {failures}"),
            other => format!("no replacement node is available: {other}"),
        };
        let with_reason = |what: String| format!("{what}; {why}");
        match self {
            Self::TargetsLost { segment, layout, failures } => {
                Self::TargetsLost { segment, layout, failures: with_reason(failures) }
            }
            Self::NoSpace { why } if !RefusalCause::PoolIsFull.labels(&why) => Self::NoSpace { why: with_reason(why) },
            other => other,
        }
    }

    /// Converts a master's refusal of the operation `what` into a client error.
    #[doc(hidden)]
    pub fn from_refusal(what: &'static str, refusal: Refusal) -> Self {
        match refusal {
            Refusal::KeyExists { key } => Self::KeyExists { key },
            Refusal::KeyNotFound { key } => Self::KeyNotFound { key },
            Refusal::KeyChanged { key } => Self::KeyChanged { key },
            Refusal::InvalidKey { why } => Self::InvalidKey { why },
            Refusal::ValueTooLong { key, limit } => Self::ValueTooLong { key, limit },
            Refusal::BlobNotFound { blob } => Self::BlobNotFound { blob },
            Refusal::InvalidLayout { why } => Self::InvalidLayout { why },
            Refusal::InvalidRequest { why } => Self::InvalidRequest { why },
            Refusal::TooFewNodes { needed, serving, missing } => Self::TooFewNodes { needed, serving, missing },
            Refusal::AccessDenied { why } => Self::AccessDenied { what, why },
            Refusal::NotAuthenticated { why } => Self::NotAuthenticated { what, why },
            Refusal::NodeRefused { why } => Self::NodeRefused { why },
            Refusal::NoSpace { what } => Self::NoSpace { why: what },
            Refusal::HistoryLost { .. } => Self::Refused { what, why: HISTORY_LOST.to_owned() },
            Refusal::NotReady { why } if RefusalCause::KeyReserved.labels(&why) => Self::Refused { what, why },
            Refusal::OutcomeUnknown { why } => Self::OutcomeUnknown { what, why },
            Refusal::SessionExpired { session } => match session.parse() {
                Ok(number) => Self::SessionLost { session: SessionId(number) },
                Err(_) => Self::invalid_response(format!("the id {session:?} of an expired session is not a number")),
            },
            other => Self::Refused { what, why: other.to_string() },
        }
    }
}

impl From<cairn_proto::transport::InvalidAddress> for ClientError {
    fn from(error: cairn_proto::transport::InvalidAddress) -> Self {
        Self::protocol(error.address(), &error)
    }
}

impl From<cairn_proto::records::InvalidKey> for ClientError {
    fn from(error: cairn_proto::records::InvalidKey) -> Self {
        Self::InvalidKey { why: error.to_string() }
    }
}

/// Wraps the error with the closest [`io::ErrorKind`]. `io::Error::downcast` returns the original.
impl From<ClientError> for io::Error {
    fn from(error: ClientError) -> Self {
        let kind = match &error {
            ClientError::KeyNotFound { .. } | ClientError::BlobNotFound { .. } => io::ErrorKind::NotFound,
            ClientError::KeyExists { .. } => io::ErrorKind::AlreadyExists,
            ClientError::AccessDenied { .. } | ClientError::NotAuthenticated { .. } => io::ErrorKind::PermissionDenied,
            ClientError::InvalidKey { .. }
            | ClientError::InvalidLayout { .. }
            | ClientError::InvalidRequest { .. }
            | ClientError::ValueTooLong { .. } => io::ErrorKind::InvalidInput,
            ClientError::Corrupt { .. } | ClientError::Protocol { .. } => io::ErrorKind::InvalidData,
            ClientError::NoSpace { .. } if error.is_quota_exceeded() => io::ErrorKind::QuotaExceeded,
            ClientError::NoSpace { .. } => io::ErrorKind::StorageFull,
            _ => io::ErrorKind::Other,
        };
        Self::new(kind, error)
    }
}

#[cfg(test)]
mod tests {
    use super::ClientError;

    #[test]
    fn lack_of_space_without_a_replacement_gives_its_advice_once() {
        let full = |why: &str| ClientError::NoSpace { why: why.to_owned() };
        assert_eq!(
            full("node-1 is full").without_replacement(&full("2 nodes are full")).to_string(),
            "no space left: node-1 is full; no replacement node is available: 2 nodes are full; delete files or add space"
        );
    }
}
