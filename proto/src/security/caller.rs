use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;

use http::header::USER_AGENT;
use http::{Extensions, HeaderMap};
use tonic::Request;
use tonic::metadata::MetadataMap;

use super::requester::{CALLER_HEADER, parse_caller};
use super::{AuthorizedRequest, Needs, Peer, RefusalLog, RemoteAddress, Requester, Right, Role};
use crate::Refusal;
use crate::ids::AccessKeyId;
use crate::origin::Origin;

/// An authorization policy for incoming requests.
pub trait Guard: Send + Sync {
    /// Fails unless `peer` meets the requirements in `needs`.
    fn admit(&self, peer: Peer, needs: &Needs<'_>) -> Result<(), Refusal>;

    /// Like [`Self::admit`], for a request that an administrator's process sends for `peer`.
    #[doc(hidden)]
    fn admit_delegated(&self, peer: Peer, needs: &Needs<'_>) -> Result<(), Refusal> {
        self.admit(peer, needs)
    }
}

/// The authenticated sender of a request. Attached as an extension to each request that passed an [`super::Acceptor`].
#[derive(Clone)]
pub struct Caller {
    peer: Peer,
    is_delegated: bool,
    guard: Arc<dyn Guard>,
    refusals: Arc<RefusalLog>,
}

impl Caller {
    pub(crate) fn new(peer: Peer, guard: Arc<dyn Guard>, refusals: Arc<RefusalLog>) -> Self {
        Self { peer, is_delegated: false, guard, refusals }
    }

    /// Returns the caller of a request that this sender at `address` delegates to `key`. Fails unless the sender is an
    /// administrator.
    pub(crate) fn delegate(&self, key: AccessKeyId, address: Option<SocketAddr>) -> Result<Self, Refusal> {
        self.check(&Needs::of(Role::Administrator)).inspect_err(|refusal| {
            if let Refusal::AccessDenied { why } | Refusal::NotAuthenticated { why } = refusal {
                self.log_refusal(&Requester::at(self.peer, address), "Delegate", why);
            }
        })?;
        Ok(Self { peer: Peer::Key(key), is_delegated: true, ..self.clone() })
    }

    fn check(&self, needs: &Needs<'_>) -> Result<(), Refusal> {
        if self.is_delegated {
            self.guard.admit_delegated(self.peer, needs)
        } else {
            self.guard.admit(self.peer, needs)
        }
    }

    /// Returns the sender's identity.
    #[must_use]
    pub fn peer(&self) -> Peer {
        self.peer
    }

    /// Returns whether the sender has `right` on `key`.
    #[must_use]
    pub fn may(&self, right: Right, key: &str) -> bool {
        self.check(&Needs::keys([(right, key)])).is_ok()
    }

    /// Returns whether the sender may read the sealed chunks of `segment` with `token`.
    #[must_use]
    pub fn may_read_segment(&self, segment: &[u8], token: &[u8]) -> bool {
        self.check(&Needs { segment: Some((segment, token)), ..Needs::of(Role::Member) }).is_ok()
    }

    /// Returns true if the sender has no credentials, and the server requires them.
    pub(crate) fn lacks_credentials(&self) -> bool {
        self.peer == Peer::Stranger && self.guard.admit(self.peer, &Needs::of(Role::Client)).is_err()
    }

    /// Writes a refusal of `call` to the audit trail.
    pub fn log_refusal(&self, by: &Requester, call: &str, why: &str) {
        self.refusals.request_refused(by, call, why);
    }

    /// Authorizes `message`, and logs refusals for missing credentials or rights. Redirects, expired segment tokens and
    /// connection probes without the list right are routine and are not logged.
    pub(crate) fn admit(
        &self,
        request: &Request<()>,
        call: &str,
        message: &dyn AuthorizedRequest,
    ) -> Result<(), Refusal> {
        if message.is_open_to_guests() {
            return Ok(());
        }
        self.check(&message.needs()).inspect_err(|refusal| match refusal {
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

// This constructor needs `Caller`, which in turn logs refusals by `Requester`. It lives here to avoid an import cycle.
impl Requester {
    /// Returns the sender of `request`.
    #[must_use]
    pub fn of<T>(request: &Request<T>) -> Self {
        Self::from_head(request.metadata(), request.extensions())
    }

    fn from_head(metadata: &MetadataMap, extensions: &Extensions) -> Self {
        let headers: &HeaderMap = metadata.as_ref();
        let is_administrator = |sender: &Caller| sender.check(&Needs::of(Role::Administrator)).is_ok();
        let caller = headers.get(CALLER_HEADER).and_then(parse_caller);
        Self {
            peer: extensions.get::<Caller>().map_or(Peer::Stranger, Caller::peer),
            address: extensions.get::<RemoteAddress>().map(|address| address.0),
            agent: headers.get(USER_AGENT).cloned(),
            caller: caller.filter(|_| extensions.get::<Caller>().is_none_or(is_administrator)),
            origin: Origin::of_request(metadata),
        }
    }
}
