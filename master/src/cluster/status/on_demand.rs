//! Runs a count for the status: within the request if it is short, and otherwise in the background.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use tokio::task::{JoinHandle, spawn_blocking};
use tokio::time::{Instant, timeout_at};
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::state::State;
use crate::state::failure::{Failure, StateError};
use crate::state::ledger::stopping;
use crate::store::{ReadError, Versioned, View};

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
    task: JoinHandle<Result<Finished<B, T>, StateError>>,
    awaited_until: Instant,
    _cancel: DropGuard,
}

impl<P, B, T> Default for OnDemand<P, B, T> {
    fn default() -> Self {
        Self { premise: None, last: None, running: None }
    }
}

impl<P: PartialEq, B: PartialEq + Send + Sync + 'static, T: Clone + Send + 'static> OnDemand<P, B, T> {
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
        let (started, stop, basis) = (Instant::now(), CancellationToken::new(), Arc::clone(&request.basis));
        let view = MeteredView { view: Arc::clone(&request.view), records: AtomicU64::new(0), stop: stop.clone() };
        let task = spawn_blocking(move || {
            let result = count(State(&view), &basis)?;
            let cost = if view.records.into_inner() > SHORT_COUNT_RECORDS { started.elapsed() } else { Duration::ZERO };
            Ok(Finished { basis, result, started, cost })
        });
        let may_finish = self.last.as_ref().is_none_or(|last| last.cost < WAIT_TIMEOUT);
        let awaited_until = if may_finish { started + WAIT_TIMEOUT } else { started };
        self.running = Some(Running { task, awaited_until, _cancel: stop.drop_guard() });
    }

    async fn await_running(&mut self, deadline: Instant) -> Result<(), Failure> {
        if let Some(running) = &mut self.running
            && let Ok(finished) = timeout_at(deadline.min(running.awaited_until), &mut running.task).await
        {
            self.running = None;
            self.last = Some(finished.map_err(|_| stopping())??);
        }
        Ok(())
    }
}

/// Counts the records that are read, and ends a count that is no longer wanted.
struct MeteredView {
    view: Arc<dyn View>,
    records: AtomicU64,
    stop: CancellationToken,
}

impl MeteredView {
    fn add(&self, records: usize) -> Result<(), ReadError> {
        self.records.fetch_add(records as u64, Ordering::Relaxed);
        if self.stop.is_cancelled() { Err(ReadError::Stopping) } else { Ok(()) }
    }
}

impl View for MeteredView {
    fn applied_index(&self) -> u64 {
        self.view.applied_index()
    }

    fn get(&self, key: &[u8]) -> Result<Option<Versioned>, ReadError> {
        self.add(1)?;
        self.view.get(key)
    }

    fn scan(&self, start: &[u8], end: &[u8], limit: usize) -> Result<Vec<(Bytes, Versioned)>, ReadError> {
        let found = self.view.scan(start, end, limit)?;
        self.add(found.len().max(1)).map(|()| found)
    }
}
