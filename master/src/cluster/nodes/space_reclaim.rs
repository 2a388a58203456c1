use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use super::space_forecast::will_free_space;
use crate::state::ledger::Ledger;

/// Time for which writers wait after a prediction of free space. It covers the deletion of the chunks.
const FORECAST_LIFETIME: Duration = Duration::from_secs(20);
/// Time for which such a prediction is not repeated.
const FORECAST_INTERVAL: Duration = Duration::from_secs(5);
/// Time after its request for which a writer counts as waiting.
const REQUEST_LIFETIME: Duration = Duration::from_secs(10);

/// The link between writers that find the nodes full and the jobs that free deleted data and history.
pub(crate) struct SpaceReclaim {
    ledger: Ledger,
    state: Mutex<ReclaimState>,
    /// The log index of the latest negative prediction. Locked during a prediction.
    examined: tokio::sync::Mutex<Option<u64>>,
}

#[derive(Default)]
struct ReclaimState {
    can_drop_history: bool,
    is_short: bool,
    is_requested: bool,
    requested_at: Option<Instant>,
    predicted_at: Option<Instant>,
    collected_index: u64,
    kept_index: u64,
}

fn is_within(time: Option<Instant>, period: Duration) -> bool {
    time.is_some_and(|time| time.elapsed() < period)
}

impl SpaceReclaim {
    /// Creates the state for one election.
    pub(crate) fn new(ledger: Ledger) -> Self {
        Self { ledger, state: Mutex::default(), examined: tokio::sync::Mutex::default() }
    }

    /// Returns whether space can be freed or is being freed, so that a writer should wait instead of failing.
    pub(crate) fn is_possible(&self) -> bool {
        let state = self.state.lock();
        state.can_drop_history || is_within(state.predicted_at, FORECAST_LIFETIME)
    }

    /// Returns whether writers are waiting for space, and could not continue on other nodes instead.
    pub(crate) fn delays_writes(&self) -> bool {
        let is_possible = self.is_possible();
        let state = self.state.lock();
        is_possible && state.is_short && is_within(state.requested_at, REQUEST_LIFETIME)
    }

    /// Records whether the history can yield space now.
    pub(crate) fn set_possible(&self, can_drop_history: bool) {
        self.state.lock().can_drop_history = can_drop_history;
    }

    /// Records that the history up to log `index` cannot end the shortage, so that no writer waits for it.
    pub(crate) fn set_kept_index(&self, index: u64) {
        self.state.lock().kept_index = index;
    }

    /// Records whether the cluster as a whole is nearly full.
    pub(crate) fn set_short(&self, is_short: bool) {
        self.state.lock().is_short = is_short;
    }

    /// Records that garbage collection now drops the deletions up to log `index`. No writer waits for those that
    /// remain afterwards, because a reader may keep them indefinitely.
    pub(crate) async fn begin_collection(&self, index: u64) {
        let is_awaited = {
            let state = self.state.lock();
            state.is_short && index > state.collected_index
        };
        if is_awaited {
            // A writer that arrives before the nodes report the space would find no deletion.
            self.predict().await;
        }
        let mut state = self.state.lock();
        state.collected_index = state.collected_index.max(index);
    }

    /// Records that a writer needs space. Returns whether the writer should wait for it.
    pub(crate) async fn request_space(&self) -> bool {
        let can_drop_history = {
            let mut state = self.state.lock();
            (state.is_requested, state.requested_at) = (true, Some(Instant::now()));
            state.can_drop_history
        };
        if !can_drop_history {
            self.predict().await;
        }
        can_drop_history || self.is_possible()
    }

    /// Returns whether a writer has needed space since the last call.
    pub(crate) fn take_request(&self) -> bool {
        std::mem::take(&mut self.state.lock().is_requested)
    }

    /// Updates the prediction, so that it includes all deletions that were committed before the call.
    async fn predict(&self) {
        let committed = self.ledger.latest_index();
        let mut examined = self.examined.lock().await;
        let collected = self.state.lock().collected_index;
        let kept = self.state.lock().kept_index;
        if is_within(self.state.lock().predicted_at, FORECAST_INTERVAL) || *examined >= Some(committed) {
            return;
        }
        let scan =
            self.ledger.scan(0, move |state| Ok((will_free_space(state, collected, kept)?, state.0.applied_index())));
        match scan.await {
            Ok((true, _)) => self.state.lock().predicted_at = Some(Instant::now()),
            Ok((false, index)) => *examined = Some(index),
            Err(error) => tracing::warn!(%error, "cannot predict whether space will be freed; writers do not wait"),
        }
    }
}
