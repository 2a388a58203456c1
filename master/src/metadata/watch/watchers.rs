use std::sync::Arc;

use cairn_proto::Refusal;
use tokio::sync::Semaphore;

use super::{WatchRequest, Watcher};
use crate::clock::Clock;
use crate::state::ledger::Ledger;

/// Maximum number of concurrent watchers.
const WATCHERS_LIMIT: usize = 1024;

/// Creates watchers, up to a limit.
pub(crate) struct Watchers {
    ledger: Ledger,
    clock: Arc<dyn Clock>,
    permits: Arc<Semaphore>,
}

impl Watchers {
    /// Creates the watcher manager for one election.
    pub(crate) fn new(ledger: Ledger, clock: Arc<dyn Clock>) -> Self {
        Self { ledger, clock, permits: Arc::new(Semaphore::new(WATCHERS_LIMIT)) }
    }

    /// Creates a watcher, or fails with `TooManyWatchers`. The watcher counts against the limit until it is dropped.
    pub(crate) fn admit(&self, request: WatchRequest) -> Result<Watcher, Refusal> {
        let permit = Arc::clone(&self.permits).try_acquire_owned();
        let permit = permit.map_err(|_| Refusal::TooManyWatchers { limit: WATCHERS_LIMIT.to_string() })?;
        Ok(Watcher::new(self.ledger.clone(), Arc::clone(&self.clock), request, permit))
    }
}
