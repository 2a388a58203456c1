use std::time::Duration;

use cairn_proto::Refusal;
use cairn_proto::security::Rejection;
use tokio::time::Instant;

use crate::client::error::ClientError;

/// One request to the elected master, retried until the deadline.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Call {
    /// What is to be done, for messages: "commit the blob".
    pub(crate) what: &'static str,
    /// When to give up.
    pub(crate) deadline: Instant,
    /// What it does.
    pub(crate) kind: CallKind,
}

/// Whether a request may be sent twice, and how long it is worth waiting for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CallKind {
    /// Read-only, such as a listing or a status. It gives up early, since the user can repeat it.
    Overview,
    /// Sending it twice does no harm.
    Idempotent,
    /// The same, and the master looks at every file to answer it.
    Scan,
    /// Must not be applied twice; without an answer its outcome is unknown.
    Mutation,
}

/// How long a call goes on while no master answers at all.
#[derive(Debug, Clone, Copy)]
pub(crate) struct UnansweredLimits {
    /// Read-only calls.
    pub(crate) overviews: Duration,
    /// All other calls.
    pub(crate) others: Duration,
}

/// Why a call failed.
#[derive(Debug)]
pub(crate) enum CallError {
    /// The elected master refused. `maybe_ran`: an earlier attempt got no answer.
    Refused { refusal: Refusal, maybe_ran: bool },
    /// No elected master answered in time.
    GaveUp(ClientError),
}

impl CallError {
    pub(crate) fn into_client_error(self, what: &'static str) -> ClientError {
        match self {
            Self::Refused { refusal: Refusal::SessionExpired { session }, maybe_ran: true } => {
                ClientError::OutcomeUnknown { what, why: format!("session {session} expired before an answer came") }
            }
            Self::Refused { refusal, .. } => ClientError::from_refusal(what, refusal),
            Self::GaveUp(error) => error,
        }
    }
}

/// How an attempt ended without an answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum AttemptFailure {
    /// The master says that it cannot answer now.
    NotReady,
    /// Request or answer got lost on the way; most likely the master is well.
    Lost,
    /// The connection is still being opened. Another attempt at this master costs no further wait.
    Connecting,
    /// The master took no connection, or its time.
    Unresponsive,
    /// The TLS handshake failed because of a certificate.
    Rejected(Rejection),
}
