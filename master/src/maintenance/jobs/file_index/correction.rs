//! Plans the commands that correct the file index.

use std::collections::HashSet;
use std::sync::Arc;

use bytes::Bytes;
use cairn_proto::records::{ChangeTime, Key, KeyEntry, StampedEntry};
use cairn_proto::wire;

use crate::clock::WallClock;
use crate::metadata::access::RemovalCause;
use crate::metadata::blobs::{KeyChanges, KeyUpdate};
use crate::state::blob_record::BlobRecord;
use crate::state::cluster_clock::ClusterClock;
use crate::state::failure::{Failure, StateError};
use crate::state::file_index::{IndexFault, put_key_of_file};
use crate::state::{State, damaged, decode_key, decode_stamped_entry, encode, keys};
use crate::store::{StoreSession, View};

/// A file whose records were wrong in an earlier view.
#[derive(Debug)]
pub(super) struct FaultyFile {
    pub key: Key,
    pub file: u64,
}

impl FaultyFile {
    /// Returns the file of the key entry `value` at store key `at`, if it has a fault.
    pub(super) fn select(state: &State<'_>, at: &Bytes, value: &[u8]) -> Result<Option<Self>, StateError> {
        let (key, entry) = (decode_key(at)?, decode_stamped_entry(at, value)?.entry);
        if state.index_fault(key, &entry)?.is_none() {
            return Ok(None);
        }
        // A damaged blob record must fail here, where it is skipped, instead of in the command for a whole batch.
        state.blob(entry.blob)?;
        Ok(Some(Self { key: key.try_into().map_err(|error| damaged(at, &error))?, file: entry.file }))
    }

    /// Returns the file's current key and entry. A rename since that view has put the file into the index.
    fn find(&self, state: &State<'_>) -> Result<Option<(Key, StampedEntry)>, StateError> {
        match state.stamped_entry(&self.key)?.filter(|found| found.entry.file == self.file) {
            Some(entry) => Ok(Some((self.key.clone(), entry))),
            None => state.key_of_file(self.file),
        }
    }
}

/// Puts `files` into the index. Returns those that need a new number, because they share theirs or it is in `shared`.
pub(super) fn plan_indexing(
    session: &mut StoreSession,
    files: &[FaultyFile],
    shared: &HashSet<u64>,
) -> Result<Vec<FaultyFile>, StateError> {
    let mut twins = Vec::new();
    for faulty in files {
        let Some((key, StampedEntry { entry, .. })) = faulty.find(&State(session))? else { continue };
        let file = entry.file;
        match State(session).index_fault(key.as_str(), &entry)? {
            Some(IndexFault::SharedWith(other)) => twins.extend([other, key].map(|key| FaultyFile { key, file })),
            _ if shared.contains(&file) => twins.push(FaultyFile { key, file }),
            Some(IndexFault::Missing | IndexFault::NotInBlob) => {
                put_key_of_file(session, file, &key);
                put_file_of_blob(session, &entry)?;
            }
            None => {}
        }
    }
    Ok(twins)
}

/// Gives the file `twin` the unused `number`. Returns false if the file no longer exists.
pub(super) fn plan_renumbering(
    session: &mut StoreSession,
    twin: &FaultyFile,
    number: u64,
    clock: &Arc<ClusterClock>,
) -> Result<bool, Failure> {
    let Some((key, old)) = twin.find(&State(session))? else { return Ok(false) };
    let entry = KeyEntry { file: number, ..old.entry };
    let new = StampedEntry { entry, changed: ChangeTime::at(clock.unix_ms()).after(old.changed), ..old };
    let update = KeyUpdate { key: &key, old: Some(old), new: Some(new) };
    KeyChanges::collect(session, clock, |session, changes| changes.apply(session, &[update], RemovalCause::Rename))?;
    put_file_of_blob(session, &entry)?;
    let at = keys::file(twin.file);
    if session.get(&at)?.is_some_and(|found| found.value == key.as_str().as_bytes()) {
        session.delete(at);
    }
    Ok(true)
}

fn put_file_of_blob(session: &mut StoreSession, entry: &KeyEntry) -> Result<(), StateError> {
    if let Some(found) = State(session).blob(entry.blob)?.filter(|found| found.record.file != entry.file) {
        let record = BlobRecord { file: entry.file, ..found.record };
        session.put(keys::blob(entry.blob), encode(&wire::Blob::from(&record)));
    }
    Ok(())
}
