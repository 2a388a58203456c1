//! Builds the file index for keys that older masters wrote.

mod correction;
#[cfg(test)]
mod tests;

use std::collections::HashSet;

use bytes::Bytes;
use cairn_proto::ids::SessionId;

use self::correction::{FaultyFile, plan_indexing, plan_renumbering};
use super::walk::{RECORDS_PER_COMMAND, Walk, delete_all, sweep};
use crate::cluster::context::Context;
use crate::state::derived::Derived;
use crate::state::failure::{Failure, StateError};
use crate::state::file_index::forget_deleted_file;
use crate::state::{State, damaged, keys};
use crate::store::StoreSession;

/// Corrects the index, deletes the records that an older master leaves behind, and marks the index as complete.
pub(super) async fn build(context: &Context) -> Result<(), Failure> {
    let ledger = &context.ledger;
    sweep(ledger, keys::FILES, deleted_file, |session, file| forget_deleted_file(session, *file)).await?;
    delete_all(ledger, keys::USED_NUMBERS, list_of_ended_session).await?;
    correct(context).await?;
    let plan = |session: &mut StoreSession| {
        Derived::FileIndex.mark_complete(session, ledger.epoch());
        Ok(())
    };
    ledger.transact(plan).await?;
    Ok(())
}

/// Corrects the faults of one view after another, until a view has none.
pub(super) async fn correct(context: &Context) -> Result<(), Failure> {
    let mut shared = HashSet::new();
    while correct_keys(context, &mut shared).await? {}
    Ok(())
}

/// Corrects the faults of one view, and returns whether it had any. `shared` collects the numbers that several keys
/// had. Nothing shows which of them is the rightful one, so none keeps the number.
async fn correct_keys(context: &Context, shared: &mut HashSet<u64>) -> Result<bool, Failure> {
    let (mut walk, mut has_faults) = (Walk::new(&context.ledger, keys::KEYS, FaultyFile::select)?, false);
    while let Some(faulty) = walk.next_batch().await? {
        has_faults = true;
        context.ledger.check_free_space()?;
        let plan = |session: &mut StoreSession, batch: &[FaultyFile]| Ok(plan_indexing(session, batch, shared)?);
        let indexed = context.ledger.transact_batches(&faulty, RECORDS_PER_COMMAND, plan).await?;
        let twins: Vec<_> = indexed.into_iter().flat_map(|done| done.result).collect();
        for twin in twins {
            shared.insert(twin.file);
            let number = context.serials.next().await?;
            let plan = |session: &mut StoreSession| plan_renumbering(session, &twin, number, &context.clock);
            if context.ledger.transact(plan).await?.result {
                let (key, old) = (twin.key.as_str(), twin.file);
                tracing::warn!(key, old, number, "gave a new number to a file that shared its number with another");
            }
        }
    }
    Ok(has_faults)
}

fn deleted_file(state: &State<'_>, at: &Bytes, _: &[u8]) -> Result<Option<u64>, StateError> {
    let file = keys::parse_number(keys::FILES, at).ok_or_else(|| damaged(at, &"invalid file number in the key"))?;
    Ok(state.key_of_file(file)?.is_none().then_some(file))
}

fn list_of_ended_session(state: &State<'_>, at: &Bytes, _: &[u8]) -> Result<Option<Bytes>, StateError> {
    let session = at[keys::USED_NUMBERS.len()..].first_chunk().ok_or_else(|| damaged(at, &"the key has no session"))?;
    Ok((!state.exists(&keys::session(SessionId(u64::from_be_bytes(*session))))?).then(|| at.clone()))
}
