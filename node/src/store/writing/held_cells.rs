use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::store::CellMark;
use crate::store::format::key::Position;

/// The memory that a store's open segments may use for held cells.
pub(crate) struct HoldBudget {
    free: Arc<Semaphore>,
    limit_bytes: usize,
}

/// A cell that is neither logged nor staged yet.
pub(crate) struct HeldCell {
    pub(crate) position: Position,
    pub(crate) mark: CellMark,
    pub(crate) payload_bytes: u64,
    pub(crate) frame: Bytes,
}

/// The ascending cells that a segment keeps in memory until it is known whether they get a table.
#[derive(Default)]
pub(crate) struct HeldCells {
    cells: Vec<HeldCell>,
    /// The number of leading cells that `charge` covers. The other cells belong to the current request.
    charged: usize,
    charge: Option<OwnedSemaphorePermit>,
    /// The charge for cells that were taken but may still wait for the writer thread.
    taken: Option<OwnedSemaphorePermit>,
}

impl HoldBudget {
    pub(crate) fn new(limit_bytes: usize) -> Self {
        let limit_bytes = limit_bytes.min(Semaphore::MAX_PERMITS);
        Self { free: Arc::new(Semaphore::new(limit_bytes)), limit_bytes }
    }

    pub(crate) fn used_bytes(&self) -> usize {
        self.limit_bytes - self.free.available_permits()
    }

    /// Returns true if more than half of the budget is in use.
    pub(crate) fn is_scarce(&self) -> bool {
        self.used_bytes() > self.limit_bytes / 2
    }
}

impl HeldCells {
    /// Returns the position of the first cell, if any.
    pub(crate) fn first(&self) -> Option<Position> {
        self.cells.first().map(|cell| cell.position)
    }

    pub(crate) fn payload_bytes(&self) -> u64 {
        self.cells.iter().map(|cell| cell.payload_bytes).sum()
    }

    /// Adds a cell of the current request. Before the request ends, the caller must call `keep` or `take`.
    pub(crate) fn push(&mut self, cell: HeldCell) {
        self.cells.push(cell);
    }

    /// Charges the cells of the current request to `budget`. Returns false if they do not fit.
    pub(crate) fn keep(&mut self, budget: &HoldBudget) -> bool {
        let added = &mut self.cells[self.charged..];
        // The vector may have twice the capacity that it uses.
        let bytes: usize = added.iter().map(|cell| cell.frame.len() + 2 * size_of::<HeldCell>()).sum();
        let Ok(bytes) = u32::try_from(bytes) else { return false };
        let Ok(permit) = Arc::clone(&budget.free).try_acquire_many_owned(bytes) else { return false };
        for cell in added {
            // A frame is a slice of a receive buffer, and would keep the whole buffer allocated.
            cell.frame = Bytes::copy_from_slice(&cell.frame);
        }
        self.charged = self.cells.len();
        match &mut self.charge {
            Some(charge) => charge.merge(permit),
            None => self.charge = Some(permit),
        }
        true
    }

    /// Removes all cells. They stay charged until `release_taken`.
    pub(crate) fn take(&mut self) -> Vec<HeldCell> {
        self.charged = 0;
        if let Some(charge) = self.charge.take() {
            self.taken = Some(charge);
        }
        std::mem::take(&mut self.cells)
    }

    /// Returns the memory of the cells that `take` removed to the budget.
    pub(crate) fn release_taken(&mut self) {
        self.taken = None;
    }
}
