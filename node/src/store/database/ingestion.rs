//! Ingestion of finished tables. Tables that wait together share their syncs.
//!
//! A seal does not wait for the ingestion of its last tables, which are *pending* until then. Every operation that
//! needs their cells ingests them first, so no operation depends on a background thread.

use std::collections::BTreeMap;
use std::sync::Arc;

use cairn_proto::ids::SegmentId;
use fail::fail_point;
use parking_lot::{Condvar, Mutex, MutexGuard};

use super::damage::is_damage;
use super::staged_table::{StagedTable, TableState};
use super::writer::database_failure;
use super::{Database, settings};
use crate::store::error::StoreError;
use crate::store::format::key::RowSpan;

/// Number of chunks with pending tables beyond which a seal waits for its ingestion.
pub(crate) const MAX_PENDING_CHUNKS: usize = 32;

/// The tables of one database that await their ingestion.
#[derive(Default)]
pub(super) struct Ingestions {
    queue: Mutex<Queue>,
    group_ended: Condvar,
    /// The pending tables of each chunk, in the order of their rows.
    pending: Mutex<BTreeMap<SegmentId, Vec<Arc<StagedTable>>>>,
}

#[derive(Default)]
struct Queue {
    /// The queued tables that are not in the running group.
    waiting: Vec<Arc<StagedTable>>,
    is_running: bool,
}

impl Database {
    /// Ingests finished tables, unless that has happened already. The files, their directory and the manifest are
    /// synced on return. Blocks on disk I/O.
    pub(crate) fn ingest(&self, tables: &[Arc<StagedTable>]) -> Result<(), StoreError> {
        let Ingestions { queue, group_ended, .. } = &self.ingestions;
        let mut queue = queue.lock();
        for table in tables {
            let mut state = table.state.lock();
            if matches!(*state, TableState::New | TableState::Failed(_)) {
                *state = TableState::Queued;
                queue.waiting.push(Arc::clone(table));
            }
        }
        while let Some(own) = tables.iter().find(|table| table.is_queued()) {
            if queue.is_running {
                group_ended.wait(&mut queue);
                continue;
            }
            let group: Vec<_> = queue.waiting.extract_if(.., |other| other.family == own.family).collect();
            queue.is_running = true;
            let outcomes = MutexGuard::unlocked(&mut queue, || self.ingest_group(&group));
            queue.is_running = false;
            for (table, outcome) in group.iter().zip(outcomes) {
                *table.state.lock() = outcome.map_or_else(TableState::Failed, |()| TableState::Ended);
            }
            group_ended.notify_all();
        }
        tables.iter().try_for_each(|table| match &*table.state.lock() {
            TableState::Failed(error) => Err(error.clone()),
            _ => Ok(()),
        })
    }

    /// Makes finished tables of `segment` pending, so that a chunk record may reference them. Returns false if too many
    /// chunks have pending tables.
    pub(crate) fn add_pending(&self, segment: SegmentId, tables: Vec<Arc<StagedTable>>) -> bool {
        for table in &tables {
            table.keep();
        }
        let mut pending = self.ingestions.pending.lock();
        let own = pending.entry(segment).or_default();
        own.extend(tables);
        own.sort_by_key(|table| table.first);
        pending.len() <= MAX_PENDING_CHUNKS
    }

    /// Returns the segments that have pending tables.
    pub(crate) fn pending_segments(&self) -> Vec<SegmentId> {
        self.ingestions.pending.lock().keys().copied().collect()
    }

    /// Returns the segments that have a pending table whose last ingestion failed.
    pub(crate) fn failed_segments(&self) -> Vec<SegmentId> {
        let pending = self.ingestions.pending.lock();
        let failed = pending.iter().filter(|(_, tables)| tables.iter().any(|table| table.has_failed()));
        failed.map(|(segment, _)| *segment).collect()
    }

    /// Ingests the pending tables of `segments`. They stay pending after a failure. May block on disk I/O.
    pub(crate) fn ingest_pending(&self, segments: &[SegmentId]) -> Result<(), StoreError> {
        let tables = self.pending_tables(segments);
        if tables.is_empty() {
            return Ok(());
        }
        let ingested = self.ingest(&tables);
        self.forget_ended();
        ingested
    }

    /// Ingests the pending tables of `segment`. If that fails, returns the rows from the first table that is left.
    pub(crate) fn uningestible_rows(&self, segment: SegmentId) -> Option<RowSpan> {
        self.ingest_pending(&[segment]).err()?;
        self.pending_tables(&[segment]).first().map(|table| RowSpan { first: table.first, ..RowSpan::ALL })
    }

    /// Deletes the pending tables within `rows` of `segment`. Waits for their ingestion if it has begun, so the caller
    /// must delete those rows from the bulk family afterwards.
    pub(crate) fn discard_pending(&self, segment: SegmentId, rows: RowSpan) {
        // A pending table's last row is unknown.
        let is_within = |table: &Arc<StagedTable>| rows.first <= table.first && rows.last == RowSpan::ALL.last;
        for table in self.pending_tables(&[segment]).into_iter().filter(is_within) {
            let mut queue = self.ingestions.queue.lock();
            self.ingestions.group_ended.wait_while(&mut queue, |_| table.is_queued());
            *table.state.lock() = TableState::Ended;
            drop(queue);
            table.remove();
            self.forget_ended();
        }
    }

    fn pending_tables(&self, segments: &[SegmentId]) -> Vec<Arc<StagedTable>> {
        let pending = self.ingestions.pending.lock();
        segments.iter().filter_map(|segment| pending.get(segment)).flatten().cloned().collect()
    }

    fn forget_ended(&self) {
        self.ingestions.pending.lock().retain(|_, tables| {
            tables.retain(|table| !table.has_ended());
            !tables.is_empty()
        });
    }

    /// Ingests one or more tables of one family, and returns their outcomes.
    fn ingest_group(&self, group: &[Arc<StagedTable>]) -> Vec<Result<(), StoreError>> {
        fail_point!("table-ingesting", |_| vec![
            Err(StoreError::WriteFailed { why: "failpoint".to_owned() });
            group.len()
        ]);
        let (number, paths) = (group[0].family, group.iter().map(|table| table.path.file()).collect());
        let ingest = |family| self.rocks.ingest_external_file_cf_opts(&family, &settings::ingestion(), paths);
        let outcome = match self.bulk(number).map(ingest) {
            // One damaged table, or its damaged neighbour, must not fail the others.
            Some(Err(error)) if is_damage(&error) && group.len() > 1 => {
                return group.chunks(1).flat_map(|single| self.ingest_group(single)).collect();
            }
            Some(ingested) => ingested.map_err(|error| database_failure(self, &error, &group[0].fatal)),
            None => Err(StoreError::WriteFailed { why: format!("bulk column family {number} does not exist") }),
        };
        self.recount_bulk(number);
        if outcome.is_ok() {
            fail_point!("table-ingested");
            for table in group {
                table.remove();
            }
        }
        vec![outcome; group.len()]
    }
}
