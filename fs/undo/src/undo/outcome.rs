//! The result of an undo that was applied.

use cairn_report::ExitStatus;

use crate::executor::Applied;

/// A piece of the chosen change that an undo has not reversed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Remainder {
    /// This many keys were skipped.
    Conflicts {
        count: u64,
        /// Whether `--overwrite` would resolve one of them.
        needs_overwrite: bool,
    },
    /// Some public ACLs or bucket settings did not return.
    Settings,
    /// The history may have dropped the start of the change.
    DroppedStart,
}

#[derive(Debug, Clone)]
pub struct Outcome {
    pub applied: Applied,
    pub remainders: Vec<Remainder>,
}

impl Outcome {
    /// Returns the exit code. It is success only if the whole change is reversed.
    pub const fn status(&self) -> ExitStatus {
        if self.remainders.is_empty() { self.applied.status } else { ExitStatus::NotReady }
    }
}
