//! Tells background jobs which records were written, so that they need not scan for work.

use std::collections::BTreeSet;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::store::apply::Write;

/// A subscription to the writes under a prefix. A write is reported only after new views include it, so a job that
/// first takes the report and then opens a view misses nothing.
#[derive(Debug)]
pub(crate) struct WriteWatch(Arc<Subscription>);

#[derive(Debug)]
struct Subscription {
    prefix: &'static [u8],
    keys_limit: usize,
    written: Mutex<Written>,
    changed: Notify,
}

#[derive(Debug, Default)]
struct Written {
    has_changed: bool,
    /// The written keys that still exist.
    keys: BTreeSet<Bytes>,
    has_overflowed: bool,
}

impl WriteWatch {
    /// Returns whether a record was written or deleted since the last call. The first call returns true.
    pub(crate) fn take_change(&self) -> bool {
        std::mem::take(&mut self.0.written.lock().has_changed)
    }

    /// Waits for the first write or deletion after [`Self::take_change`]. May return early. Is cancellation safe.
    pub(crate) async fn changed(&self) {
        self.0.changed.notified().await;
    }

    /// Makes the next [`Self::take_change`] return true, because work is left.
    pub(crate) fn repeat(&self) {
        self.0.written.lock().has_changed = true;
    }

    /// Takes up to `limit` of the written keys before `end`, and forgets those from `end` on. Also returns whether keys
    /// were omitted since the last call.
    pub(crate) fn take_keys(&self, end: &[u8], limit: usize) -> (Vec<Bytes>, bool) {
        let mut written = self.0.written.lock();
        drop(written.keys.split_off(end));
        let keys = std::iter::from_fn(|| written.keys.pop_first()).take(limit).collect();
        (keys, std::mem::take(&mut written.has_overflowed))
    }
}

/// The subscriptions of a store. They do not see the installation of a snapshot, which an elected master never gets.
#[derive(Debug, Default)]
pub(crate) struct WriteWatches(Mutex<Vec<Weak<Subscription>>>);

impl WriteWatches {
    /// Subscribes to `prefix`, remembering up to `keys_limit` written keys.
    pub(crate) fn subscribe(&self, prefix: &'static [u8], keys_limit: usize) -> WriteWatch {
        let written = Mutex::new(Written { has_changed: true, ..Written::default() });
        let subscription = Arc::new(Subscription { prefix, keys_limit, written, changed: Notify::new() });
        self.0.lock().push(Arc::downgrade(&subscription));
        WriteWatch(subscription)
    }

    /// Reports applied writes.
    pub(crate) fn record(&self, writes: &[Write]) {
        self.0.lock().retain(|subscription| subscription.upgrade().inspect(|live| live.record(writes)).is_some());
    }
}

impl Subscription {
    fn record(&self, writes: &[Write]) {
        for (key, value) in writes.iter().filter(|(key, _)| key.starts_with(self.prefix)) {
            let mut written = self.written.lock();
            if !std::mem::replace(&mut written.has_changed, true) {
                self.changed.notify_one();
            }
            if value.is_none() {
                written.keys.remove(key);
            } else if written.keys.len() < self.keys_limit {
                // The copy does not keep the buffer of the whole command alive.
                written.keys.insert(Bytes::copy_from_slice(key));
            } else {
                written.has_overflowed = true;
            }
        }
    }
}
