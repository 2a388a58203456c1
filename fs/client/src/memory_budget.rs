use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// A memory limit shared by all users of a client. Callers wait while it is exhausted.
#[derive(Debug)]
pub(crate) struct MemoryBudget {
    free: Arc<Semaphore>,
    limit: u32,
}

impl MemoryBudget {
    pub(crate) fn new(limit_bytes: usize) -> Self {
        let limit = u32::try_from(limit_bytes).unwrap_or(u32::MAX).max(1);
        Self { free: Arc::new(Semaphore::new(limit as usize)), limit }
    }

    /// Waits for `bytes` of the budget. A request above the limit acquires the whole budget.
    pub(crate) async fn take(&self, bytes: usize) -> OwnedSemaphorePermit {
        let taken = Arc::clone(&self.free).acquire_many_owned(self.clamp(bytes)).await;
        taken.expect("the budget is never closed")
    }

    /// Acquires `bytes` if they are available immediately.
    pub(crate) fn try_take(&self, bytes: usize) -> Option<OwnedSemaphorePermit> {
        Arc::clone(&self.free).try_acquire_many_owned(self.clamp(bytes)).ok()
    }

    fn clamp(&self, bytes: usize) -> u32 {
        u32::try_from(bytes).unwrap_or(u32::MAX).min(self.limit)
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::MemoryBudget;

    #[tokio::test]
    async fn exhausted_budget_makes_callers_wait() {
        let budget = MemoryBudget::new(10);
        let most = budget.take(8).await;
        assert!(budget.try_take(4).is_none());
        let mut waiting = Box::pin(budget.take(4));
        assert!(waiting.as_mut().now_or_never().is_none());
        drop(most);
        assert_eq!(waiting.await.num_permits(), 4);
    }

    #[tokio::test]
    async fn request_above_the_limit_takes_the_whole_budget() {
        assert_eq!(MemoryBudget::new(10).take(usize::MAX).await.num_permits(), 10);
    }
}
