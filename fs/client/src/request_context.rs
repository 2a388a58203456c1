//! The context of a request to a mount or a gateway: its caller, its outage policy and the state of its deadline.
//!
//! The released signatures of the file system, its store and the client have no parameter for it, so one task-local
//! value carries it through them. A spawned task does not inherit it.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use cairn_proto::Origin;
use cairn_proto::security::Requester;
use futures_util::FutureExt;
use futures_util::future::lazy;
use tokio_util::sync::CancellationToken;

use crate::session_fence::SessionFence;

tokio::task_local! {
    static CONTEXT: RequestContext;
}

/// The response of an operation's requests to missing masters or nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[non_exhaustive]
pub enum OnOutage {
    /// They fail at the client's deadline.
    #[default]
    Fail,
    /// They are repeated until the client's write timeout, if it has one. A mutation keeps its request id.
    Wait,
}

/// The state that all steps of one request share. The default applies to an operation without a caller.
#[derive(Debug, Clone, Default)]
pub struct RequestContext {
    /// The calling thread, or 0 if it is unknown.
    pub thread: u32,
    /// The origin that the changes claim.
    pub origin: Option<Origin>,
    /// The outage policy.
    pub on_outage: OnOutage,
    /// Cancelled when the caller has been sent an error and no longer waits.
    pub timed_out: CancellationToken,
    /// For a batch of deferred changes: the origins that differ from that of the request, by file number.
    pub other_origins: Option<Arc<HashMap<u64, Origin>>>,
    /// The number of live [`Transfer`] guards.
    transfers: Arc<AtomicUsize>,
    /// The session in which the operation's changes must apply.
    pub(crate) fence: SessionFence,
    /// Whether the operation changes no key, so that lost locks need not stop it.
    pub(crate) only_saves: bool,
}

impl RequestContext {
    /// Creates the context of a new request.
    pub fn new(thread: u32, on_outage: OnOutage) -> Self {
        Self { thread, on_outage, ..Self::default() }
    }

    /// Runs `operation` in this context.
    pub fn run<F: Future>(self, operation: F) -> impl Future<Output = F::Output> {
        CONTEXT.scope(self, operation)
    }

    /// Runs `step` in a changed copy of the current context. The copy is made at the first poll, so a step
    /// inherits from the steps that are wrapped around it after its creation.
    pub fn run_changed<F: Future>(change: impl FnOnce(&mut Self), step: F) -> impl Future<Output = F::Output> {
        let start = lazy(move |_| {
            let mut context = Self::read(Self::clone).unwrap_or_default();
            change(&mut context);
            context.run(step)
        });
        start.flatten()
    }

    /// Applies `read` to the context of the current operation. Returns `None` if that has none.
    pub fn read<T>(read: impl FnOnce(&Self) -> T) -> Option<T> {
        CONTEXT.try_with(read).ok()
    }

    /// Returns the origin of the current operation.
    pub fn origin() -> Option<Origin> {
        Self::read(|context| context.origin.clone()).flatten()
    }

    /// Runs `step`, whose changes claim `origin`.
    pub fn with_origin<F: Future>(origin: Option<Origin>, step: F) -> impl Future<Output = F::Output> {
        Self::run_changed(|context| context.origin = origin, step)
    }

    /// Runs `save`, which stores data beside its file, even if the client has lost locks.
    #[doc(hidden)]
    pub fn despite_lost_locks<F: Future>(save: F) -> impl Future<Output = F::Output> {
        Self::run_changed(|context| context.only_saves = true, save)
    }

    /// Runs `work` for the caller of a gateway. Its requests name `requester`, and its changes claim that one's origin.
    pub fn on_behalf_of<F: Future>(requester: &Requester, work: F) -> impl Future<Output = F::Output> + use<F> {
        requester.attribute(Self::with_origin(requester.origin().cloned(), work))
    }

    /// Returns true while the request waits for a [`Transfer`].
    pub fn is_transferring(&self) -> bool {
        self.transfers.load(Ordering::Relaxed) > 0
    }
}

impl OnOutage {
    /// Applies this policy to the requests of `operation`.
    pub fn apply_to<F: Future>(self, operation: F) -> impl Future<Output = F::Output> {
        RequestContext::run_changed(move |context| context.on_outage = self, operation)
    }
}

impl SessionFence {
    /// Runs `work`, whose changes fail instead of continuing in a later session.
    pub fn enclose<F: Future>(self, work: F) -> impl Future<Output = F::Output> {
        RequestContext::run_changed(|context| context.fence = self, work)
    }
}

/// Returns true if the current operation has the policy [`OnOutage::Wait`].
pub(crate) fn waits_for_outages() -> bool {
    RequestContext::read(|context| context.on_outage) == Some(OnOutage::Wait)
}

/// A guard that marks the current request as transferring data to or from the nodes. Such a transfer must time out by
/// itself if it needs a master and none is reachable.
#[derive(Debug)]
#[must_use]
pub struct Transfer(Option<Arc<AtomicUsize>>);

impl Transfer {
    /// Counts a transfer until the result is dropped.
    pub fn begin() -> Self {
        Self(RequestContext::read(|context| {
            context.transfers.fetch_add(1, Ordering::Relaxed);
            Arc::clone(&context.transfers)
        }))
    }
}

impl Drop for Transfer {
    fn drop(&mut self) {
        if let Some(transfers) = &self.0 {
            transfers.fetch_sub(1, Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::{OnOutage, RequestContext, SessionFence, Transfer, waits_for_outages};

    #[tokio::test]
    async fn step_changes_one_value_and_shares_the_others_with_its_request() {
        let (request, fence) = (RequestContext::new(7, OnOutage::Fail), SessionFence::new(Arc::default(), 0));
        // Both wrappers are created before the context that they must inherit.
        let step = fence.clone().enclose(OnOutage::Wait.apply_to(async {
            let spawned = tokio::spawn(async { waits_for_outages() }).await.unwrap();
            (RequestContext::read(Clone::clone).unwrap(), Transfer::begin(), spawned)
        }));
        let ((seen, transfer, spawned_waits), waits_afterwards) =
            request.clone().run(async { (step.await, waits_for_outages()) }).await;
        assert_eq!((seen.thread, seen.on_outage, seen.fence), (7, OnOutage::Wait, fence));
        assert!(!spawned_waits && !waits_afterwards);
        request.timed_out.cancel();
        assert!(seen.timed_out.is_cancelled() && request.is_transferring());
        drop(transfer);
        assert!(!request.is_transferring());
    }
}
