//! The rows of a short segment, retained until its commit. A node that crashes discards its unsealed cells, so only
//! these copies outlast a crash of all nodes.

use std::collections::BTreeMap;

use bytes::Bytes;
use cairn_codec::Layout;
use tokio::sync::OwnedSemaphorePermit;

use crate::connection::MemoryBudget;

/// Maximum length of a segment whose rows are retained.
const SEGMENT_LIMIT_BYTES: u64 = 8 << 20;
/// The part of the budget that only the first row of a segment may use, so that a few long files do not displace all
/// short ones.
const FIRST_ROWS_BYTES: usize = 8 << 20;

/// The latest contents of every row that a segment has sent.
#[derive(Default)]
pub(crate) struct RowCopies(BTreeMap<u64, (Bytes, OwnedSemaphorePermit)>);

impl RowCopies {
    /// Reserves the memory for a row of `length` bytes. Returns `None` at either limit.
    pub(super) fn reserve(
        budget: &MemoryBudget,
        layout: &Layout,
        row: u64,
        length: usize,
    ) -> Option<OwnedSemaphorePermit> {
        let end = row.saturating_mul(layout.row_size_bytes() as u64).saturating_add(length as u64);
        if end > SEGMENT_LIMIT_BYTES || (row > 0 && budget.free_bytes() < FIRST_ROWS_BYTES + length) {
            return None;
        }
        // The buffer that the row keeps alive consists of whole cells.
        budget.try_take(length.next_multiple_of(layout.cell_size_bytes()))
    }

    pub(super) fn insert(&mut self, row: u64, data: Bytes, memory: OwnedSemaphorePermit) {
        self.0.insert(row, (data, memory));
    }

    pub(super) fn get(&self, row: u64) -> Option<Bytes> {
        self.0.get(&row).map(|(data, _)| data.clone())
    }
}
