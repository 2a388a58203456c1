//! The memory limit for the buffered rows of all open files.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering, fence};

use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};

/// The accounting unit.
const UNIT_BYTES: usize = 4096;
/// A file may hold this many times the memory that is still free. One file thus gets 80 % of the budget, several get
/// equal shares, and some memory remains for the next.
const SHARE_PER_FREE_BYTE: usize = 4;
/// A file may hold this much as long as any memory is free.
const LEAST_SHARE_BYTES: usize = 1 << 20;

/// The memory budget that all write sessions share. A task that waits for memory must hold none, so that other tasks
/// can always make progress.
#[derive(Debug)]
pub(crate) struct RowBudget {
    units: Arc<Semaphore>,
    limit_units: usize,
    waiting: AtomicUsize,
    short: Notify,
}

/// One file's reservation from the row budget, released on drop.
#[derive(Debug)]
pub(super) struct RowMemory {
    budget: Arc<RowBudget>,
    units: OwnedSemaphorePermit,
}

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

    /// Returns true if a file that holds `bytes` should release some for other files.
    pub(super) fn reclaims_from(&self, bytes: usize) -> bool {
        bytes > self.share_bytes() || (bytes > 0 && self.has_waiters())
    }

    fn share_bytes(&self) -> usize {
        let share = self.units.available_permits() * UNIT_BYTES * SHARE_PER_FREE_BYTE;
        share.max(LEAST_SHARE_BYTES).min(self.limit_units * UNIT_BYTES)
    }

    /// Returns true if a task is waiting for memory.
    fn has_waiters(&self) -> bool {
        self.waiting.load(Ordering::Acquire) > 0
    }

    /// Waits until a file is refused memory, or a file becomes idle while a task is waiting.
    pub(super) async fn wait_for_shortage(&self) {
        self.short.notified().await;
    }

    /// Signals that a file has become idle, so that its buffered rows can be evicted.
    pub(crate) fn notify_idle(&self) {
        // With the fence of a new waiter, either this call sees the waiter, or the reclaimer sees the file unlocked.
        fence(Ordering::SeqCst);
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
    /// Creates an empty reservation.
    pub(super) fn new(budget: Arc<RowBudget>) -> Self {
        let units = Arc::clone(&budget.units).try_acquire_many_owned(0).expect("the semaphore is never closed");
        Self { budget, units }
    }

    /// Grows to at least `bytes` without waiting. Returns false if the memory is not free, or if several rows would
    /// exceed the file's share. No memory is free while a task waits.
    pub(super) fn try_grow_to(&mut self, bytes: usize, is_one_row: bool) -> bool {
        let held_bytes = self.units.num_permits() * UNIT_BYTES;
        if bytes <= held_bytes {
            return true;
        }
        let missing = self.budget.units_of(bytes) - self.budget.units_of(held_bytes);
        if (is_one_row || bytes <= self.budget.share_bytes())
            && let Ok(more) = Arc::clone(&self.budget.units).try_acquire_many_owned(missing)
        {
            self.units.merge(more);
            return true;
        }
        self.budget.short.notify_one();
        false
    }

    /// Releases the reservation, and waits for one of `bytes`.
    pub(super) async fn wait_for(&mut self, bytes: usize) {
        self.shrink_to(0);
        let _waiting = WaiterGuard::enter(&self.budget);
        let units = Arc::clone(&self.budget.units).acquire_many_owned(self.budget.units_of(bytes)).await;
        self.units = units.expect("the semaphore is never closed");
    }

    /// Releases all memory beyond `bytes`.
    pub(super) fn shrink_to(&mut self, bytes: usize) {
        let needed = self.budget.units_of(bytes) as usize;
        debug_assert!(needed <= self.units.num_permits(), "memory must be reserved before it is used");
        drop(self.units.split(self.units.num_permits().saturating_sub(needed)));
    }
}

/// A guard that counts one waiting task, and decrements the count even on cancellation.
struct WaiterGuard<'a>(&'a RowBudget);

impl<'a> WaiterGuard<'a> {
    fn enter(budget: &'a RowBudget) -> Self {
        budget.waiting.fetch_add(1, Ordering::AcqRel);
        fence(Ordering::SeqCst);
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
    use super::{Arc, RowBudget, RowMemory};

    fn two_files(limit_bytes: usize) -> [RowMemory; 2] {
        let budget = Arc::new(RowBudget::new(limit_bytes));
        [Arc::clone(&budget), budget].map(RowMemory::new)
    }

    #[tokio::test]
    async fn released_memory_goes_to_a_waiter() {
        let [mut first, mut second] = two_files(8 << 10);
        assert!(first.try_grow_to(8 << 10, true));
        let mut waiter = std::pin::pin!(second.wait_for(8 << 10));
        assert!(futures_util::poll!(waiter.as_mut()).is_pending());
        assert!(first.budget.reclaims_from(1));
        first.shrink_to(4 << 10);
        assert!(!first.try_grow_to(8 << 10, true));
        first.shrink_to(0);
        waiter.await;
        assert!(!first.budget.reclaims_from(1));
    }

    #[test]
    fn a_row_larger_than_the_budget_takes_all_of_it() {
        let [mut first, mut second] = two_files(8 << 10);
        assert!(first.try_grow_to(16 << 10, true));
        assert!(!first.try_grow_to(32 << 10, false));
        assert!(!second.try_grow_to(1, true));
        drop(first);
        assert!(second.try_grow_to(8 << 10, true));
    }
}
