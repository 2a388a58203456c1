//! The task that sends deferred changes to the store, one batch at a time, until each is applied or has failed.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use cairn_client::{ClientError, NAME_CHANGES_LIMIT, RequestContext};
use cairn_proto::records::AttributeMask;
use cairn_proto::{Origin, wire};
use tokio::time::{Instant, sleep, sleep_until};

use super::change::{ChangeEvidence, DeferredChange, describe_failure};
use super::queue::SharedQueue;
use crate::filesystem::store::blob_store::BlobStore;

/// The delay before retrying a request that got no response.
const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// The final result of a change, or `None` if it must be sent again.
type Outcome = Option<Result<(), ClientError>>;

/// Sends queued changes in batches until the task is aborted.
pub(super) async fn send(store: Arc<dyn BlobStore>, pending: Arc<SharedQueue>) {
    loop {
        let due = pending.queue.lock().due();
        let Some(due) = due else {
            pending.queued.notified().await;
            continue;
        };
        if Instant::now() < due {
            tokio::select! {
                () = pending.queued.notified() => {}
                () = sleep_until(due) => {}
            }
            continue;
        }
        let mut batch: Vec<DeferredChange> = pending.queue.lock().changes().take(NAME_CHANGES_LIMIT).cloned().collect();
        batch.truncate(with_one_origin_per_file(&batch));
        let mut results = Vec::with_capacity(batch.len());
        for changes in batch.chunk_by(|one, next| one.fence == next.fence) {
            results
                .extend(changes[0].fence.clone().enclose(with_origins(changes, apply(store.as_ref(), changes))).await);
        }
        pending.queue.lock().settle(results);
        pending.settled.notify_waiters();
    }
}

/// Returns the number of leading changes that can share a command. The history has no state within a command, so it
/// could not separate two origins that change one file.
fn with_one_origin_per_file(batch: &[DeferredChange]) -> usize {
    let mut origins = HashMap::new();
    let agrees = |change: &&DeferredChange| {
        *origins.entry(change.result.entry.file).or_insert_with(|| change.origin.clone()) == change.origin
    };
    batch.iter().take_while(agrees).count()
}

/// Runs `work`, which sends `changes`, with the origin of each.
async fn with_origins<T>(changes: &[DeferredChange], work: impl Future<Output = T>) -> T {
    let (first, mut others) = (changes[0].origin.clone(), HashMap::new());
    for change in changes.iter().filter(|change| change.origin != first) {
        let origin = change.origin.clone().unwrap_or_else(|| Origin::new(wire::Origin::default()));
        others.insert(change.result.entry.file, origin);
    }
    let claim =
        |context: &mut RequestContext| (context.origin, context.other_origins) = (first, Some(Arc::new(others)));
    RequestContext::run_changed(claim, work).await
}

/// Applies a batch and returns the result of each change. Retries until the client session ends, because the changes
/// have already been acknowledged to their callers.
async fn apply(store: &dyn BlobStore, batch: &[DeferredChange]) -> Vec<Result<(), ClientError>> {
    let mut outcomes: Vec<Outcome> = vec![None; batch.len()];
    loop {
        let open: Vec<usize> = (0..batch.len()).filter(|index| outcomes[*index].is_none()).collect();
        let request: Vec<_> = open.iter().map(|index| batch[*index].to_request()).collect();
        for (index, response) in open.into_iter().zip(store.change_names(&request).await) {
            let change = &batch[index];
            outcomes[index] = outcome(store, change, &batch[index + 1..], response).await;
            if let Some(Err(error)) = &outcomes[index] {
                let error = describe_failure(error.to_string());
                tracing::error!(key = %change.key, %error, "an acknowledged attribute change was lost");
                store.report_lost_write(&change.key, error.to_string());
            }
        }
        if outcomes.iter().all(Option::is_some) {
            return outcomes.into_iter().flatten().collect();
        }
        sleep(RETRY_PAUSE).await;
    }
}

/// Interprets the response to a change. `later` are the changes that follow it in its batch.
async fn outcome(
    store: &dyn BlobStore,
    change: &DeferredChange,
    later: &[DeferredChange],
    response: Result<(), ClientError>,
) -> Outcome {
    match response {
        Err(unknown @ ClientError::OutcomeUnknown { .. }) => {
            let mask = change.mask_after(later);
            if mask == AttributeMask::NONE {
                return Some(Ok(()));
            }
            let current = loop {
                match store.stamped_entry(&change.key).await {
                    Ok(current) => break current,
                    Err(error) if error.is_no_answer() => sleep(RETRY_PAUSE).await,
                    Err(error) => return Some(Err(error)),
                }
            };
            match ChangeEvidence::of(&change.result, mask, current.as_ref()) {
                ChangeEvidence::Applied => Some(Ok(())),
                ChangeEvidence::NotApplied => None,
                ChangeEvidence::Inconclusive => Some(Err(unknown)),
            }
        }
        Err(error) if error.is_no_answer() => None,
        result => Some(result),
    }
}
