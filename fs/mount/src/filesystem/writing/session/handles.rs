//! The writable handles of a session, which decide when it ends.

use super::WriteSession;
use super::phase::Event;
use crate::filesystem::posix::{FsError, OpenMode};

/// Counts the open handles of a write session, and the callers that will repeat an open after ESTALE. The session
/// ends only under the lock of these counts.
#[derive(Debug, Default)]
pub(super) struct HandleCounts {
    writers: u64,
    /// Callers that got ESTALE and have not repeated their open yet.
    expected: Vec<ExpectedOpen>,
    last_ticket: u64,
    /// The number of writable handles that were ever opened.
    opened: u64,
    /// The open handles with `O_APPEND`.
    appending: u64,
    /// The open writable handles without `O_APPEND`.
    positional: u64,
    /// The number of times that the session moved to another client's version without a lock.
    moves: u64,
    /// The value of `moves` when a lock last moved all handles.
    moves_at_lock: u64,
    /// The number of opens with `O_TRUNC`.
    truncations: u64,
}

/// A session's record of one writable handle.
#[derive(Debug, Clone, Copy)]
pub(crate) struct HandleRole {
    appends: bool,
    moves_at_open: u64,
    /// The number of the truncation that its open made.
    truncation: Option<u64>,
}

#[derive(Debug, Clone, Copy)]
struct ExpectedOpen {
    ticket: u64,
    caller: u32,
    writes: bool,
}

impl HandleRole {
    pub(crate) const fn appends(self) -> bool {
        self.appends
    }
}

impl HandleCounts {
    const fn count_of(&mut self, appends: bool) -> &mut u64 {
        if appends { &mut self.appending } else { &mut self.positional }
    }

    /// Returns true if the handle's offsets refer to a version that another client has replaced.
    fn is_outdated(&self, role: HandleRole) -> bool {
        !role.appends && role.moves_at_open.max(self.moves_at_lock) < self.moves
    }

    /// Records that `caller` has repeated its open.
    fn record_repeated_open(&mut self, caller: u32) {
        if let Some(at) = self.expected.iter().position(|expected| expected.caller == caller) {
            self.expected.swap_remove(at);
        }
    }
}

impl WriteSession {
    /// Registers a writable handle that `caller` is opening. Returns false if the session has ended.
    pub(crate) fn add_writer(&self, caller: u32) -> bool {
        let mut handles = self.handles.lock();
        if self.has_ended() {
            return false;
        }
        handles.writers += 1;
        handles.record_repeated_open(caller);
        true
    }

    /// Unregisters a writable handle. Returns true if it was the last one.
    pub(crate) fn remove_writer(&self) -> bool {
        let mut handles = self.handles.lock();
        handles.writers = handles.writers.saturating_sub(1);
        handles.writers == 0
    }

    /// Records that `caller` has repeated its open.
    pub(crate) fn record_repeated_open(&self, caller: u32) {
        self.handles.lock().record_repeated_open(caller);
    }

    /// Keeps the session alive for `caller`, whose open failed with ESTALE and will be repeated. Returns a ticket, or
    /// `None` if the session has ended.
    pub(crate) fn expect_repeated_open(&self, caller: u32, writes: bool) -> Option<u64> {
        let mut handles = self.handles.lock();
        if self.has_ended() {
            return None;
        }
        handles.last_ticket += 1;
        let ticket = handles.last_ticket;
        handles.expected.push(ExpectedOpen { ticket, caller, writes });
        Some(ticket)
    }

    /// Returns true if the session is still waiting for `caller` to repeat its open.
    pub(crate) fn expects(&self, caller: u32) -> bool {
        self.handles.lock().expected.iter().any(|expected| expected.caller == caller)
    }

    /// Stops waiting for the repeated open identified by `ticket`.
    pub(crate) fn stop_expecting(&self, ticket: u64) {
        self.handles.lock().expected.retain(|expected| expected.ticket != ticket);
    }

    /// Marks the session as used, so that its contents are committed when it ends.
    pub(crate) fn mark_opened(&self) {
        self.life.apply(Event::Use);
    }

    /// Returns false while the session only waits for its first open or change.
    pub(crate) fn was_opened(&self) -> bool {
        self.life.was_opened()
    }

    /// Returns true if the last writer has left, and the commit has lacked space.
    pub(crate) fn waits_for_space(&self) -> bool {
        self.life.waits_for_space()
    }

    pub(super) fn has_had_one_handle(&self) -> bool {
        self.handles.lock().opened == 1
    }

    /// Returns true if a writable handle is open.
    pub(crate) fn has_writers(&self) -> bool {
        self.handles.lock().writers > 0
    }

    pub(crate) fn has_one_writer(&self) -> bool {
        self.handles.lock().writers == 1
    }

    /// Returns true if a writable handle is open or being opened.
    pub(crate) fn is_written(&self) -> bool {
        let handles = self.handles.lock();
        handles.writers > 0 || handles.expected.iter().any(|expected| expected.writes)
    }

    pub(crate) fn has_ended(&self) -> bool {
        self.life.has_ended()
    }

    /// Ends the session unless it has a writer, expects a repeated open or waits for space. Returns true if it has ended.
    pub(crate) fn end_if_unused(&self) -> bool {
        let handles = self.handles.lock();
        if handles.writers == 0 && handles.expected.is_empty() && !self.waits_for_space() {
            self.life.apply(Event::End);
        }
        self.has_ended()
    }

    /// Ends the session even if it has writers.
    pub(crate) fn end(&self) {
        let _handles = self.handles.lock();
        self.life.apply(Event::End);
    }

    /// Records a writable handle that has been opened.
    pub(crate) fn add_handle(&self, mode: OpenMode) -> HandleRole {
        let mut handles = self.handles.lock();
        *handles.count_of(mode.appends) += 1;
        handles.opened += 1;
        handles.truncations += u64::from(mode.truncates);
        HandleRole {
            appends: mode.appends,
            moves_at_open: handles.moves,
            truncation: mode.truncates.then_some(handles.truncations),
        }
    }

    /// Returns true if the handle was the last to be opened with `O_TRUNC`.
    pub(crate) fn was_last_truncated_by(&self, role: HandleRole) -> bool {
        role.truncation == Some(self.handles.lock().truncations)
    }

    pub(crate) fn remove_handle(&self, role: HandleRole) {
        *self.handles.lock().count_of(role.appends) -= 1;
    }

    pub(crate) fn has_appending_handles(&self) -> bool {
        self.handles.lock().appending > 0
    }

    pub(crate) fn has_positional_handles(&self) -> bool {
        self.handles.lock().positional > 0
    }

    /// Fails if a change through the handle could overwrite data of another client that its program has not seen.
    pub(crate) fn check_handle(&self, role: HandleRole) -> Result<(), FsError> {
        let is_outdated = self.handles.lock().is_outdated(role);
        if is_outdated { Err(FsError::Replaced { key: self.key().to_string() }) } else { Ok(()) }
    }

    /// Makes [`Self::check_handle`] fail for the open handles without `O_APPEND`.
    pub(crate) fn outdate_handles(&self) {
        self.handles.lock().moves += 1;
    }

    /// Records that a lock has moved all handles to the session's version.
    pub(crate) fn renew_handles(&self) {
        let mut handles = self.handles.lock();
        handles.moves_at_lock = handles.moves;
    }
}
