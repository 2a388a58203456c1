//! The command queue, which serializes commands that conflict on a key.

mod claims;
#[cfg(test)]
mod tests;

pub use claims::Claims;
use claims::LockMode;

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::oneshot;

/// A FIFO lock table that admits a command once no running or earlier waiting command conflicts with it.
///
/// Conditions share a key with each other, as do blind writes; a command that does both needs the key exclusively. A
/// command joins the queues of all its keys under one mutex, so all queues have the same order and deadlock is
/// impossible. The queue's length is bounded only by the number of callers.
#[derive(Clone, Default)]
pub struct CommandQueue {
    table: Arc<Mutex<LockTable>>,
}

#[derive(Default)]
struct LockTable {
    last_ticket: u64,
    by_key: HashMap<Bytes, KeyLock>,
    waiting: HashMap<u64, QueuedCommand>,
}

/// A command that is waiting for at least one key.
struct QueuedCommand {
    /// Number of keys not yet granted.
    blocked: usize,
    ready: oneshot::Sender<()>,
}

/// A command's held or pending key locks. Dropping it releases the locks or cancels the wait.
pub struct KeyLockGuard {
    table: Arc<Mutex<LockTable>>,
    ticket: u64,
    claims: Claims,
    ready: Option<oneshot::Receiver<()>>,
}

impl CommandQueue {
    /// Enqueues a request for the claimed keys.
    pub fn enter(&self, claims: Claims) -> KeyLockGuard {
        let (ticket, ready) = self.table.lock().enter(&claims);
        KeyLockGuard { table: Arc::clone(&self.table), ticket, claims, ready }
    }

    /// Returns the number of keys that are locked or waited for.
    #[cfg(test)]
    pub(crate) fn keys(&self) -> usize {
        self.table.lock().by_key.len()
    }
}

impl KeyLockGuard {
    /// Waits until all keys are granted; each conflicting command ends within the commit timeout. Returns true if the
    /// command was queued behind another, in which case earlier reads may be stale.
    pub async fn acquire(&mut self) -> bool {
        let Some(ready) = self.ready.as_mut() else { return false };
        // The sender is dropped only after sending, because `self` keeps the lock table alive.
        let sent = ready.await;
        debug_assert!(sent.is_ok(), "a waiting ticket is woken before it is forgotten");
        self.ready = None;
        true
    }

    /// Returns true if the held locks include all of `claims`.
    pub fn covers(&self, claims: &Claims) -> bool {
        self.claims.cover(claims)
    }
}

impl Drop for KeyLockGuard {
    fn drop(&mut self) {
        self.table.lock().leave(self.ticket, &self.claims);
    }
}

impl LockTable {
    fn enter(&mut self, claims: &Claims) -> (u64, Option<oneshot::Receiver<()>>) {
        self.last_ticket += 1;
        let ticket = self.last_ticket;
        let mut blocked = 0;
        for (key, mode) in claims.iter() {
            let key_lock = self.by_key.entry(key.clone()).or_default();
            blocked += usize::from(!key_lock.enter(ticket, mode));
        }
        if blocked == 0 {
            return (ticket, None);
        }
        let (ready, woken) = oneshot::channel();
        self.waiting.insert(ticket, QueuedCommand { blocked, ready });
        (ticket, Some(woken))
    }

    fn leave(&mut self, ticket: u64, claims: &Claims) {
        self.waiting.remove(&ticket);
        for (key, _) in claims.iter() {
            let Some(key_lock) = self.by_key.get_mut(key) else { continue };
            let admitted = key_lock.leave(ticket);
            if key_lock.is_empty() {
                self.by_key.remove(key);
            }
            for ticket in admitted {
                self.unblock(ticket);
            }
        }
    }

    /// Grants one more key to a waiting command, and wakes it once it has all its keys.
    fn unblock(&mut self, ticket: u64) {
        let Some(waiting) = self.waiting.get_mut(&ticket) else { return };
        waiting.blocked -= 1;
        if waiting.blocked == 0
            && let Some(waiting) = self.waiting.remove(&ticket)
            && waiting.ready.send(()).is_err()
        {
            tracing::trace!(ticket, "a queued command was cancelled just as its keys were granted");
        }
    }
}

/// The lock on one key: its current holders and a FIFO queue of waiters.
#[derive(Debug, Default)]
struct KeyLock {
    /// Lock mode and number of the current holders.
    running: Option<(LockMode, usize)>,
    waiting: VecDeque<(u64, LockMode)>,
}

impl KeyLock {
    /// Requests the lock. Returns true if it is granted immediately.
    fn enter(&mut self, ticket: u64, mode: LockMode) -> bool {
        let admitted = self.waiting.is_empty() && self.admit(mode);
        if !admitted {
            self.waiting.push_back((ticket, mode));
        }
        admitted
    }

    /// Releases the lock or cancels the wait. Returns the tickets that are granted the lock as a result.
    fn leave(&mut self, ticket: u64) -> Vec<u64> {
        match self.waiting.iter().position(|(waiting, _)| *waiting == ticket) {
            Some(place) => {
                self.waiting.remove(place);
            }
            None => self.running = self.running.and_then(|(mode, count)| (count > 1).then(|| (mode, count - 1))),
        }
        let mut admitted = Vec::new();
        while let Some((next, mode)) = self.waiting.front().copied()
            && self.admit(mode)
        {
            self.waiting.pop_front();
            admitted.push(next);
        }
        admitted
    }

    fn is_empty(&self) -> bool {
        self.running.is_none() && self.waiting.is_empty()
    }

    fn admit(&mut self, mode: LockMode) -> bool {
        let count = match self.running {
            None => 0,
            Some((running, count)) if running.is_compatible_with(mode) => count,
            Some(_) => return false,
        };
        self.running = Some((mode, count + 1));
        true
    }
}
