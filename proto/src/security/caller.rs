use std::fmt;
use std::sync::Arc;

use tonic::Request;

use super::{Guarded, Needs, Peer, RefusalLog, Requester, Right};
use crate::Refusal;

/// Decides who may ask for what.
pub trait Guard: Send + Sync {
    /// Refuses a request unless its sender may have what it needs.
    fn admit(&self, peer: Peer, needs: &Needs<'_>) -> Result<(), Refusal>;
}

/// Who sent a request: among the extensions of each that came by a [`super::Door`].
#[derive(Clone)]
pub struct Caller {
    peer: Peer,
    guard: Arc<dyn Guard>,
    refusals: Arc<RefusalLog>,
}

impl Caller {
    pub(super) fn new(peer: Peer, guard: Arc<dyn Guard>, refusals: Arc<RefusalLog>) -> Self {
        Self { peer, guard, refusals }
    }

    /// Who it is.
    #[must_use]
    pub fn peer(&self) -> Peer {
        self.peer
    }

    /// Whether it has a right on a key.
    #[must_use]
    pub fn may(&self, right: Right, key: &str) -> bool {
        self.guard.admit(self.peer, &Needs::keys([(right, key)])).is_ok()
    }

    /// Writes a refusal of `call` to the audit trail.
    pub fn log_refusal(&self, by: &Requester, call: &str, why: &str) {
        self.refusals.request_refused(by, call, why);
    }

    /// Asks the guard whether `message` may be sent, and logs a refusal for credentials or rights. Redirects, outdated
    /// segment tokens and a connection probe without the right to list are routine, and are not logged.
    pub(crate) fn admit<T>(&self, request: &Request<T>, call: &str, message: &impl Guarded) -> Result<(), Refusal> {
        self.guard.admit(self.peer, &message.needs()).inspect_err(|refusal| match refusal {
            Refusal::AccessDenied { .. } if message.is_connection_probe() => {}
            Refusal::AccessDenied { why } | Refusal::NotAuthenticated { why } => {
                self.log_refusal(&Requester::of(request), call, why);
            }
            _ => {}
        })
    }
}

impl fmt::Debug for Caller {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_tuple("Caller").field(&self.peer).finish()
    }
}
