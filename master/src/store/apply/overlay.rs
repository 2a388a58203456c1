use std::cell::OnceCell;
use std::collections::BTreeMap;

use bytes::Bytes;

use super::super::{Epoch, LEASE_KEY, ReadError, Versioned};
use super::{AppliedState, Write, decode_lease};

/// Pending writes layered over a base state.
pub struct Overlay<'a> {
    base: &'a dyn AppliedState,
    writes: BTreeMap<Bytes, Option<Versioned>>,
    /// Cached lease epoch of the base state.
    base_epoch: OnceCell<Option<Epoch>>,
}

impl<'a> Overlay<'a> {
    /// Creates an empty overlay over `base`.
    pub fn new(base: &'a dyn AppliedState) -> Self {
        Self { base, writes: BTreeMap::new(), base_epoch: OnceCell::new() }
    }

    /// Writes a key, with the log index as its version.
    pub fn put(&mut self, key: Bytes, value: Bytes, index: u64) {
        self.writes.insert(key, Some(Versioned { version: index, value }));
    }

    /// Deletes a key.
    pub fn delete(&mut self, key: Bytes) {
        self.writes.insert(key, None);
    }

    /// Merges the writes of a nested overlay into this one.
    pub fn merge(&mut self, writes: Vec<Write>) {
        self.writes.extend(writes);
    }

    /// Returns the writes in key order, one per key.
    pub fn into_writes(self) -> Vec<Write> {
        self.writes.into_iter().collect()
    }
}

impl AppliedState for Overlay<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Versioned>, ReadError> {
        match self.writes.get(key) {
            Some(written) => Ok(written.clone()),
            None => self.base.get(key),
        }
    }

    fn versions_under(&self, prefix: &[u8], limit: usize) -> Result<Vec<(Bytes, u64)>, ReadError> {
        let own = || self.writes.range(Bytes::copy_from_slice(prefix)..).take_while(|(key, _)| key.starts_with(prefix));
        let deleted = own().filter(|(_, written)| written.is_none()).count();
        let mut found: BTreeMap<_, _> =
            self.base.versions_under(prefix, limit.saturating_add(deleted))?.into_iter().collect();
        for (key, written) in own() {
            match written {
                Some(written) => found.insert(key.clone(), written.version),
                None => found.remove(key),
            };
        }
        Ok(found.into_iter().take(limit).collect())
    }

    /// Caches the base epoch, because every command reads it and it rarely changes.
    fn epoch(&self) -> Result<Option<Epoch>, ReadError> {
        if let Some(written) = self.writes.get(LEASE_KEY) {
            let Some(stored) = written else { return Ok(None) };
            return decode_lease(&stored.value).map(|lease| Some(Epoch(lease.epoch)));
        }
        if let Some(epoch) = self.base_epoch.get() {
            return Ok(*epoch);
        }
        let epoch = self.base.epoch()?;
        Ok(*self.base_epoch.get_or_init(|| epoch))
    }
}
