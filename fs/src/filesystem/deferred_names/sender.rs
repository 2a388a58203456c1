use std::sync::Arc;
use std::time::Duration;

use cairn_proto::records::Key;
use tokio::time::{sleep, sleep_until};

use super::Pending;
use super::queue::Batch;
use crate::client::{ClientError, NameChange, NameChangeKind};
use crate::filesystem::blob_store::NameStore;

/// From an attempt that no master answered to the next.
const PAUSE: Duration = Duration::from_millis(200);

/// Changes that this task has to itself. Dropped before they are made, they are sent again.
pub(super) struct BatchInFlight<'a> {
    pending: &'a Pending,
    batch: Option<Batch>,
}

/// Has the store make what is queued, one batch after the other, for ever.
pub(super) async fn send<S: NameStore>(store: Arc<S>, pending: Arc<Pending>) {
    loop {
        let due = pending.queue.lock().due();
        let Some(due) = due else {
            pending.queued.notified().await;
            continue;
        };
        tokio::select! {
            () = pending.wanted.notified() => {}
            () = sleep_until(due) => {}
        }
        // A commit may have taken them along.
        if let Some(taken) = BatchInFlight::next(&pending) {
            let answers = store.change_names(taken.changes()).await;
            taken.finish(store.as_ref(), answers).await;
        }
    }
}

impl<'a> BatchInFlight<'a> {
    /// What goes next, if nothing is under way.
    pub(super) fn next(pending: &'a Pending) -> Option<Self> {
        let batch = pending.queue.lock().take()?;
        Some(Self { pending, batch: Some(batch) })
    }

    /// Whether no later change of `key` waits.
    pub(super) fn has_latest(&self, key: &Key) -> bool {
        let queue = self.pending.queue.lock();
        queue.last_change(key).is_none_or(|number| queue.is_taken(number))
    }

    pub(super) fn changes(&self) -> &[NameChange] {
        self.batch.as_ref().map_or(&[], |batch| &batch.changes)
    }

    /// They were sent and `answers` came. Those that no master answered are asked for until one does: whoever wanted them was
    /// told long ago that they are made.
    pub(super) async fn finish<S: NameStore>(mut self, store: &S, mut answers: Vec<Result<(), ClientError>>) {
        let Some(batch) = &mut self.batch else { return };
        let mut left: Vec<&NameChange> = batch.changes.iter().collect();
        let mut failures = Vec::new();
        loop {
            let mut unanswered = Vec::new();
            for (change, answer) in left.into_iter().zip(answers) {
                match answer {
                    Ok(()) => {}
                    Err(error) if error.is_no_answer() => unanswered.push((change, error)),
                    // Somebody else was faster, or it was this change, whose answer got lost.
                    Err(ClientError::KeyNotFound { .. } | ClientError::KeyChanged { .. })
                        if batch.may_be_made || matches!(change.kind, NameChangeKind::Delete(_)) => {}
                    Err(error) => {
                        tracing::error!(?change, %error, "a name was not changed although a program was told so");
                        failures.push(error);
                    }
                }
            }
            let Some((_, error)) = unanswered.first() else { break };
            tracing::warn!(%error, changes = unanswered.len(), "changes of names wait for the masters");
            batch.may_be_made = true;
            left = unanswered.into_iter().map(|(change, _)| change).collect();
            sleep(PAUSE).await;
            let asked: Vec<NameChange> = left.iter().map(|change| (*change).clone()).collect();
            answers = store.change_names(&asked).await;
        }
        if let Some(batch) = self.batch.take() {
            self.pending.queue.lock().settle(&batch, failures);
        }
    }

    /// They were sent and nobody knows what became of them.
    pub(super) fn may_be_made(mut self) {
        if let Some(batch) = &mut self.batch {
            batch.may_be_made = true;
        }
    }
}

impl Drop for BatchInFlight<'_> {
    fn drop(&mut self) {
        if let Some(batch) = self.batch.take() {
            self.pending.queue.lock().put_back(batch);
            self.pending.wanted.notify_one();
        }
        self.pending.settled.notify_waiters();
        self.pending.queued.notify_one();
    }
}
