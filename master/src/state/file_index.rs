//! The file index, which leads from a file number to the file's current key.
//!
//! The record of a deleted file keeps its last key. So a file exists only if the key in its record has its number.

use cairn_proto::records::{BlobState, Key, KeyEntry, StampedEntry};

use crate::state::blob_record::BlobRecord;
use crate::state::failure::StateError;
use crate::state::{State, damaged, keys};
use crate::store::StoreSession;

/// A difference between a key's entry and the file index.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum IndexFault {
    /// The file's number does not lead to any key.
    Missing,
    /// The number leads to another key, which has the same number.
    SharedWith(Key),
    /// The blob's record does not have the number.
    NotInBlob,
}

impl State<'_> {
    /// Returns the current key and entry of a file, or `None` if the file is deleted.
    ///
    /// While the index is being built, it may lack the files that have not moved since the build began.
    pub(crate) fn key_of_file(&self, file: u64) -> Result<Option<(Key, StampedEntry)>, StateError> {
        let Some(key) = self.latest_key_of_file(file)? else { return Ok(None) };
        Ok(self.stamped_entry(&key)?.filter(|found| found.entry.file == file).map(|entry| (key, entry)))
    }

    /// Returns the key that a file has, or had last if it is deleted and its last blob is not yet collected.
    pub(crate) fn latest_key_of_file(&self, file: u64) -> Result<Option<Key>, StateError> {
        let at = keys::file(file);
        let Some(found) = self.0.get(&at)? else { return Ok(None) };
        let text = std::str::from_utf8(&found.value).map_err(|error| damaged(&at, &error))?;
        Ok(Some(Key::try_from(text).map_err(|error| damaged(&at, &error))?))
    }

    /// Returns the key that a blob has, or had last. If an older master has not recorded that, returns the key under
    /// which the blob was committed.
    pub(crate) fn latest_key_of_blob(&self, record: &BlobRecord) -> Result<Key, StateError> {
        if record.blob.state == BlobState::Live
            && let Some((key, current)) = self.key_of_file(record.file)?
            && current.entry.blob == record.blob.id
        {
            return Ok(key);
        }
        Ok(record.last_key().clone())
    }

    /// Like [`Self::latest_key_of_blob`], for a report that a damaged record must not prevent. A noncurrent
    /// blob has the key of a version.
    pub(crate) fn reported_key_of_blob(&self, record: &BlobRecord) -> Result<Key, StateError> {
        if record.is_noncurrent()
            && let Some(version) = self.object_versions_of_blob(record, 1)?.pop()
        {
            return Ok(version.key);
        }
        match self.latest_key_of_blob(record) {
            Err(StateError::Damaged(_)) => Ok(record.last_key().clone()),
            found => found,
        }
    }

    /// Returns what is wrong in the index for the file that has `key` and `entry`.
    pub(crate) fn index_fault(&self, key: &str, entry: &KeyEntry) -> Result<Option<IndexFault>, StateError> {
        if self.0.get(&keys::file(entry.file))?.is_none_or(|found| found.value != key.as_bytes()) {
            let other = self.key_of_file(entry.file)?;
            return Ok(Some(other.map_or(IndexFault::Missing, |(other, _)| IndexFault::SharedWith(other))));
        }
        let is_wrong = self.blob(entry.blob)?.is_some_and(|found| found.record.file != entry.file);
        Ok(is_wrong.then_some(IndexFault::NotInBlob))
    }
}

/// Records that `file` has `key`.
pub(crate) fn put_key_of_file(session: &mut StoreSession, file: u64, key: &Key) {
    session.put(keys::file(file), key.to_string());
}

/// Deletes the record of `file`, unless the file exists.
pub(crate) fn forget_deleted_file(session: &mut StoreSession, file: u64) -> Result<(), StateError> {
    // Only the record is a condition. Its key may belong to another file by now, which may change all the time.
    if State(session).exists(&keys::file(file))? && State(session.view()).key_of_file(file)?.is_none() {
        session.delete(keys::file(file));
    }
    Ok(())
}
