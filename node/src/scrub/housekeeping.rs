//! What is to be done beside the passes, each of which may last for weeks.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::Scrub;
use super::pass::{Interrupted, move_logged, on_thread};
use crate::store::StoreError;

/// Interval between housekeeping runs.
const TICK: Duration = Duration::from_secs(1);
/// Interval between attempts to empty retired generations. Each attempt reads every chunk record.
const LEAVE_AGAIN_AFTER: Duration = Duration::from_secs(5);

impl Scrub {
    /// Periodically removes deleted chunks from the findings and empties retired generations, until the node stops.
    /// This runs independently of scrub passes, which can take weeks.
    pub(super) async fn keep_house(&self) {
        let mut next_leaving = Instant::now();
        while self.stop.run_until_cancelled(sleep(TICK)).await.is_some() {
            self.forget_deleted();
            if Instant::now() < next_leaving {
                continue;
            }
            if let Err(Interrupted::Failed(error)) = self.leave_damaged_generations().await {
                tracing::warn!(%error, "cannot move cells out of a generation with a damaged table; retrying later");
            }
            next_leaving = Instant::now() + LEAVE_AGAIN_AFTER;
        }
    }

    fn forget_deleted(&self) {
        let again = {
            let mut state = self.state.lock();
            state.findings.retain(|segment| self.keeps(segment));
            state.findings.wants_another_pass()
        };
        if again {
            self.order(0);
        }
    }

    /// Moves readable cells out of retired generations, then drops the generations that are no longer used.
    async fn leave_damaged_generations(&self) -> Result<(), Interrupted> {
        if self.store.generations().len() < 2 {
            return Ok(());
        }
        let mut cursor = None;
        loop {
            let page = on_thread(&self.store, move |store| store.list(None, cursor, 1024)).await??;
            for chunk in &page.chunks {
                if self.stop.is_cancelled() {
                    return Err(Interrupted::Stopped);
                }
                match move_logged(&self.store, chunk.segment).await {
                    Ok(_) => {}
                    Err(error @ (StoreError::WriteFailed { .. } | StoreError::NoRoom { .. })) => {
                        return Err(error.into());
                    }
                    Err(error) => self.note(chunk.segment, chunk.chunk_index, &error.to_string()),
                }
            }
            cursor = page.chunks.last().map(|chunk| chunk.segment);
            if !page.more {
                break;
            }
        }
        self.store.drop_left_generations().await?;
        Ok(())
    }
}
