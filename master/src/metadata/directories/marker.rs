use bytes::Bytes;
use cairn_proto::Refusal;
use cairn_proto::records::{DELIMITER, Key, StampedEntry};

use crate::state::failure::StateError;
use crate::state::{State, Stored, decode_stamped_entry, keys};
use crate::store::StoreSession;

/// A key that ends in the delimiter. It names a directory, whether or not the key exists.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Marker(Key);

impl TryFrom<&str> for Marker {
    type Error = Refusal;

    fn try_from(text: &str) -> Result<Self, Refusal> {
        if !text.ends_with(DELIMITER) {
            return Err(Refusal::InvalidKey { why: format!("the directory name {text:?} must end in {DELIMITER}") });
        }
        Ok(Self(text.try_into()?))
    }
}

/// What a directory contains, as far as its removal is concerned.
#[derive(Debug, Clone, Copy)]
pub(super) enum Occupancy {
    /// No key has the prefix.
    Absent,
    /// Only the marker exists, and it has no data.
    Empty(StampedEntry),
    /// Another key has the prefix, or the marker has data.
    Occupied,
}

impl Marker {
    pub(super) fn key(&self) -> &Key {
        &self.0
    }

    pub(super) fn as_str(&self) -> &str {
        self.0.as_str()
    }

    /// Returns the key of the file with the directory's name. The directory `/` has none.
    pub(super) fn file_key(&self) -> Option<Key> {
        self.as_str().strip_suffix(DELIMITER)?.try_into().ok()
    }

    /// Returns the records of the first `limit` keys in the directory, including the marker.
    pub(super) fn scan(&self, session: &StoreSession, limit: usize) -> Result<Vec<(Bytes, Stored<Bytes>)>, StateError> {
        State(session.view()).page(&keys::key(&self.0), &[], limit)
    }

    /// Makes the command conditional on `records` being all keys of the directory.
    pub(super) fn require(&self, session: &mut StoreSession, records: &[(Bytes, Stored<Bytes>)]) {
        session.require_prefix(keys::key(&self.0), records.iter().map(|(at, stored)| (at.clone(), stored.version)));
    }

    /// Reads the occupancy. Unless the directory is occupied, the command becomes conditional on it.
    pub(super) fn occupancy(&self, session: &mut StoreSession) -> Result<Occupancy, StateError> {
        let records = self.scan(session, 2)?;
        let occupancy = match records.as_slice() {
            [] => Occupancy::Absent,
            [(at, stored)] if *at == keys::key(&self.0) => match decode_stamped_entry(at, &stored.record)? {
                marker if marker.entry.size_bytes == 0 => Occupancy::Empty(marker),
                _ => return Ok(Occupancy::Occupied),
            },
            _ => return Ok(Occupancy::Occupied),
        };
        self.require(session, &records);
        Ok(occupancy)
    }

    pub(super) fn not_found(&self) -> Refusal {
        Refusal::KeyNotFound { key: self.0.to_string() }
    }
}
