//! Plans what follows from a worker's result, and from an administrator's retry.

use std::time::Duration;

use bytes::Bytes;
use cairn_proto::records::{QUEUE_DELAY_LIMIT, saturated};
use cairn_proto::wire;

use crate::state::failure::StateError;
use crate::state::queues::{FileRecord, NEVER, QueueCounter, QueueEdit, QueueRecord};
use crate::state::settings_record::whole_ms;
use crate::state::{State, keys};
use crate::store::StoreSession;

/// Maximum length of a stored error, and of a worker's problem.
const ERROR_LIMIT_BYTES: usize = 1024;

/// Returns the start of `error` that the masters keep.
pub(super) fn bounded_error(error: &str) -> String {
    error[..error.floor_char_boundary(ERROR_LIMIT_BYTES)].to_owned()
}

/// Returns the time at which a file is due again after its `failures`.
fn due_after(queue: &wire::Queue, failures: u32, now_ms: u64) -> u64 {
    if failures >= queue.attempts {
        return NEVER;
    }
    let delay = Duration::from_millis(queue.retry_delay_ms).saturating_mul(2_u32.saturating_pow(failures - 1));
    now_ms + whole_ms(delay.min(QUEUE_DELAY_LIMIT))
}

/// Removes the processed files, and postpones the others. Leaves the files that have changed since their claims.
pub(crate) fn plan_finish(
    session: &mut StoreSession,
    queue: &QueueRecord,
    results: &[wire::FileResult],
    now_ms: u64,
) -> Result<(), StateError> {
    let mut edit = QueueEdit::default();
    for result in results {
        let found = State(session).queued_file(queue.id(), &result.key, result.version_id)?;
        let Some(record) = found.filter(|record| record.file.revision == result.revision) else { continue };
        edit.remove(session, queue.id(), &record);
        if !result.error.is_empty() {
            let failures = record.file.failures.saturating_add(1);
            let file = wire::QueuedFile { failures, error: bounded_error(&result.error), ..record.file };
            edit.insert(
                session,
                queue.id(),
                FileRecord { due_ms: due_after(&queue.definition, failures, now_ms), file, follows: 0, ..record },
            );
        }
    }
    edit.finish(session);
    Ok(())
}

/// Retries or skips up to `limit` of the failed files that `request` selects.
pub(super) fn plan_retry(
    session: &mut StoreSession,
    queue: &QueueRecord,
    request: &wire::RetryFilesRequest,
    (limit, now_ms): (usize, u64),
) -> Result<wire::RetryFilesResponse, StateError> {
    let (id, mut edit) = (queue.id(), QueueEdit::default());
    let selected = if request.key.is_empty() { Vec::new() } else { [request.key.as_bytes(), &[0]].concat() };
    let prefix = [&id.due_at(NEVER)[..], &selected].concat();
    let start = request.start.clone().min(keys::end_of(&prefix));
    let page = State(session.view()).page(&prefix, &start, limit)?;
    for (at, _) in &page {
        let record = State(session).file_at(at)?;
        edit.remove(session, id, &record);
        if !request.skips {
            let file = wire::QueuedFile { failures: 0, error: String::new(), ..record.file };
            edit.insert(session, id, FileRecord { due_ms: now_ms, file, ..record });
        }
    }
    if request.key.is_empty() && request.start.is_empty() {
        // The condition on the counter keeps a repeated request from subtracting twice.
        let dropped = State(session.view()).queue_count(id, QueueCounter::Dropped)?;
        if dropped > 0 {
            edit.add(id, QueueCounter::Dropped, -saturated(State(session).queue_count(id, QueueCounter::Dropped)?));
        }
    }
    edit.finish(session);
    let next = page.get(limit - 1).map_or_else(Bytes::new, |(last, _)| keys::successor(last));
    Ok(wire::RetryFilesResponse { files: page.len() as u64, next })
}

#[cfg(test)]
mod tests {
    use super::{NEVER, due_after, wire};

    #[test]
    fn delay_doubles_up_to_an_hour_until_the_attempts_are_used() {
        let queue = wire::Queue { attempts: 100, retry_delay_ms: 5000, ..Default::default() };
        let delays = [1, 2, 3, 99, 100].map(|failures| due_after(&queue, failures, 0));
        assert_eq!(delays, [5000, 10_000, 20_000, 3_600_000, NEVER]);
    }
}
