//! The memory limit for the buffered rows of all open files.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};

/// The accounting unit. Buffers grow by whole cells, and cell sizes are multiples of this unit.
const UNIT_BYTES: usize = 4096;

/// The memory budget that all write sessions share. A task that waits for memory must hold none, so that other tasks
/// can always make progress.
#[derive(Debug)]
pub(crate) struct RowBudget {
    units: Arc<Semaphore>,
    limit_units: usize,
    waiting: AtomicUsize,
    short: Notify,
}

/// A reservation from the row budget, released on drop.
#[derive(Debug)]
pub(crate) struct RowMemory(OwnedSemaphorePermit);

impl RowBudget {
    pub(crate) fn new(limit_bytes: usize) -> Self {
        let limit_units = (limit_bytes / UNIT_BYTES).clamp(1, Semaphore::MAX_PERMITS.min(u32::MAX as usize));
        Self {
            units: Arc::new(Semaphore::new(limit_units)),
            limit_units,
            waiting: AtomicUsize::new(0),
            short: Notify::new(),
        }
    }

    /// Reserves `bytes` without waiting. Returns `None` if the memory is not available or another task is waiting.
    pub(super) fn try_take(&self, bytes: usize) -> Option<RowMemory> {
        if self.has_waiters() {
            return None;
        }
        self.units.clone().try_acquire_many_owned(self.units_of(bytes)).ok().map(RowMemory)
    }

    /// Reserves `bytes`, waiting if necessary. The caller must not hold a reservation.
    pub(crate) async fn take(&self, bytes: usize) -> RowMemory {
        if let Some(memory) = self.try_take(bytes) {
            return memory;
        }
        let _waiting = WaiterGuard::enter(self);
        let permit = self.units.clone().acquire_many_owned(self.units_of(bytes)).await;
        RowMemory(permit.expect("the semaphore is never closed"))
    }

    /// Returns true if a task is waiting for memory.
    pub(crate) fn has_waiters(&self) -> bool {
        self.waiting.load(Ordering::Acquire) > 0
    }

    /// Waits until a task starts waiting for memory, or a file becomes idle while a task is waiting.
    pub(super) async fn wait_for_shortage(&self) {
        self.short.notified().await;
    }

    /// Signals that a file has become idle, so that its buffered row can be evicted.
    pub(crate) fn notify_idle(&self) {
        if self.has_waiters() {
            self.short.notify_one();
        }
    }

    /// Converts bytes to units. A request larger than the budget is capped at the whole budget.
    fn units_of(&self, bytes: usize) -> u32 {
        u32::try_from(bytes.div_ceil(UNIT_BYTES).min(self.limit_units)).expect("the limit fits in 32 bits")
    }
}

impl RowMemory {
    pub(crate) fn add(&mut self, more: Self) {
        self.0.merge(more.0);
    }
}

/// A guard that counts one waiting task, and decrements the count even on cancellation.
struct WaiterGuard<'a>(&'a RowBudget);

impl<'a> WaiterGuard<'a> {
    fn enter(budget: &'a RowBudget) -> Self {
        budget.waiting.fetch_add(1, Ordering::AcqRel);
        budget.short.notify_one();
        Self(budget)
    }
}

impl Drop for WaiterGuard<'_> {
    fn drop(&mut self) {
        self.0.waiting.fetch_sub(1, Ordering::AcqRel);
    }
}

#[cfg(test)]
mod tests {
    use super::RowBudget;

    #[tokio::test]
    async fn released_memory_goes_to_a_waiter() {
        let budget = RowBudget::new(8 << 10);
        let all = budget.take(8 << 10).await;
        assert!(budget.try_take(1).is_none());
        let waiter = budget.take(4 << 10);
        tokio::pin!(waiter);
        assert!(futures_util::poll!(waiter.as_mut()).is_pending());
        assert!(budget.has_waiters());
        drop(all);
        waiter.await;
        assert!(!budget.has_waiters());
    }

    #[tokio::test]
    async fn a_row_larger_than_the_budget_takes_all_of_it() {
        let budget = RowBudget::new(8 << 10);
        let all = budget.take(1 << 20).await;
        assert!(budget.try_take(1).is_none());
        drop(all);
        assert!(budget.try_take(8 << 10).is_some());
    }
}
