//! Retries of client writes on a full node, while the masters free deleted data or history.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use cairn_proto::SPACE_WAIT_LIMIT;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use crate::store::StoreError;

/// Maximum time that a write waits after its start or the last announcement of delays. It ends before a relaying node
/// or the client considers this node hung.
const MAX_SPACE_WAIT: Duration = Duration::from_secs(15);
/// Delay between two tries. Free space is polled, because compactions and other programs free it without notice.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// Number of refusals that end a wait. The first may predate a deletion; the second follows the report of the wait.
const FINAL_REFUSALS: u64 = 2;

/// The state that the master's heartbeats set.
#[derive(Debug, Clone, Copy, Default)]
struct Outlook {
    reclaims_space: bool,
    /// Whether the master decides `reclaims_space` again when a write waits.
    is_reconsidered: bool,
    /// The number of heartbeats without `reclaims_space`.
    refusals: u64,
    last_delay: Option<Instant>,
}

impl Outlook {
    /// Returns whether a write may still wait at `now`. It began to wait at `begun`, after `refusals` refusals.
    fn allows_wait(&self, (begun, refusals): (Instant, u64), now: Instant) -> bool {
        let renewed = self.last_delay.map_or(begun, |delay| delay.max(begun));
        let is_undecided = self.is_reconsidered && self.refusals < refusals + FINAL_REFUSALS;
        (self.reclaims_space || is_undecided) && now < (renewed + MAX_SPACE_WAIT).min(begun + SPACE_WAIT_LIMIT)
    }
}

/// The node-wide conditions under which writes wait for space.
pub(crate) struct SpaceWaitPolicy {
    outlook: Mutex<Outlook>,
    has_waited: AtomicBool,
    stop: CancellationToken,
}

impl SpaceWaitPolicy {
    /// Creates a policy under which no write waits until a heartbeat allows it, or after `stop` is cancelled.
    pub(crate) fn new(stop: CancellationToken) -> Self {
        Self { outlook: Mutex::default(), has_waited: AtomicBool::new(false), stop }
    }

    /// Stores the flags of the latest heartbeat.
    pub(crate) fn record_heartbeat(&self, reclaims_space: bool, delays_writes: Option<bool>) {
        let mut outlook = self.outlook.lock();
        *outlook = Outlook {
            reclaims_space,
            is_reconsidered: delays_writes.is_some(),
            refusals: outlook.refusals + u64::from(!reclaims_space),
            last_delay: if delays_writes == Some(true) { Some(Instant::now()) } else { outlook.last_delay },
        };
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
        let mut start = None;
        loop {
            match write().await {
                Err(StoreError::NoSpace { .. }) if self.pause(session, &mut start).await => {}
                result => return result,
            }
        }
    }

    /// Waits until the next try. Returns false if the write must fail instead.
    async fn pause(&self, session: &CancellationToken, start: &mut Option<(Instant, u64)>) -> bool {
        {
            let (outlook, now) = (self.outlook.lock(), Instant::now());
            if !outlook.allows_wait(*start.get_or_insert((now, outlook.refusals)), now) {
                return false;
            }
            self.has_waited.store(true, Ordering::Relaxed);
        }
        tokio::select! {
            () = self.stop.cancelled() => false,
            () = session.cancelled() => false,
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

    use super::{MAX_SPACE_WAIT, SPACE_WAIT_LIMIT, SpaceWaitPolicy};
    use crate::store::StoreError;

    fn no_space() -> StoreError {
        StoreError::NoSpace { why: "storage limit reached".to_owned() }
    }

    fn policy(reclaims_space: bool) -> SpaceWaitPolicy {
        let policy = SpaceWaitPolicy::new(CancellationToken::new());
        policy.record_heartbeat(reclaims_space, None);
        policy
    }

    #[tokio::test(start_paused = true)]
    async fn heartbeats_end_or_extend_the_wait() {
        let second = Duration::from_secs(1);
        for (reclaims, delays, wait) in
            [(false, false, 2 * second), (true, false, MAX_SPACE_WAIT), (true, true, SPACE_WAIT_LIMIT)]
        {
            let (policy, session, begun) = (policy(false), CancellationToken::new(), Instant::now());
            policy.record_heartbeat(false, Some(false));
            let mut write = std::pin::pin!(policy.retry(&session, || ready(Err::<(), _>(no_space()))));
            while tokio::time::timeout(second, &mut write).await.is_err() {
                policy.record_heartbeat(reclaims, Some(delays));
            }
            assert_eq!(begun.elapsed().as_secs(), wait.as_secs());
        }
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
