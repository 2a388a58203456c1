use bytes::Bytes;

use crate::store::apply::{AppliedState, Write};
use crate::store::{ReadError, WATCHED_PREFIX};

/// A change to one watched record by one command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Change {
    /// Log index of the command.
    pub index: u64,
    /// The record's key.
    pub key: Bytes,
    /// The old value, or `None` if the record did not exist.
    pub before: Option<Bytes>,
    /// The new value, or `None` if the record was deleted.
    pub after: Option<Bytes>,
}

impl Change {
    /// Returns the changes that `writes` make to the watched records in `state`. Copies the bytes, so that a small
    /// value does not keep a large message buffer alive.
    pub(crate) fn of(state: &dyn AppliedState, writes: &[Write], index: u64) -> Result<Vec<Self>, ReadError> {
        let mut changes = Vec::new();
        for (key, written) in writes.iter().filter(|(key, _)| key.starts_with(WATCHED_PREFIX)) {
            let before = state.get(key)?.map(|stored| Bytes::copy_from_slice(&stored.value));
            let after = written.as_ref().map(|written| Bytes::copy_from_slice(&written.value));
            if before.is_some() || after.is_some() {
                changes.push(Self { index, key: Bytes::copy_from_slice(key), before, after });
            }
        }
        Ok(changes)
    }

    /// Returns the combined size of the key and both values.
    pub(super) fn size_bytes(&self) -> usize {
        let length = |value: &Option<Bytes>| value.as_ref().map_or(0, Bytes::len);
        self.key.len() + length(&self.before) + length(&self.after)
    }
}
