use std::collections::BTreeSet;

use cairn_proto::ids::SessionId;
use cairn_proto::wire;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};

use crate::error::ClientError;

/// Maximum number of mutations in flight per session. The masters store this many responses for deduplication.
const IN_FLIGHT_LIMIT: u64 = 64;

/// Assigns sequence numbers to a session's mutations, so that the masters apply each exactly once despite retries.
#[derive(Debug)]
pub(crate) struct RequestSlots {
    session: SessionId,
    state: Mutex<Sequences>,
    freed: Notify,
}

#[derive(Debug)]
struct Sequences {
    next: u64,
    unanswered: BTreeSet<u64>,
}

impl Sequences {
    fn lowest_unanswered(&self) -> u64 {
        self.unanswered.first().copied().unwrap_or(self.next)
    }
}

/// The sequence number of a mutation in flight. Dropping it marks the mutation as finished.
#[derive(Debug)]
pub(crate) struct RequestSlot<'a> {
    slots: &'a RequestSlots,
    sequence: u64,
}

impl RequestSlots {
    pub(crate) fn new(session: SessionId) -> Self {
        Self { session, state: Mutex::new(Sequences { next: 1, unanswered: BTreeSet::new() }), freed: Notify::new() }
    }

    /// Acquires the next sequence number. Waits while that number is [`IN_FLIGHT_LIMIT`] ahead of the oldest mutation
    /// in flight.
    pub(crate) async fn take(&self) -> RequestSlot<'_> {
        loop {
            let freed = self.freed.notified();
            if let Some(sequence) = self.try_take() {
                return RequestSlot { slots: self, sequence };
            }
            freed.await;
        }
    }

    /// Like [`Self::take`], but fails at `deadline`, because a mutation may hold its slot throughout an outage.
    pub(crate) async fn take_before(
        &self,
        deadline: Instant,
        what: &'static str,
    ) -> Result<RequestSlot<'_>, ClientError> {
        let why = || "no master has responded to earlier requests".to_owned();
        timeout_at(deadline, self.take()).await.map_err(|_| ClientError::Unavailable { what, why: why() })
    }

    fn try_take(&self) -> Option<u64> {
        let mut state = self.state.lock();
        let sequence = state.next;
        if sequence - state.lowest_unanswered() >= IN_FLIGHT_LIMIT {
            return None;
        }
        state.next += 1;
        state.unanswered.insert(sequence);
        Some(sequence)
    }
}

impl RequestSlot<'_> {
    /// Returns the request id to send. Only its `lowest_unanswered` field differs between attempts.
    pub(crate) fn id(&self) -> wire::RequestId {
        wire::RequestId {
            client: self.slots.session.0,
            sequence: self.sequence,
            lowest_unanswered: self.slots.state.lock().lowest_unanswered(),
        }
    }
}

impl Drop for RequestSlot<'_> {
    fn drop(&mut self) {
        self.slots.state.lock().unanswered.remove(&self.sequence);
        self.slots.freed.notify_waiters();
    }
}

#[cfg(test)]
mod tests {
    use cairn_proto::ids::SessionId;
    use futures_util::FutureExt;

    use super::{IN_FLIGHT_LIMIT, RequestSlots};

    #[tokio::test]
    async fn lowest_unanswered_advances_with_answers() {
        let slots = RequestSlots::new(SessionId(7));
        let (first, second) = (slots.take().await, slots.take().await);
        assert_eq!((first.id().sequence, first.id().lowest_unanswered), (1, 1));
        drop(first);
        assert_eq!((second.id().sequence, second.id().lowest_unanswered), (2, 2));
        assert_eq!(second.id().client, 7);
    }

    #[tokio::test]
    async fn no_two_unanswered_mutations_share_a_slot() {
        let slots = RequestSlots::new(SessionId(7));
        let oldest = slots.take().await;
        for _ in 1..IN_FLIGHT_LIMIT {
            drop(slots.take().await);
        }
        let mut waiting = Box::pin(slots.take());
        assert!(waiting.as_mut().now_or_never().is_none());
        drop(oldest);
        assert_eq!(waiting.await.id().sequence, IN_FLIGHT_LIMIT + 1);
    }
}
