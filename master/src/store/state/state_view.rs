use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use rocksdb::{DB, DBRawIterator, ReadOptions, SnapshotWithThreadMode};

use super::state_database::{POSITION_KEY, StateDatabase, data_key, database_error, decode_position, index_of};
use crate::store::disk::damage::Damage;
use crate::store::{Cursor, ReadError, Versioned, View};

/// A point-in-time view of the state. Clones share one RocksDB snapshot.
#[derive(Clone)]
pub(crate) struct StateView {
    taken: Arc<OwnedSnapshot>,
}

/// A RocksDB snapshot of the state, with the database it belongs to.
struct OwnedSnapshot {
    // Dropped before `database`, which it points into.
    snapshot: SnapshotWithThreadMode<'static, DB>,
    database: Arc<StateDatabase>,
    applied_index: u64,
    stopping: Arc<AtomicBool>,
    damage: Arc<Damage>,
}

/// Converts the error of a read, and records it if it shows a bad block.
fn read_error(error: rocksdb::Error, damage: &Damage) -> ReadError {
    let error = database_error(error);
    if let ReadError::Damaged { what } = &error {
        damage.record(what);
    }
    error
}

impl StateView {
    /// Creates a view of the current state. Scans fail once `stopping` is set.
    pub(crate) fn new(
        database: Arc<StateDatabase>,
        stopping: Arc<AtomicBool>,
        damage: Arc<Damage>,
    ) -> Result<Self, ReadError> {
        let snapshot = database.db().snapshot();
        // SAFETY: the snapshot borrows the `DB` inside `database`. The `Arc` keeps that `DB` at its place on the heap
        // for as long as this view lives, nothing moves out of it, and the snapshot is the first field to be dropped.
        #[allow(unsafe_code)]
        let snapshot = unsafe {
            std::mem::transmute::<SnapshotWithThreadMode<'_, DB>, SnapshotWithThreadMode<'static, DB>>(snapshot)
        };
        let position = snapshot.get_pinned(POSITION_KEY).map_err(|error| read_error(error, &damage))?;
        let position = position.map(|stored| decode_position(&stored)).transpose()?.unwrap_or_default();
        Ok(Self {
            taken: Arc::new(OwnedSnapshot { snapshot, database, applied_index: index_of(&position), stopping, damage }),
        })
    }
}

impl View for StateView {
    fn applied_index(&self) -> u64 {
        self.taken.applied_index
    }

    fn get(&self, key: &[u8]) -> Result<Option<Versioned>, ReadError> {
        let OwnedSnapshot { snapshot, database, applied_index, damage, .. } = &*self.taken;
        database.value_cache().get_or_else(key, *applied_index, || {
            let stored = snapshot.get_pinned(data_key(key)).map_err(|error| read_error(error, damage))?;
            stored.map(|stored| Versioned::decode(Bytes::copy_from_slice(&stored))).transpose()
        })
    }

    fn scan(&self, start: &[u8], end: &[u8], limit: usize) -> Result<Vec<(Bytes, Versioned)>, ReadError> {
        if self.taken.stopping.load(Ordering::Relaxed) {
            return Err(ReadError::Stopping);
        }
        if start >= end {
            return Ok(Vec::new());
        }
        let mut options = ReadOptions::default();
        options.set_iterate_upper_bound(data_key(end));
        let mut items = self.taken.snapshot.raw_iterator_opt(options);
        items.seek(data_key(start));
        // One buffer for all records: allocating for each would cost more than reading it.
        let (mut page, mut lengths) = (Vec::new(), Vec::new());
        while lengths.len() < limit
            && let Some(([_, key @ ..], stored)) = items.item()
        {
            page.extend_from_slice(key);
            page.extend_from_slice(stored);
            lengths.push((key.len(), stored.len()));
            // A step beyond the last record could cross any number of tombstones.
            if lengths.len() < limit {
                items.next();
            }
        }
        items.status().map_err(|error| read_error(error, &self.taken.damage))?;
        let mut page = Bytes::from(page);
        let record = |(key, stored)| Ok((page.split_to(key), Versioned::decode(page.split_to(stored))?));
        lengths.into_iter().map(record).collect()
    }

    fn cursor(&self, end: Bytes) -> Box<dyn Cursor + '_> {
        let mut options = ReadOptions::default();
        options.set_iterate_upper_bound(data_key(&end));
        Box::new(StateCursor { items: self.taken.snapshot.raw_iterator_opt(options), taken: &self.taken })
    }
}

/// A cursor that uses one RocksDB iterator for all its seeks.
struct StateCursor<'a> {
    items: DBRawIterator<'a>,
    taken: &'a OwnedSnapshot,
}

impl StateCursor<'_> {
    fn current(&self) -> Result<Option<(Bytes, Versioned)>, ReadError> {
        if self.taken.stopping.load(Ordering::Relaxed) {
            return Err(ReadError::Stopping);
        }
        let Some(([_, key @ ..], stored)) = self.items.item() else {
            return self.items.status().map(|()| None).map_err(|error| read_error(error, &self.taken.damage));
        };
        Ok(Some((Bytes::copy_from_slice(key), Versioned::decode(Bytes::copy_from_slice(stored))?)))
    }
}

impl Cursor for StateCursor<'_> {
    fn seek(&mut self, start: &[u8]) -> Result<Option<(Bytes, Versioned)>, ReadError> {
        self.items.seek(data_key(start));
        self.current()
    }

    fn advance(&mut self) -> Result<Option<(Bytes, Versioned)>, ReadError> {
        if self.items.valid() {
            self.items.next();
        }
        self.current()
    }
}
