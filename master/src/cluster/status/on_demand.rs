//! Runs a count for the status: within the request if it is short, and otherwise in the background.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use crate::state::State;
use crate::state::failure::{Failure, StateError};
use crate::state::long_scan::LongScan;
use crate::store::View;

/// Maximum time that a request waits for counts. Clients time out after 2 s.
pub(super) const WAIT_TIMEOUT: Duration = Duration::from_secs(1);
/// Number of records up to which a count is short, and is repeated after every change.
pub(super) const SHORT_COUNT_RECORDS: u64 = 20_000;

/// The inputs of one request. Views with an equal `basis` give equal counts.
pub(super) struct Request<B> {
    pub view: Arc<dyn View>,
    pub basis: Arc<B>,
    pub deadline: Instant,
}

/// The latest count. One with another basis is reported with its age; one with another premise `P` is discarded.
pub(super) struct OnDemand<P, B, T> {
    premise: Option<P>,
    last: Option<Finished<B, T>>,
    running: Option<Running<B, T>>,
}

struct Finished<B, T> {
    basis: Arc<B>,
    result: T,
    started: Instant,
    /// Zero for a short count.
    cost: Duration,
}

struct Running<B, T> {
    scan: LongScan<T>,
    basis: Arc<B>,
    started: Instant,
    awaited_until: Instant,
}

impl<P, B, T> Default for OnDemand<P, B, T> {
    fn default() -> Self {
        Self { premise: None, last: None, running: None }
    }
}

impl<P: PartialEq, B: PartialEq + Send + Sync + 'static, T: Clone + Send + Sync + 'static> OnDemand<P, B, T> {
    /// Returns the result of `count`, with its age unless it is current. Returns `None` until there is one. A long
    /// count is repeated only after `period_factor` times its duration.
    pub(super) async fn get(
        &mut self,
        premise: P,
        request: &Request<B>,
        period_factor: u32,
        count: fn(State<'_>, &B) -> Result<T, StateError>,
    ) -> Result<Option<(T, Option<Duration>)>, Failure> {
        if self.premise.as_ref() != Some(&premise) {
            *self = Self { premise: Some(premise), ..Self::default() };
        }
        self.await_running(request.deadline).await?;
        let is_due =
            |last: &Finished<B, T>| last.basis != request.basis && last.started.elapsed() >= last.cost * period_factor;
        if self.running.is_none() && self.last.as_ref().is_none_or(is_due) {
            self.start(request, count);
            self.await_running(request.deadline).await?;
        }
        let age = |last: &Finished<B, T>| (last.basis != request.basis).then(|| last.started.elapsed());
        Ok(self.last.as_ref().map(|last| (last.result.clone(), age(last))))
    }

    fn start(&mut self, request: &Request<B>, count: fn(State<'_>, &B) -> Result<T, StateError>) {
        let (started, basis) = (Instant::now(), Arc::clone(&request.basis));
        let scan = LongScan::start(Arc::clone(&request.view), move |state| count(state, &basis));
        let may_finish = self.last.as_ref().is_none_or(|last| last.cost < WAIT_TIMEOUT);
        let awaited_until = if may_finish { started + WAIT_TIMEOUT } else { started };
        self.running = Some(Running { scan, basis: Arc::clone(&request.basis), started, awaited_until });
    }

    async fn await_running(&mut self, deadline: Instant) -> Result<(), Failure> {
        if let Some(running) = &self.running
            && let Some(result) = running.scan.wait(deadline.min(running.awaited_until)).await
            && let Some(Running { scan, basis, started, .. }) = self.running.take()
        {
            let long = scan.end().filter(|end| end.records > SHORT_COUNT_RECORDS);
            let cost = long.map_or(Duration::ZERO, |end| end.at - started);
            self.last = Some(Finished { basis, result: result?, started, cost });
        }
        Ok(())
    }
}
