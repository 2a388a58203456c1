use crate::filesystem::posix::OpenMode;

/// Counts the open handles of a write session, and the callers that will repeat an open after ESTALE.
#[derive(Debug, Default)]
pub(super) struct HandleCounts {
    pub(super) writers: u64,
    /// Callers that got ESTALE and have not repeated their open yet.
    expected: Vec<ExpectedOpen>,
    last_ticket: u64,
    pub(super) was_opened: bool,
    pub(super) has_ended: bool,
    /// The open handles with `O_APPEND`.
    pub(super) appending: u64,
    /// The open writable handles without `O_APPEND`.
    pub(super) positional: u64,
    /// The number of times that the session moved to another client's version without a lock.
    pub(super) moves: u64,
    /// The value of `moves` when a lock last moved all handles.
    pub(super) moves_at_lock: u64,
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

impl HandleCounts {
    pub(super) fn add_handle(&mut self, mode: OpenMode) -> HandleRole {
        *self.count_of(mode.appends) += 1;
        self.truncations += u64::from(mode.truncates);
        HandleRole {
            appends: mode.appends,
            moves_at_open: self.moves,
            truncation: mode.truncates.then_some(self.truncations),
        }
    }

    pub(super) fn has_truncated_last(&self, role: HandleRole) -> bool {
        role.truncation == Some(self.truncations)
    }

    pub(super) const fn remove_handle(&mut self, role: HandleRole) {
        *self.count_of(role.appends) -= 1;
    }

    const fn count_of(&mut self, appends: bool) -> &mut u64 {
        if appends { &mut self.appending } else { &mut self.positional }
    }

    /// Returns true if the handle's offsets refer to a version that another client has replaced.
    pub(super) fn is_outdated(&self, role: HandleRole) -> bool {
        !role.appends && role.moves_at_open.max(self.moves_at_lock) < self.moves
    }

    /// Records that `caller` has repeated its open.
    pub(super) fn record_repeated_open(&mut self, caller: u32) {
        if let Some(at) = self.expected.iter().position(|expected| expected.caller == caller) {
            self.expected.swap_remove(at);
        }
    }

    /// Registers an open that `caller` will repeat, and returns a ticket for it.
    pub(super) fn expect(&mut self, caller: u32, writes: bool) -> u64 {
        self.last_ticket += 1;
        self.expected.push(ExpectedOpen { ticket: self.last_ticket, caller, writes });
        self.last_ticket
    }

    pub(super) fn expects(&self, caller: u32) -> bool {
        self.expected.iter().any(|expected| expected.caller == caller)
    }

    /// Stops waiting for the repeated open identified by `ticket`.
    pub(super) fn stop_expecting(&mut self, ticket: u64) {
        self.expected.retain(|expected| expected.ticket != ticket);
    }

    pub(super) fn is_written(&self) -> bool {
        self.writers > 0 || self.expected.iter().any(|expected| expected.writes)
    }

    pub(super) fn is_unused(&self) -> bool {
        self.writers == 0 && self.expected.is_empty()
    }
}
