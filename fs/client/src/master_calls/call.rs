use std::time::Duration;

use cairn_proto::security::Rejection;
use cairn_proto::{Refusal, RefusalCause};
use tokio::time::Instant;

use crate::error::ClientError;
use crate::request_context::waits_for_outages;

/// Maximum wait for a key that another client reserves. Longer than a new master waits for reports of reservations.
pub(super) const RESERVED_KEY_TIMEOUT: Duration = Duration::from_secs(15);

/// One request to the elected master, retried until the deadline.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Call {
    /// Name of the operation in error messages, such as "commit the blob".
    pub(crate) what: &'static str,
    /// Time after which the call is no longer retried.
    pub(crate) deadline: Instant,
    /// Retry and timeout policy.
    pub(crate) kind: CallKind,
}

/// Class of a request, which determines its retry and timeout policy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CallKind {
    /// A read-only request, such as a listing or a status. It has a short timeout, since the user can repeat it.
    Overview,
    /// A request that is safe to send twice.
    Idempotent,
    /// An idempotent request for which the master scans every file, so it has a long timeout.
    Scan,
    /// A request that must not be applied twice. Without a response, its outcome is unknown.
    Mutation,
}

/// Timeouts of a call while no master responds at all.
#[derive(Debug, Clone, Copy)]
pub(crate) struct UnansweredLimits {
    /// Timeout for [`CallKind::Overview`] calls.
    pub(crate) overviews: Duration,
    /// Timeout for all other calls.
    pub(crate) others: Duration,
}

/// Error of a call to the masters.
#[derive(Debug)]
pub(crate) enum CallError {
    /// The elected master refused the request. `maybe_ran` is set if an earlier attempt got no response.
    Refused { refusal: Refusal, maybe_ran: bool },
    /// No elected master responded before the deadline.
    GaveUp(ClientError),
}

impl CallError {
    /// Returns true if the mutation was not applied, and must wait longer for a key that another client reserves. It
    /// continues under a new request id, because an old one would block the session's other mutations.
    pub(crate) fn awaits_reserved_key(&self, call: Call) -> bool {
        let Self::Refused { refusal, maybe_ran: false } = self else { return false };
        let has_time = Instant::now() + RESERVED_KEY_TIMEOUT < call.deadline;
        refusal.specific_cause() == Some(RefusalCause::KeyReserved) && waits_for_outages() && has_time
    }

    pub(crate) fn into_client_error(self, what: &'static str) -> ClientError {
        match self {
            Self::Refused { refusal: Refusal::SessionExpired { session }, maybe_ran: true } => {
                ClientError::OutcomeUnknown {
                    what,
                    why: format!("session {session} expired before a response arrived"),
                }
            }
            // The masters do not store this refusal, so a delayed attempt may still apply.
            Self::Refused { refusal: Refusal::NotReady { why }, maybe_ran: true } => {
                ClientError::OutcomeUnknown { what, why }
            }
            Self::Refused { refusal, .. } => ClientError::from_refusal(what, refusal),
            Self::GaveUp(error) => error,
        }
    }

    /// Returns true if the mutation was not applied, and must wait for the rename of a large directory.
    pub(crate) fn awaits_rename(&self) -> bool {
        let Self::Refused { refusal, maybe_ran: false } = self else { return false };
        refusal.specific_cause() == Some(RefusalCause::Renaming)
    }
}

/// Reason why one attempt of a call got no result.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum AttemptFailure {
    /// The master responded that it cannot serve the request yet.
    NotReady,
    /// The request or response was lost in transit; the master is probably healthy.
    Lost,
    /// The connection is still being opened. Retrying at this master adds no extra wait.
    Connecting,
    /// The master refused the connection or timed out.
    Unresponsive,
    /// The TLS handshake failed because of a certificate.
    Rejected(Rejection),
}
