use std::collections::VecDeque;

use super::claims::LockMode;

/// The lock on one key: its current holders and a FIFO queue of waiters.
#[derive(Debug, Default)]
pub(super) struct KeyLock {
    /// Lock mode and number of the current holders.
    running: Option<(LockMode, usize)>,
    waiting: VecDeque<(u64, LockMode)>,
}

impl KeyLock {
    /// Requests the lock. Returns true if it is granted immediately.
    pub(super) fn enter(&mut self, ticket: u64, mode: LockMode) -> bool {
        let admitted = self.waiting.is_empty() && self.admit(mode);
        if !admitted {
            self.waiting.push_back((ticket, mode));
        }
        admitted
    }

    /// Releases the lock or cancels the wait. Returns the tickets that are granted the lock as a result.
    pub(super) fn leave(&mut self, ticket: u64) -> Vec<u64> {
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

    pub(super) fn is_empty(&self) -> bool {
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
