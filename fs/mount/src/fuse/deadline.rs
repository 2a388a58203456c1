//! Decides when a request has waited too long. The deadline measures the time without progress.

use std::sync::Arc;
use std::time::Duration;

use cairn_client::{ClientError, OnOutage, RequestContext};
use futures_util::FutureExt;
use futures_util::future::OptionFuture;
use tokio::time::{Instant, sleep, sleep_until};

use crate::filesystem::{FsError, StoreActivity, is_being_killed};

/// The divisor of the deadline that gives the shared wait of requests in a long outage: 5 s of 30 s.
const RETRY_FRACTION: u32 = 6;
/// The divisor of the deadline that gives the period of immediate failures after each shared wait: 1 s of 30 s. A
/// waiting request checks for an outage at the same interval.
const FAIL_FRACTION: u32 = 30;
/// The minimum delay of a failure, which rate-limits a program that retries in a loop.
const MIN_FAILURE_DELAY: Duration = Duration::from_millis(2);
/// The interval at which a waiting request checks whether its caller is being killed. The kernel's interrupt is no
/// substitute: it is sent once, for any signal, so a later SIGKILL would go unnoticed.
const KILL_CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// Time for which a killed program waits while the masters respond, so that its data is usually stored when it is gone.
const KILL_GRACE_PERIOD: Duration = Duration::from_secs(5);
/// A longer write timeout could overflow the clock.
const MAX_WRITE_TIMEOUT: Duration = Duration::from_hours(365 * 24);

/// The deadline of a mount's requests.
#[derive(Debug, Clone)]
pub(super) struct Deadline {
    limit: Duration,
    /// Replaces `limit` for writes and commits, which have none without it.
    write_timeout: Option<Duration>,
    /// Limits the total time of every request, because the kernel would abort the mount.
    reply_limit: Option<Duration>,
    activity: Arc<dyn StoreActivity>,
}

/// The way a request fails when no master is reachable.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum OutagePolicy {
    /// The request gets its full timeout, because its failure loses data or it blocks no other request.
    FullTimeout,
    /// The request shares its deadline, because the kernel queues other callers behind it. A failed request has no
    /// effect.
    FailAsUnreachable,
    /// The request shares its deadline, because the kernel queues other callers behind it. A master may have received
    /// it, so its outcome is unknown.
    FailAsTimeout,
}

impl OutagePolicy {
    fn of(operation: &str) -> Self {
        match operation {
            "lookup" | "open" | "create" | "readdir" | "readdirplus" => Self::FailAsUnreachable,
            "mknod" | "link" | "symlink" | "mkdir" | "rmdir" | "unlink" | "rename" | "setattr" | "fsyncdir" => {
                Self::FailAsTimeout
            }
            _ => Self::FullTimeout,
        }
    }
}

impl Deadline {
    pub(super) fn new(limit: Duration, activity: Arc<dyn StoreActivity>) -> Self {
        Self { limit, write_timeout: None, reply_limit: None, activity }
    }

    pub(super) fn with_write_timeout(self, timeout: Option<Duration>) -> Self {
        Self { write_timeout: timeout.map(|timeout| timeout.min(MAX_WRITE_TIMEOUT)), ..self }
    }

    pub(super) fn with_reply_limit(self, reply_limit: Option<Duration>) -> Self {
        Self { reply_limit, ..self }
    }

    /// Waits until a request that started at `begun` is overdue, and returns the error for its caller. A request that
    /// waits for outages has only the write timeout and the reply limit.
    pub(super) async fn expired(&self, operation: &str, begun: Instant, context: &RequestContext) -> FsError {
        let limit = if context.on_outage == OnOutage::Wait { self.write_timeout } else { Some(self.limit) };
        let stalled =
            limit.map(|limit| async move { Self { limit, ..self.clone() }.stalled(operation, begun, context).await });
        let at_limit = self.reply_limit.map(|limit| sleep_until(begun + limit).map(move |()| passed(limit)));
        tokio::select! {
            Some(error) = OptionFuture::from(stalled) => error,
            Some(error) = OptionFuture::from(at_limit) => error,
            else => std::future::pending().await,
        }
    }

    /// Waits until `thread` is being killed. Never completes for an unknown thread.
    pub(super) async fn killed(&self, thread: u32, begun: Instant) {
        loop {
            sleep(if thread == 0 { MAX_WRITE_TIMEOUT } else { KILL_CHECK_INTERVAL }).await;
            let is_outage = self.activity.outage_since().is_some();
            if (is_outage || begun.elapsed() >= KILL_GRACE_PERIOD) && is_being_killed(thread) {
                return;
            }
        }
    }

    /// Waits until a request has made no progress for `limit`, or shares the deadline of an outage.
    async fn stalled(&self, operation: &str, begun: Instant, context: &RequestContext) -> FsError {
        let timed_out = passed(self.limit);
        let mut end = begun + self.limit;
        let activity = &self.activity;
        let outage_policy = OutagePolicy::of(operation);
        let mut waiting_since = begun;
        loop {
            let (now, outage, is_transferring) = (Instant::now(), activity.outage_since(), context.is_transferring());
            if is_transferring {
                waiting_since = now;
            }
            let shared = outage.filter(|_| outage_policy != OutagePolicy::FullTimeout && !is_transferring);
            let shared_end =
                shared.map(|since| shared_end(self.limit, since, waiting_since).max(begun + MIN_FAILURE_DELAY));
            if shared_end.is_some_and(|end| end <= now) {
                return if outage_policy == OutagePolicy::FailAsTimeout { timed_out } else { unreachable_error() };
            }
            if end <= now {
                match last_progress(activity.last_transfer(), outage, is_transferring) {
                    Some(progress) if now < progress + self.limit => end = progress + self.limit,
                    _ => return timed_out,
                }
            }
            let next_check = end.min(now + self.limit / FAIL_FRACTION);
            sleep_until(shared_end.map_or(next_check, |end| end.min(next_check))).await;
            // A check is this late only if the process was paused, which must not count against the cluster.
            let late = next_check.elapsed();
            if late > self.limit / RETRY_FRACTION {
                end += late + self.limit / FAIL_FRACTION;
            }
        }
    }
}

fn passed(limit: Duration) -> FsError {
    FsError::DeadlinePassed { deadline_ms: limit.as_millis().try_into().unwrap_or(u64::MAX) }
}

fn unreachable_error() -> FsError {
    ClientError::Unavailable { what: "serve the request", why: "no elected master is reachable".to_owned() }.into()
}

/// Returns the time of a request's last progress. Every transfer of the mount counts, because a request may wait for
/// memory, bandwidth or a lock that the transfer holds. During an outage, transfers count only for a request that is
/// itself transferring, because any other request may be waiting for a master.
fn last_progress(last_transfer: Option<Instant>, outage: Option<Instant>, is_transferring: bool) -> Option<Instant> {
    match outage {
        Some(since) if !is_transferring => last_transfer.min(Some(since)),
        _ => last_transfer,
    }
}

/// Returns when a request that started at `begun` fails, in an outage that started at `since`.
///
/// The kernel sends lookups of one name, and all changes of the directory, one at a time, and a mount cannot see how
/// long a caller was queued. So all requests fail at the same moments, each followed by a period in which the queued
/// ones fail immediately.
fn shared_end(limit: Duration, since: Instant, begun: Instant) -> Instant {
    let first = since + limit;
    let Some(after_first) = begun.checked_duration_since(first) else { return first };
    let failing = limit / FAIL_FRACTION;
    let period = failing + limit / RETRY_FRACTION;
    let phase = after_first.as_nanos().checked_rem(period.as_nanos()).unwrap_or(0);
    let phase = Duration::from_nanos(phase.try_into().unwrap_or(u64::MAX));
    if phase < failing { begun } else { begun + period.saturating_sub(phase) }
}

#[cfg(test)]
mod tests {
    use std::future::pending;
    use std::sync::Arc;
    use std::time::Duration;

    use cairn_client::{OnOutage, RequestContext, Transfer};
    use tokio::time::Instant;

    use super::{Deadline, shared_end};
    use crate::filesystem::{FsError, StoreActivity};

    const LIMIT: Duration = Duration::from_secs(30);

    /// A fake store activity that transfers data until a fixed time.
    #[derive(Debug)]
    struct Activity {
        transfers_until: Instant,
        outage_since: Option<Instant>,
    }

    impl StoreActivity for Activity {
        fn last_transfer(&self) -> Option<Instant> {
            Some(self.transfers_until.min(Instant::now()))
        }

        fn outage_since(&self) -> Option<Instant> {
            self.outage_since.filter(|since| *since <= Instant::now())
        }
    }

    /// Returns a deadline for a store that transfers data for 100 s, with an outage that starts after `outage_seconds`.
    fn deadline(outage_seconds: Option<u64>) -> Deadline {
        let after = |seconds| Instant::now() + Duration::from_secs(seconds);
        let activity = Activity { transfers_until: after(100), outage_since: outage_seconds.map(after) };
        Deadline::new(LIMIT, Arc::new(activity))
    }

    /// Returns the seconds until a request that never ends is overdue.
    async fn overdue_after(deadline: &Deadline, operation: &str, is_transferring: bool) -> u64 {
        let (begun, context) = (Instant::now(), RequestContext::default());
        let request = context.clone().run(async {
            let _transfer = is_transferring.then(Transfer::begin);
            pending::<()>().await;
        });
        tokio::select! {
            biased;
            () = request => unreachable!("the request never completes"),
            _ = deadline.expired(operation, begun, &context) => begun.elapsed().as_secs(),
        }
    }

    #[tokio::test(start_paused = true)]
    async fn s42_deadline_counts_from_the_last_transfer() {
        assert_eq!(overdue_after(&deadline(None), "write", true).await, 130);
        assert_eq!(overdue_after(&deadline(None), "write", false).await, 130, "it waits for memory or a lock");
    }

    #[tokio::test(start_paused = true)]
    async fn s42_without_masters_only_a_transferring_request_outlasts_the_deadline() {
        assert_eq!(overdue_after(&deadline(Some(0)), "flush", false).await, 30);
        assert_eq!(overdue_after(&deadline(Some(50)), "flush", false).await, 80);
        assert_eq!(overdue_after(&deadline(Some(0)), "read", true).await, 130);
        assert_eq!(overdue_after(&deadline(Some(0)), "setattr", true).await, 130);
    }

    #[tokio::test(start_paused = true)]
    async fn s42_serialized_requests_share_one_deadline() {
        let (deadline, start) = (deadline(Some(0)), Instant::now());
        for operation in ["lookup", "create", "rename"].repeat(50) {
            overdue_after(&deadline, operation, false).await;
        }
        assert_eq!(start.elapsed().as_secs(), 30);
        assert_eq!(overdue_after(&deadline, "flush", false).await, 30, "a commit must get its full timeout");
    }

    #[tokio::test(start_paused = true)]
    async fn s98_reply_limit_ends_even_a_writer_that_makes_progress() {
        let (deadline, begun) = (deadline(None).with_reply_limit(Some(2 * LIMIT)), Instant::now());
        let error = deadline.expired("write", begun, &RequestContext::new(0, OnOutage::Wait)).await;
        assert_eq!((error, begun.elapsed()), (FsError::DeadlinePassed { deadline_ms: 60_000 }, 2 * LIMIT));
    }

    #[test]
    fn long_outage_alternates_between_failing_and_waiting() {
        let since = Instant::now();
        let end = |begun_ms| (shared_end(LIMIT, since, since + Duration::from_millis(begun_ms)) - since).as_millis();
        let ends = [0, 29_000, 30_500, 31_000, 35_000, 36_500, 37_000].map(end);
        assert_eq!(ends, [30_000, 30_000, 30_500, 36_000, 36_000, 36_500, 42_000]);
    }
}
