//! The result of an undo that was applied.

use cairn_report::ExitStatus;

use crate::executor::Applied;

/// A piece of the chosen command that an undo has not reversed.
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
    /// The change with this number may be another part of the command, and is not undone.
    Part(u64),
    /// The history may have dropped the start of the command.
    DroppedStart,
}

#[derive(Debug, Clone)]
pub struct Outcome {
    pub applied: Applied,
    pub remainders: Vec<Remainder>,
    /// A change of the same program that counts as other work, because of the pause between them.
    pub neighbor: Option<u64>,
}

impl Outcome {
    /// Returns the exit code. It is success only if the whole command is reversed.
    pub const fn status(&self) -> ExitStatus {
        if self.remainders.is_empty() { self.applied.status } else { ExitStatus::NotReady }
    }
}
