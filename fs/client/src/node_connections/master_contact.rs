use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

/// Heartbeat intervals without a response that count as an interruption.
const MISSED_HEARTBEATS: u32 = 3;

/// Tracks the responses to heartbeats, so that writers can distinguish a failed node from their own disconnection.
#[derive(Debug, Default)]
pub(crate) struct MasterContact {
    contact: watch::Sender<Option<Contact>>,
    last_delay: Mutex<Option<Instant>>,
}

#[derive(Debug, Clone, Copy)]
struct Contact {
    last_response: Instant,
    interrupted_until: Option<Instant>,
    heartbeat_interval: Duration,
    open_file_timeout: Duration,
}

impl Contact {
    fn is_interrupted(&self, now: Instant) -> bool {
        now.duration_since(self.last_response) > self.heartbeat_interval * MISSED_HEARTBEATS
    }
}

impl MasterContact {
    /// Records a new session. An `open_file_timeout` of zero means that the masters do not protect its open files.
    pub(crate) fn start_session(&self, heartbeat_interval: Duration, open_file_timeout: Duration, now: Instant) {
        let contact = Contact { last_response: now, interrupted_until: None, heartbeat_interval, open_file_timeout };
        self.contact.send_replace((!open_file_timeout.is_zero()).then_some(contact));
    }

    pub(crate) fn record_response(&self, now: Instant) {
        self.contact.send_modify(|contact| {
            if let Some(contact) = contact {
                if contact.is_interrupted(now) {
                    contact.interrupted_until = Some(now);
                }
                contact.last_response = now;
            }
        });
    }

    /// Returns how long the masters protect this client's open files without heartbeats, or `None` if they do not.
    pub(crate) fn open_file_timeout(&self) -> Option<Duration> {
        self.contact.borrow().map(|contact| contact.open_file_timeout)
    }

    /// Returns whether heartbeats went unanswered at some time between `start` and `now`.
    pub(crate) fn was_interrupted(&self, start: Instant, now: Instant) -> bool {
        let contact = *self.contact.borrow();
        contact.is_some_and(|contact| contact.is_interrupted(now) || contact.interrupted_until > Some(start))
    }

    /// Returns the time for which heartbeats have been answered without an interruption.
    pub(crate) fn connected_for(&self, now: Instant) -> Duration {
        match *self.contact.borrow() {
            Some(contact) if contact.is_interrupted(now) => Duration::ZERO,
            Some(Contact { interrupted_until: Some(end), .. }) => now.duration_since(end),
            Some(_) | None => Duration::MAX,
        }
    }

    /// Records the masters' announcement that writes wait for the space of deleted data.
    pub(crate) fn record_delay(&self) {
        *self.last_delay.lock() = Some(Instant::now());
    }

    /// Returns the time of the last call of [`Self::record_delay`].
    pub(crate) fn last_delay(&self) -> Option<Instant> {
        *self.last_delay.lock()
    }

    /// Waits for the next heartbeat response.
    pub(crate) async fn next_response(&self) {
        self.contact.subscribe().changed().await.expect("the sender is borrowed");
    }
}
