use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use cairn_proto::{Erased, Refusal};
use futures_util::future::BoxFuture;
use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, timeout};
use tonic::{Response, Status};

use crate::server::leader_state::LeaderState;
use crate::server::leadership::Leadership;
use crate::state::failure::Failure;

/// Timeout for any request. A mutation that times out continues in the background.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);

/// Interval at which a slow request checks that this master is still elected.
const LEASE_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Largest budget for one service's in-flight mutations; further mutations are refused. Roughly what a disk writes
/// in a few seconds, after which a client resends the request anyway.
const CHANGES_LIMIT_BYTES: usize = 128 << 20;
/// Estimated memory of one mutation, excluding its value: message, plan, command and task. Covers a commit with 4 KiB
/// of inline data.
const CHANGE_BYTES: usize = 16 << 10;

/// The work of one request. Its types are erased, so that the gate is compiled once for all methods.
type Work<'a> = BoxFuture<'a, Result<Erased, Failure>>;

/// Admission control for requests. Enforces the lease, the request timeout and the memory budget for mutations.
#[derive(Clone)]
pub(super) struct RequestGate {
    leadership: Arc<Leadership>,
    /// The unused part of this service's memory budget, in bytes.
    budget: Arc<Semaphore>,
    service_bytes: usize,
    /// The unused part of the budget of all services, in bytes.
    shared_budget: Arc<Semaphore>,
}

impl RequestGate {
    /// Creates a gate that may use half of `shared_bytes`, so that one overloaded service does not block the others.
    pub(super) fn new(leadership: Arc<Leadership>, shared_bytes: usize) -> Self {
        let service_bytes = CHANGES_LIMIT_BYTES.min(shared_bytes / 2);
        let shared_budget = Arc::new(Semaphore::new(shared_bytes.min(Semaphore::MAX_PERMITS)));
        Self { leadership, budget: Arc::new(Semaphore::new(service_bytes)), service_bytes, shared_budget }
    }

    /// Returns a gate with its own part of the same shared budget.
    pub(super) fn for_another_service(&self) -> Self {
        Self { budget: Arc::new(Semaphore::new(self.service_bytes)), ..self.clone() }
    }

    pub(super) fn leadership(&self) -> &Leadership {
        &self.leadership
    }

    /// Runs a read. Checks the lease again afterwards, because otherwise the result could miss the next elected
    /// master's writes.
    pub(super) async fn read<T, W>(
        &self,
        work: impl FnOnce(Arc<LeaderState>) -> W + Send,
    ) -> Result<Response<T>, Status>
    where
        T: Send + 'static,
        W: Future<Output = Result<T, Failure>> + Send,
    {
        let leader = self.leadership.leader()?;
        let response = self.respond(&leader, erase(Arc::clone(&leader), work)).await?;
        leader.require_leader()?;
        Ok(Response::new(response.restore()))
    }

    /// Runs a mutation. It completes even if the client disconnects, so that in-memory state and records stay
    /// consistent.
    pub(super) fn change<T, W>(
        &self,
        work: impl FnOnce(Arc<LeaderState>) -> W + Send + 'static,
    ) -> impl Future<Output = Result<Response<T>, Status>>
    where
        T: Send + 'static,
        W: Future<Output = Result<T, Failure>> + Send + 'static,
    {
        self.change_with(0, work)
    }

    /// Runs a mutation like [`Self::change`], and charges an extra `value_bytes` to the memory budget.
    pub(super) async fn change_with<T, W>(
        &self,
        value_bytes: usize,
        work: impl FnOnce(Arc<LeaderState>) -> W + Send + 'static,
    ) -> Result<Response<T>, Status>
    where
        T: Send + 'static,
        W: Future<Output = Result<T, Failure>> + Send + 'static,
    {
        let leader = self.leadership.leader()?;
        let work = erase(Arc::clone(&leader), work);
        let running = Mutation(Some((work, self.reserve_memory(value_bytes)?)));
        Ok(Response::new(self.respond(&leader, running).await?.restore()))
    }

    /// Awaits `work` under the request timeout, and converts its failure into a gRPC status. A client waits as long as
    /// this master responds to pings, so a slow request also ends with the lease.
    async fn respond(
        &self,
        leader: &LeaderState,
        work: impl Future<Output = Result<Erased, Failure>>,
    ) -> Result<Erased, Status> {
        let (mut work, deadline) = (std::pin::pin!(work), Instant::now() + REQUEST_TIMEOUT);
        loop {
            match timeout(LEASE_CHECK_INTERVAL, work.as_mut()).await {
                Ok(response) => return response.map_err(|failure| self.status(failure)),
                Err(_) if Instant::now() >= deadline => return Err(request_timed_out().into()),
                Err(_) if leader.require_leader().is_ok() => {}
                Err(_) => {
                    let why = "the master lost its lease during the request; try again".to_owned();
                    return Err(Refusal::NotReady { why }.into());
                }
            }
        }
    }

    /// Reserves memory for a mutation. Fails instead of waiting, because a waiting request would already use the
    /// memory.
    fn reserve_memory(&self, value_bytes: usize) -> Result<[OwnedSemaphorePermit; 2], Refusal> {
        let bytes = u32::try_from(CHANGE_BYTES + value_bytes).unwrap_or(u32::MAX);
        let reserve = |budget: &Arc<Semaphore>| {
            Arc::clone(budget).try_acquire_many_owned(bytes).map_err(|_| Refusal::NotReady {
                why: "the master is overloaded: in-flight changes have reached their memory limit".to_owned(),
            })
        };
        Ok([reserve(&self.budget)?, reserve(&self.shared_budget)?])
    }

    /// Converts a failure into the gRPC status for the client.
    pub(super) fn status(&self, failure: Failure) -> Status {
        failure.into_status(self.leadership.other_elected_master())
    }
}

fn request_timed_out() -> Refusal {
    Refusal::NotReady { why: format!("the request timed out after {REQUEST_TIMEOUT:?}; try again") }
}

fn erase<'a, T, W>(leader: Arc<LeaderState>, work: impl FnOnce(Arc<LeaderState>) -> W + Send + 'a) -> Work<'a>
where
    T: Send + 'static,
    W: Future<Output = Result<T, Failure>> + Send + 'a,
{
    Box::pin(async move { work(leader).await.map(Erased::new) })
}

/// Work that is polled in place, but continues as a task if it is dropped before completion. It holds its memory
/// permits until then: after a disconnect and a retry, both attempts use memory.
///
/// The field is `None` after completion, and during a poll, so that work that panicked is not spawned.
struct Mutation(Option<(Work<'static>, [OwnedSemaphorePermit; 2])>);

impl Future for Mutation {
    type Output = Result<Erased, Failure>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let (mut work, permits) = self.0.take().expect("future polled after completion");
        let polled = work.as_mut().poll(context);
        if polled.is_pending() {
            self.0 = Some((work, permits));
        }
        polled
    }
}

impl Drop for Mutation {
    fn drop(&mut self) {
        let Some((work, permits)) = self.0.take() else { return };
        // The runtime is absent only during process shutdown.
        if let Ok(runtime) = Handle::try_current() {
            runtime.spawn(async move { drop((work.await, permits)) });
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use cairn_proto::Refusal;
    use futures_util::FutureExt;
    use tokio::sync::oneshot;
    use tokio_util::sync::CancellationToken;

    use super::{CHANGE_BYTES, CHANGES_LIMIT_BYTES, RequestGate};
    use crate::clock::SystemClock;
    use crate::fakes::{FakeNodes, elected_store, settings};
    use crate::server::leader_state::Dependencies;
    use crate::server::leadership::Leadership;

    async fn gate() -> RequestGate {
        let (store, node_client) = (elected_store().await, Arc::new(FakeNodes::default()));
        let dependencies = Dependencies { store, clock: Arc::new(SystemClock), node_client };
        let leadership = Arc::new(Leadership::new(dependencies, settings()));
        let following = Arc::clone(&leadership);
        tokio::spawn(async move { following.follow(CancellationToken::new()).await });
        while leadership.leader().is_err() {
            tokio::task::yield_now().await;
        }
        RequestGate::new(leadership, 2 * CHANGES_LIMIT_BYTES)
    }

    #[tokio::test]
    async fn services_share_one_budget() {
        let gate = gate().await;
        let _held =
            [(); 2].map(|()| gate.for_another_service().reserve_memory(CHANGES_LIMIT_BYTES - CHANGE_BYTES).unwrap());
        gate.reserve_memory(0).unwrap_err();
    }

    #[tokio::test]
    async fn abandoned_mutation_holds_its_memory_until_done() {
        let gate = gate().await;
        let (finish, finished) = oneshot::channel();
        let work = |_| async {
            finished.await.unwrap();
            Ok(())
        };
        let mut large = Box::pin(gate.change_with(CHANGES_LIMIT_BYTES - 2 * CHANGE_BYTES, work));
        assert!(large.as_mut().now_or_never().is_none());
        drop(large);
        gate.change(|_| async { Ok(()) }).await.expect("a small mutation fits in the remaining budget");
        let refused = gate.change_with(1, |_| async { Ok(()) }).await.unwrap_err();
        assert!(matches!(Refusal::from_status(&refused), Some(Refusal::NotReady { .. })), "{refused}");
        finish.send(()).unwrap();
        drop(gate.budget.acquire_many(u32::try_from(CHANGES_LIMIT_BYTES).unwrap()).await.unwrap());
        gate.change_with(1, |_| async { Ok(()) }).await.expect("the whole budget is available again");
    }
}
