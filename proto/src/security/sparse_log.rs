use std::mem::take;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// Between two entries: whoever is refused may ask again at once, and for ever.
const INTERVAL: Duration = Duration::from_secs(1);

/// Decides what of many alike events is worth a line in the log.
#[derive(Debug, Default)]
pub(super) struct SparseLog(Mutex<Throttle>);

#[derive(Debug, Default)]
struct Throttle {
    written_at: Option<Instant>,
    left_out: u64,
}

impl SparseLog {
    /// Whether the event of this moment is to be written, and how many were not since the last one that was.
    pub(super) fn turn(&self) -> Option<u64> {
        let mut state = self.0.lock();
        if state.written_at.is_some_and(|written_at| written_at.elapsed() < INTERVAL) {
            state.left_out += 1;
            return None;
        }
        state.written_at = Some(Instant::now());
        Some(take(&mut state.left_out))
    }
}

#[cfg(test)]
mod tests {
    use super::{INTERVAL, SparseLog};

    #[tokio::test(start_paused = true)]
    async fn one_event_in_an_interval_is_written_and_the_others_are_counted() {
        let log = SparseLog::default();
        assert_eq!([log.turn(), log.turn(), log.turn()], [Some(0), None, None]);
        tokio::time::advance(INTERVAL).await;
        assert_eq!([log.turn(), log.turn()], [Some(2), None]);
    }
}
