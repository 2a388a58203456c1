use std::sync::Arc;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::thread::JoinHandle;
use std::time::Duration;

use crate::fatal::FatalSignal;
use crate::store::database::Database;
use crate::store::database::ingestion::MAX_PENDING_CHUNKS;
use crate::store::error::StoreError;

/// Number of seals that start an ingestion. They share three of its four syncs. The remaining pending chunks are for
/// the seals that arrive meanwhile.
const BATCH_SEALS: usize = MAX_PENDING_CHUNKS / 4;
/// Time without a seal after which fewer seals start an ingestion. No disk falls asleep that soon.
const PAUSE: Duration = Duration::from_millis(500);

/// The thread that ingests the pending tables of sealed chunks, in batches. Dropping it ingests all that are left, so
/// that the next start has none to recover.
pub(crate) struct Ingester {
    queue: Option<SyncSender<()>>,
    thread: Option<JoinHandle<()>>,
}

impl Ingester {
    pub(crate) fn start(database: Arc<Database>, fatal: FatalSignal) -> Result<Self, StoreError> {
        let (queue, sealed) = sync_channel(BATCH_SEALS);
        let thread = std::thread::Builder::new()
            .name("store-ingester".to_owned())
            .spawn(move || ingest_sealed(&database, &sealed, &fatal))
            .map_err(|error| StoreError::WriteFailed { why: format!("cannot start the ingestion thread: {error}") })?;
        Ok(Self { queue: Some(queue), thread: Some(thread) })
    }

    /// Counts a seal that has left pending tables. Does not block.
    pub(crate) fn sealed(&self) {
        if let Some(queue) = &self.queue {
            // If the queue is full, another batch is due anyway, and includes these tables.
            let _ = queue.try_send(());
        }
    }
}

impl Drop for Ingester {
    fn drop(&mut self) {
        self.queue = None;
        if let Some(thread) = self.thread.take()
            && thread.join().is_err()
        {
            tracing::error!("the store's ingestion thread panicked");
        }
    }
}

fn ingest_sealed(database: &Database, sealed: &Receiver<()>, fatal: &FatalSignal) {
    let ingest = || {
        // The syncs of a failed store prove nothing, so its tables wait for the next start.
        if fatal.cause().is_none()
            && let Err(error) = database.ingest_pending(&database.pending_segments())
        {
            tracing::warn!(%error, "cannot ingest the tables of sealed chunks; keeping them for a retry");
        }
    };
    while await_batch(sealed, PAUSE) {
        ingest();
    }
    ingest();
}

/// Waits for a seal, and then until the batch is full or no seal arrives for `pause`. Returns false if the store has
/// closed before the first seal.
fn await_batch(sealed: &Receiver<()>, pause: Duration) -> bool {
    if sealed.recv().is_err() {
        return false;
    }
    for _ in 1..BATCH_SEALS {
        if sealed.recv_timeout(pause).is_err() {
            break;
        }
    }
    true
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::channel;
    use std::time::Duration;

    use super::{BATCH_SEALS, await_batch};

    #[test]
    fn batch_ends_when_it_is_full_or_the_seals_pause() {
        let (queue, sealed) = channel();
        for (seals, pause, left) in [(BATCH_SEALS + 2, Duration::from_hours(1), 2), (2, Duration::ZERO, 0)] {
            for _ in 0..seals {
                queue.send(()).unwrap();
            }
            assert!(await_batch(&sealed, pause));
            assert_eq!(sealed.try_iter().count(), left);
        }
        drop(queue);
        assert!(!await_batch(&sealed, Duration::from_hours(1)));
    }
}
