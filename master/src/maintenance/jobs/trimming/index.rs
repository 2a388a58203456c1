//! Builds the index of partial uses for the records that older masters wrote.

use bytes::Bytes;
use cairn_proto::ids::SegmentId;
use cairn_proto::records::Extent;

use crate::maintenance::jobs::walk::Walk;
use crate::state::failure::{Failure, StateError};
use crate::state::ledger::Ledger;
use crate::state::records::NumberRecord;
use crate::state::trim::{UserId, is_partial_use, request_trim};
use crate::state::{State, damaged, encode, keys};
use crate::store::{Command, StoreSession};

/// Maximum number of index entries in one command. Each needs about 200 bytes.
const ENTRIES_PER_COMMAND: usize = 512;

type Entry = (SegmentId, UserId);

/// Builds the index unless the previous elected master maintained it, and records that this master does.
pub(super) async fn complete_index(ledger: &Ledger) -> Result<(), Failure> {
    let epoch = ledger.epoch().0;
    let complete_in = State(ledger.view()?.as_ref()).number(keys::USE_INDEX)?;
    if !matches!(complete_in.and_then(|found| epoch.checked_sub(found.record)), Some(0 | 1)) {
        correct(ledger, Walk::new(ledger, keys::PARTIAL_USES, stale_entry)?).await?;
        for prefix in [keys::BLOBS, keys::PAGES] {
            correct(ledger, Walk::new(ledger, prefix, entries_of_user)?).await?;
        }
    }
    let mut command = Command::new();
    command.put(keys::USE_INDEX, encode(&NumberRecord { value: epoch }));
    ledger.commit(command).await?;
    Ok(())
}

async fn correct(ledger: &Ledger, mut walk: Walk<Vec<Entry>>) -> Result<(), Failure> {
    while let Some(batch) = walk.next_batch().await? {
        for entries in batch.concat().chunks(ENTRIES_PER_COMMAND) {
            ledger.check_free_space()?;
            ledger.transact(|session| Ok(entries.iter().try_for_each(|entry| plan_entry(session, *entry))?)).await?;
        }
    }
    Ok(())
}

fn plan_entry(session: &mut StoreSession, (segment, user): Entry) -> Result<(), StateError> {
    if State(session).extents_of_user(user)?.is_empty() {
        session.delete(keys::partial_use(segment, &user));
    } else {
        session.put(keys::partial_use(segment, &user), Bytes::new());
        request_trim(session, segment);
    }
    Ok(())
}

fn entries_of_user(state: &State<'_>, at: &Bytes, _: &[u8]) -> Result<Option<Vec<Entry>>, StateError> {
    let user = *at.last_chunk().ok_or_else(|| damaged(at, &"the key has no id"))?;
    let (extents, mut entries) = (state.extents_of_user(user)?, Vec::new());
    for id in Extent::segments_of(&extents) {
        if let Some(found) = state.segment(id)?
            && is_partial_use(&found.record, &extents)?
        {
            entries.push((id, user));
        }
    }
    Ok((!entries.is_empty()).then_some(entries))
}

fn stale_entry(state: &State<'_>, at: &Bytes, _: &[u8]) -> Result<Option<Vec<Entry>>, StateError> {
    let (&[segment, user], _) = at[keys::PARTIAL_USES.len()..].as_chunks::<16>() else {
        return Err(damaged(at, &"the key does not have two ids").into());
    };
    Ok(state.extents_of_user(user)?.is_empty().then(|| vec![(SegmentId::from_bytes(segment), user)]))
}
