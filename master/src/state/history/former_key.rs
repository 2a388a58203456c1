//! The links from a key to the versions that its files had under earlier keys.
//!
//! A rename normally leaves a version under each key, and their common blob links them through its `moved/` records.
//! If one of the two is missing, a `former-key/` marker is the link.

use bytes::Bytes;
use cairn_proto::ids::BlobId;

use crate::state::failure::{DamagedRecord, StateError};
use crate::state::{State, damaged, keys};
use crate::store::StoreSession;

/// A key that a file had earlier.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct FormerKey {
    pub key: String,
    pub file: u64,
    /// The file's versions under the key began at or before this log index.
    pub through: u64,
}

impl FormerKey {
    /// Decodes the marker at store key `at`.
    pub(crate) fn decode(at: &[u8]) -> Result<Self, DamagedRecord> {
        let parse = || {
            let (file, rest) = at.splitn(2, |byte| *byte == 0).nth(1)?.split_first_chunk()?;
            let (through, key) = rest.split_first_chunk()?;
            let key = std::str::from_utf8(key).ok()?.to_owned();
            Some(Self { key, file: u64::from_be_bytes(*file), through: u64::from_be_bytes(*through) })
        };
        parse().ok_or_else(|| damaged(at, &"the record's key names no former key"))
    }

    /// Writes the marker that leads here from the file's `later` key.
    pub(crate) fn write(&self, session: &mut StoreSession, later: &str) {
        let prefix = keys::former_keys(later, Some(self.file));
        session.put([prefix.as_ref(), &self.through.to_be_bytes(), self.key.as_bytes()].concat(), Bytes::new());
    }

    /// Returns the keys that the file had before this one, as far as markers name them, oldest first.
    pub(crate) fn earlier(&self, state: &State<'_>) -> Result<Vec<Self>, StateError> {
        let mut earlier = state.former_keys(&self.key, Some(self.file))?;
        earlier.retain(|earlier| earlier.through < self.through);
        Ok(earlier)
    }
}

impl State<'_> {
    /// Returns the markers of all files that had `key`, or of only one `file`.
    pub(crate) fn former_keys(&self, key: &str, file: Option<u64>) -> Result<Vec<FormerKey>, StateError> {
        let mut found = Vec::new();
        self.each(&keys::former_keys(key, file), |at, _| {
            found.push(FormerKey::decode(at)?);
            Ok(())
        })?;
        Ok(found)
    }

    /// Returns up to `limit` keys from which `blob` of `file` was renamed, oldest first. Each has a version of the blob
    /// that began within `span`.
    pub(crate) fn moves(
        &self,
        blob: BlobId,
        file: u64,
        span: std::ops::Range<u64>,
        limit: usize,
    ) -> Result<Vec<FormerKey>, StateError> {
        let mut moves = Vec::new();
        for (at, found) in self.0.scan(&keys::moved(blob, span.start), &keys::moved(blob, span.end), limit)? {
            let invalid = || damaged(&at, &"the record names no version");
            let through = at.last_chunk().copied().map(u64::from_be_bytes).ok_or_else(invalid)?;
            let key = std::str::from_utf8(&found.value).map_err(|_| invalid())?.to_owned();
            moves.push(FormerKey { key, file, through });
        }
        Ok(moves)
    }
}
