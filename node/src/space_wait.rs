//! Retries of client writes on a full node, while the masters free space by deleting history.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use crate::store::StoreError;

/// Maximum time that one write waits for space. It ends before a relaying node or the client considers this node hung.
const MAX_SPACE_WAIT: Duration = Duration::from_secs(15);
/// Delay between two tries. Free space is polled, because compactions and other programs free it without notice.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// The node-wide conditions under which writes wait for space.
pub(crate) struct SpaceWaitPolicy {
    reclaims_space: watch::Sender<bool>,
    has_waited: AtomicBool,
    stop: CancellationToken,
}

impl SpaceWaitPolicy {
    /// Creates a policy under which no write waits until a heartbeat allows it, or after `stop` is cancelled.
    pub(crate) fn new(stop: CancellationToken) -> Self {
        Self { reclaims_space: watch::Sender::new(false), has_waited: AtomicBool::new(false), stop }
    }

    /// Stores the flag of the latest heartbeat.
    pub(crate) fn set_reclaims_space(&self, reclaims_space: bool) {
        self.reclaims_space.send_replace(reclaims_space);
    }

    /// Returns whether a write has waited for space since the last call.
    pub(crate) fn take_has_waited(&self) -> bool {
        self.has_waited.swap(false, Ordering::Relaxed)
    }

    /// Calls `write` again while it fails with `NoSpace` and `session` may wait. Returns the last result.
    pub(crate) async fn retry<T, Write>(
        &self,
        session: &CancellationToken,
        mut write: impl FnMut() -> Write,
    ) -> Result<T, StoreError>
    where
        Write: Future<Output = Result<T, StoreError>>,
    {
        let mut deadline = None;
        loop {
            match write().await {
                Err(StoreError::NoSpace { .. })
                    if self.pause(session, *deadline.get_or_insert_with(|| Instant::now() + MAX_SPACE_WAIT)).await => {}
                result => return result,
            }
        }
    }

    /// Waits until the next try. Returns false if the write must fail instead.
    async fn pause(&self, session: &CancellationToken, deadline: Instant) -> bool {
        let mut reclaims_space = self.reclaims_space.subscribe();
        if Instant::now() >= deadline || !*reclaims_space.borrow() {
            return false;
        }
        self.has_waited.store(true, Ordering::Relaxed);
        tokio::select! {
            () = self.stop.cancelled() => false,
            () = session.cancelled() => false,
            // The write gets a last try, because the deletion of the last history may have freed enough space.
            _ = reclaims_space.wait_for(|reclaims| !reclaims) => true,
            () = sleep(RETRY_INTERVAL) => true,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::ready;
    use std::time::Duration;

    use tokio::time::Instant;
    use tokio_util::sync::CancellationToken;

    use super::{MAX_SPACE_WAIT, SpaceWaitPolicy};
    use crate::store::StoreError;

    fn no_space() -> StoreError {
        StoreError::NoSpace { why: "storage limit reached".to_owned() }
    }

    fn policy(reclaims_space: bool) -> SpaceWaitPolicy {
        let policy = SpaceWaitPolicy::new(CancellationToken::new());
        policy.set_reclaims_space(reclaims_space);
        policy
    }

    #[tokio::test(start_paused = true)]
    async fn each_write_waits_up_to_the_time_limit() {
        let (policy, session, begun) = (policy(true), CancellationToken::new(), Instant::now());
        let succeeds_later = || ready(if begun.elapsed() < MAX_SPACE_WAIT / 2 { Err(no_space()) } else { Ok(()) });
        policy.retry(&session, succeeds_later).await.unwrap();
        let refused = policy.retry(&session, || ready(Err::<(), _>(no_space()))).await;
        assert!(matches!(refused, Err(StoreError::NoSpace { .. })), "{refused:?}");
        assert_eq!(begun.elapsed(), MAX_SPACE_WAIT / 2 + MAX_SPACE_WAIT);
        assert_eq!([policy.take_has_waited(), policy.take_has_waited()], [true, false]);
    }

    #[tokio::test(start_paused = true)]
    async fn write_waits_only_for_space_that_the_masters_can_free() {
        let (session, begun) = (CancellationToken::new(), Instant::now());
        for (reclaims_space, error) in [(false, no_space()), (true, StoreError::TooManyOpenSegments { limit: 1 })] {
            policy(reclaims_space).retry(&session, || ready(Err::<(), _>(error.clone()))).await.unwrap_err();
        }
        assert_eq!(begun.elapsed(), Duration::ZERO);
    }
}
