//! Ends the wait of the queued files that their writers have kept open.

use cairn_proto::ids::SessionId;
use cairn_proto::wire;

use crate::metadata::blobs::queues_of_key;
use crate::state::failure::{Failure, StateError};
use crate::state::key_rules::KeyRules;
use crate::state::ledger::Ledger;
use crate::state::queues::{FileRecord, NEVER, QueueEdit, held_by};
use crate::state::{State, keys};
use crate::store::StoreSession;

/// Maximum number of an ended session's files that one command changes.
const FILES_PER_COMMAND: usize = 1024;

/// Makes the file of `request` due, or failed, in the queues where its writer holds it.
pub(super) fn plan_end_write(
    session: &mut StoreSession,
    request: &wire::EndWriteRequest,
    now_ms: u64,
) -> Result<(), StateError> {
    let Some((key, _)) = State(session).key_of_file(request.file)? else { return Ok(()) };
    let (rules, mut edit) = (KeyRules::read(&State(session))?, QueueEdit::default());
    for queue in queues_of_key(&State(session.view()), &rules, &key)? {
        let found = State(session).queued_file(queue.id(), key.as_str(), 0)?;
        let Some(held) = found.filter(|record| record.writer() == Some(SessionId(request.session))) else { continue };
        edit.remove(session, queue.id(), &held);
        let record = if request.is_incomplete {
            failed(held, "its last write failed")
        } else {
            FileRecord { due_ms: now_ms + queue.definition.settle_ms, ..held }
        };
        edit.insert(session, queue.id(), record);
    }
    edit.finish(session);
    Ok(())
}

/// Sets the files aside that the ended session `writer` has not closed.
pub(crate) async fn fail_open_files(ledger: &Ledger, writer: SessionId) -> Result<(), Failure> {
    while State(ledger.view()?.as_ref()).exists(&keys::queue_writer(writer))? {
        ledger.transact_bounded(FILES_PER_COMMAND, |session, limit| Ok(plan_failures(session, writer, limit)?)).await?;
    }
    Ok(())
}

/// Fails up to `limit` files of `writer`, or deletes its marker if it holds none.
fn plan_failures(session: &mut StoreSession, writer: SessionId, limit: usize) -> Result<(), StateError> {
    let mut held = Vec::new();
    for queue in State(session.view()).queues()? {
        let prefix = queue.id().due_at(held_by(writer));
        let page = State(session.view()).page(&prefix, &prefix, limit - held.len())?;
        held.extend(page.into_iter().map(|(at, _)| (queue.id(), at)));
        if held.len() == limit {
            break;
        }
    }
    // A rename cannot add a file now, because it would need one that is still held.
    if held.is_empty() {
        session.delete(keys::queue_writer(writer));
    }
    let mut edit = QueueEdit::default();
    for (queue, at) in held {
        let record = State(session).file_at(&at)?;
        edit.remove(session, queue, &record);
        edit.insert(session, queue, failed(record, "its mount ended while it was open"));
    }
    edit.finish(session);
    Ok(())
}

fn failed(record: FileRecord, cause: &str) -> FileRecord {
    let error = format!("{cause}, so the file may be incomplete");
    FileRecord { due_ms: NEVER, file: wire::QueuedFile { error, ..record.file }, ..record }
}
