//! Retries of client writes on a full node, while the masters free space by deleting history.

use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use crate::store::StoreError;

/// Maximum total time that one request waits for space.
const MAX_SPACE_WAIT: Duration = Duration::from_secs(20);
/// Delay between two tries. Free space is polled, because compactions and other programs free it without notice.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// The node-wide conditions under which writes wait for space.
pub(crate) struct SpaceWaitPolicy {
    reclaims_space: watch::Sender<bool>,
    stop: CancellationToken,
}

/// The remaining time that one request may wait for space.
pub(crate) struct SpaceWait<'a> {
    policy: &'a SpaceWaitPolicy,
    session: &'a CancellationToken,
    remaining: Duration,
}

impl SpaceWaitPolicy {
    /// Creates a policy under which no write waits until a heartbeat allows it, or after `stop` is cancelled.
    pub(crate) fn new(stop: CancellationToken) -> Self {
        Self { reclaims_space: watch::Sender::new(false), stop }
    }

    /// Stores the flag of the latest heartbeat.
    pub(crate) fn set_reclaims_space(&self, reclaims_space: bool) {
        self.reclaims_space.send_replace(reclaims_space);
    }

    /// Returns the time budget for one request of `session`.
    pub(crate) fn begin<'a>(&'a self, session: &'a CancellationToken) -> SpaceWait<'a> {
        SpaceWait { policy: self, session, remaining: MAX_SPACE_WAIT }
    }
}

impl SpaceWait<'_> {
    /// Calls `write` again while it fails with `NoSpace` and the request may wait. Returns the last result.
    pub(crate) async fn retry<T, Write>(&mut self, mut write: impl FnMut() -> Write) -> Result<T, StoreError>
    where
        Write: Future<Output = Result<T, StoreError>>,
    {
        loop {
            match write().await {
                Err(StoreError::NoSpace { .. }) if self.pause().await => {}
                result => return result,
            }
        }
    }

    /// Waits until the next try. Returns false if the write must fail instead.
    async fn pause(&mut self) -> bool {
        let mut reclaims_space = self.policy.reclaims_space.subscribe();
        if self.remaining.is_zero() || !*reclaims_space.borrow() {
            return false;
        }
        let begun = Instant::now();
        tokio::select! {
            () = self.policy.stop.cancelled() => return false,
            () = self.session.cancelled() => return false,
            // The write gets a last try, because the deletion of the last history may have freed enough space.
            _ = reclaims_space.wait_for(|reclaims| !reclaims) => {}
            () = sleep(RETRY_INTERVAL.min(self.remaining)) => {}
        }
        self.remaining = self.remaining.saturating_sub(begun.elapsed());
        true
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
    async fn writes_of_one_request_share_the_time_limit() {
        let (policy, session, begun) = (policy(true), CancellationToken::new(), Instant::now());
        let mut wait = policy.begin(&session);
        let succeeds_later = || ready(if begun.elapsed() < MAX_SPACE_WAIT / 2 { Err(no_space()) } else { Ok(()) });
        wait.retry(succeeds_later).await.unwrap();
        let refused = wait.retry(|| ready(Err::<(), _>(no_space()))).await;
        assert!(matches!(refused, Err(StoreError::NoSpace { .. })), "{refused:?}");
        assert_eq!(begun.elapsed(), MAX_SPACE_WAIT);
    }

    #[tokio::test(start_paused = true)]
    async fn write_waits_only_for_space_that_the_masters_can_free() {
        let (session, begun) = (CancellationToken::new(), Instant::now());
        for (reclaims_space, error) in [(false, no_space()), (true, StoreError::TooManyOpenSegments { limit: 1 })] {
            policy(reclaims_space).begin(&session).retry(|| ready(Err::<(), _>(error.clone()))).await.unwrap_err();
        }
        assert_eq!(begun.elapsed(), Duration::ZERO);
    }
}
