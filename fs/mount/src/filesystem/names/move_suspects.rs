//! The objects of a mount that another client may have renamed. Each is listed once, until the store has been asked.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;

use crate::filesystem::posix::Inode;

/// An object whose key may be outdated.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Suspect {
    /// The write session with this number.
    Session(u64),
    /// A directory, or a committed file that is open.
    Inode(Inode),
}

/// The suspects of a mount, each with the ticket of its latest report.
#[derive(Default)]
pub(crate) struct MoveSuspects {
    tickets: Mutex<HashMap<Suspect, u64>>,
    next_ticket: AtomicU64,
    removals: AtomicU64,
}

impl MoveSuspects {
    pub(crate) fn add(&self, suspect: Suspect) {
        self.tickets.lock().insert(suspect, self.next_ticket.fetch_add(1, Ordering::Relaxed));
    }

    pub(crate) fn contains(&self, suspect: Suspect) -> bool {
        self.tickets.lock().contains_key(&suspect)
    }

    pub(crate) fn list(&self) -> Vec<(Suspect, u64)> {
        self.tickets.lock().iter().map(|(suspect, ticket)| (*suspect, *ticket)).collect()
    }

    /// Removes a suspect, unless it has been reported again since it got `ticket`.
    pub(crate) fn clear(&self, suspect: Suspect, ticket: u64) {
        let mut tickets = self.tickets.lock();
        if tickets.get(&suspect) == Some(&ticket) {
            tickets.remove(&suspect);
        }
    }

    /// Counts a report that a key may have lost its file.
    pub(crate) fn count_removal(&self) {
        self.removals.fetch_add(1, Ordering::SeqCst);
    }

    /// Returns the number of such reports. A session that starts during one may have been missed by it.
    pub(crate) fn removals(&self) -> u64 {
        self.removals.load(Ordering::SeqCst)
    }
}
