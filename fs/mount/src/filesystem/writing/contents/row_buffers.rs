//! The buffered rows of one file, their memory, and the order in which they are evicted. No I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use cairn_codec::Digest;

use super::patches::Patches;
use crate::filesystem::writing::row_budget::{RowBudget, RowMemory};

/// A buffered row counts as at least 1/`LARGEST_EXPANSION` of a whole row. That limits the data that commits and an
/// unmount still have to send, and for which the nodes need space.
const LARGEST_EXPANSION: usize = 8;

/// The stored version of a buffered row.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Base {
    /// Its `length` bytes fill the gaps between the patches.
    Unread { length: usize },
    /// None of its bytes are needed: the gaps are zeros. `digest` is its part of the file's digest.
    Superseded { digest: Digest },
}

impl Base {
    /// The base of a row that is not stored.
    pub(super) const NONE: Self = Self::Superseded { digest: Digest::ZERO };
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RowState {
    /// The row equals its stored version.
    Clean,
    Dirty,
    /// The row is dirty, and its writer has filled it.
    Complete,
}

#[derive(Debug)]
pub(super) struct BufferedRow {
    pub(super) patches: Patches,
    pub(super) base: Base,
    pub(super) state: RowState,
    /// Increases with the time at which the row became clean or dirty.
    sequence: u64,
    least_bytes: usize,
}

impl BufferedRow {
    fn charged_bytes(&self) -> usize {
        self.patches.memory_bytes().max(self.least_bytes)
    }
}

/// The buffered rows of a file. A caller reserves memory before it adds or enlarges a row.
#[derive(Debug)]
pub(super) struct RowBuffers {
    rows: BTreeMap<u64, BufferedRow>,
    /// The sequence numbers and row numbers of the clean rows, and of all others.
    clean: BTreeSet<(u64, u64)>,
    dirty: BTreeSet<(u64, u64)>,
    next_sequence: u64,
    charged_bytes: usize,
    memory: RowMemory,
}

impl RowBuffers {
    pub(super) fn new(budget: Arc<RowBudget>) -> Self {
        let (rows, clean, dirty) = Default::default();
        Self { rows, clean, dirty, next_sequence: 0, charged_bytes: 0, memory: RowMemory::new(budget) }
    }

    pub(super) fn get(&self, row: u64) -> Option<&BufferedRow> {
        self.rows.get(&row)
    }

    pub(super) const fn charged_bytes(&self) -> usize {
        self.charged_bytes
    }

    pub(super) fn is_dirty(&self, row: u64) -> bool {
        self.get(row).is_some_and(|buffered| buffered.state != RowState::Clean)
    }

    pub(super) fn dirty_count(&self) -> usize {
        self.dirty.len()
    }

    /// Returns the dirty rows and their bases, in the order of the file.
    pub(super) fn dirty_rows(&self) -> Vec<(u64, Base)> {
        let dirty = self.rows.iter().filter(|(_, buffered)| buffered.state != RowState::Clean);
        dirty.map(|(row, buffered)| (*row, buffered.base)).collect()
    }

    pub(super) fn oldest_dirty(&self) -> Option<u64> {
        self.dirty.first().map(|(_, row)| *row)
    }

    /// Reserves memory so that the patches of `row` can use `bytes`. Returns false if the file must first evict a row
    /// or, if it has none, wait.
    pub(super) fn try_reserve(&mut self, row: u64, bytes: usize, row_size: usize) -> bool {
        let others = self.charged_bytes - self.get(row).map_or(0, BufferedRow::charged_bytes);
        self.memory.try_grow_to(others + bytes.max(row_size / LARGEST_EXPANSION), others == 0)
    }

    /// Waits for the memory of the file's first row.
    pub(super) async fn reserve_first(&mut self, bytes: usize, row_size: usize) {
        debug_assert!(self.rows.is_empty(), "a file that waits for memory must hold none");
        self.memory.wait_for(bytes.max(row_size / LARGEST_EXPANSION)).await;
    }

    /// Adds `row` as a clean row without patches, unless it is buffered.
    pub(super) fn add(&mut self, row: u64, base: Base, row_size: usize) {
        if !self.rows.contains_key(&row) {
            let (sequence, least_bytes) = (self.next_sequence, row_size / LARGEST_EXPANSION);
            let (patches, state) = (Patches::default(), RowState::Clean);
            self.rows.insert(row, BufferedRow { patches, base, state, sequence, least_bytes });
            self.clean.insert((sequence, row));
            self.charged_bytes += least_bytes;
        }
    }

    /// Changes a row, and releases the memory that the file does not use. Returns false if the row is not buffered.
    pub(super) fn update(&mut self, row: u64, change: impl FnOnce(&mut BufferedRow)) -> bool {
        let Some(buffered) = self.rows.get_mut(&row) else { return false };
        let was_clean = buffered.state == RowState::Clean;
        self.charged_bytes -= buffered.charged_bytes();
        change(buffered);
        self.charged_bytes += buffered.charged_bytes();
        if was_clean != (buffered.state == RowState::Clean) {
            let (from, to) =
                if was_clean { (&mut self.clean, &mut self.dirty) } else { (&mut self.dirty, &mut self.clean) };
            from.remove(&(buffered.sequence, row));
            buffered.sequence = self.next_sequence;
            to.insert((buffered.sequence, row));
            self.next_sequence += 1;
        }
        self.memory.shrink_to(self.charged_bytes);
        true
    }

    /// Drops the buffers of `rows`.
    pub(super) fn remove(&mut self, rows: Range<u64>) {
        self.remove_if(rows, |_| true);
    }

    pub(super) fn clear(&mut self) {
        self.remove(0..u64::MAX);
    }

    /// Keeps only the latest `count` rows that need no stored bytes. All rows must be clean.
    pub(super) fn keep_latest(&mut self, count: usize) {
        debug_assert!(self.dirty.is_empty(), "a commit has sent all rows");
        self.remove_if(0..u64::MAX, |buffered| matches!(buffered.base, Base::Unread { .. }));
        if let Some(&(newest_dropped, _)) = self.clean.iter().nth_back(count) {
            self.remove_if(0..u64::MAX, |buffered| buffered.sequence <= newest_dropped);
        }
    }

    fn remove_if(&mut self, rows: Range<u64>, is_removed: impl Fn(&BufferedRow) -> bool) {
        for (row, buffered) in self.rows.extract_if(rows, |_, buffered| is_removed(buffered)) {
            self.clean.remove(&(buffered.sequence, row));
            self.dirty.remove(&(buffered.sequence, row));
            self.charged_bytes -= buffered.charged_bytes();
        }
        self.memory.shrink_to(self.charged_bytes);
    }

    /// Returns the run of complete rows that contains `row`, if that is complete.
    pub(super) fn complete_run(&self, row: u64) -> Option<Range<u64>> {
        let first = (0..=row).rev().take_while(|row| self.is_complete(*row)).last()?;
        let last = (row..u64::MAX).take_while(|row| self.is_complete(*row)).last()?;
        Some(first..last + 1)
    }

    /// Chooses the row to evict: a clean one, or else `next_in_order`, which adds no extent, or else the oldest. An
    /// incomplete row at the end of a run is probably still being written, so it does not count as next in order.
    pub(super) fn victim(&self, next_in_order: Option<u64>) -> Option<u64> {
        let is_passed = |row: &u64| self.is_complete(*row) || (self.is_dirty(*row) && self.is_dirty(row + 1));
        self.clean
            .first()
            .map(|(_, row)| *row)
            .or_else(|| next_in_order.filter(is_passed))
            .or_else(|| self.oldest_dirty())
    }

    fn is_complete(&self, row: u64) -> bool {
        self.get(row).is_some_and(|buffered| buffered.state == RowState::Complete)
    }
}
