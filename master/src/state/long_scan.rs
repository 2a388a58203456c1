//! Runs a scan that may outlast the request that started it.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::state::State;
use crate::state::failure::{Failure, StateError};
use crate::state::ledger::stopping;
use crate::store::{ReadError, Versioned, View};

/// A scan of one view on the blocking thread pool. Dropping it makes the scan's next read fail.
pub(crate) struct LongScan<T> {
    outcome: watch::Receiver<Option<Outcome<T>>>,
    _cancel: DropGuard,
}

type Outcome<T> = (Result<T, StateError>, ScanEnd);

/// The time at which a scan ended, and the number of records that it read.
#[derive(Clone, Copy)]
pub(crate) struct ScanEnd {
    pub at: Instant,
    pub records: u64,
}

impl<T: Clone + Send + Sync + 'static> LongScan<T> {
    pub(crate) fn start(
        view: Arc<dyn View>,
        scan: impl FnOnce(State<'_>) -> Result<T, StateError> + Send + 'static,
    ) -> Self {
        let (stop, (sender, outcome)) = (CancellationToken::new(), watch::channel(None));
        let view = MeteredView { view, records: AtomicU64::new(0), stop: stop.clone() };
        tokio::task::spawn_blocking(move || {
            let result = scan(State(&view));
            sender.send_replace(Some((result, ScanEnd { at: Instant::now(), records: view.records.into_inner() })));
        });
        Self { outcome, _cancel: stop.drop_guard() }
    }

    /// Returns the end of the scan, or `None` if it is running or has panicked.
    pub(crate) fn end(&self) -> Option<ScanEnd> {
        self.outcome.borrow().as_ref().map(|(_, end)| *end)
    }

    /// Waits for the result. Returns `None` if the scan is still running at `deadline`.
    pub(crate) async fn wait(&self, deadline: Instant) -> Option<Result<T, Failure>> {
        let mut outcome = self.outcome.clone();
        let ended = timeout_at(deadline, outcome.wait_for(Option::is_some)).await.ok()?;
        Some(match ended.as_deref() {
            Ok(Some((result, _))) => result.clone().map_err(Failure::from),
            _ => Err(stopping().into()),
        })
    }
}

/// Counts the records that are read, and ends a scan that is no longer wanted.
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
