/// Counts the open handles of a write session, and the callers that will repeat an open after ESTALE.
#[derive(Debug, Default)]
pub(super) struct HandleCounts {
    pub(super) writers: u64,
    /// Callers that got ESTALE and have not repeated their open yet.
    expected: Vec<ExpectedOpen>,
    last_ticket: u64,
    pub(super) was_opened: bool,
    pub(super) has_ended: bool,
}

#[derive(Debug, Clone, Copy)]
struct ExpectedOpen {
    ticket: u64,
    caller: u32,
    writes: bool,
}

impl HandleCounts {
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
