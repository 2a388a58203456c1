//! Violations that the soak test detects, with the details needed to debug them.

use super::clock::Span;
use super::event::Place;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum FindingKind {
    /// A read returned bytes that were never a version of the file.
    MixedRead,
    /// A read returned only the beginning of a version or record.
    Fragment,
    /// A read returned a version that had been replaced.
    StaleRead,
    /// A read returned a version that was not yet written when the file was opened.
    SwitchedVersion,
    /// An acknowledged file or record is missing.
    LostWrite,
    /// A file was unreadable after a `healthy` cluster lost one host.
    LostWithOneHost,
    FailedWriteVisible,
    DuplicateRecord,
    MisplacedRecord,
    WrongLength,
    WrongListing,
    /// A time or a snapshot shows another state than the one that was recorded then.
    WrongPastState,
    /// `cairn undelete` or `cairn revert -r` did not restore exactly the expected files.
    WrongUndelete,
    /// A tree shows a state that its steps cannot have produced.
    WrongTree,
    /// Both names of a renamed directory have files.
    SplitRename,
    RemovedNonEmptyDirectory,
    /// A call in a tree returned a result that the tree's state does not allow.
    ImpossibleTreeStep,
    /// A tenant could read data of the other tenant.
    ForeignRead,
    /// A tenant could not read the right data under its own prefix.
    OwnFileUnreadable,
    ExceededQuota,
    /// No worker of the queue has processed the final contents of a file.
    UnprocessedFile,
    /// A segment spans pools, or data is outside the pool of its rule.
    WrongPool,
    LockNotExclusive,
    RaceWithoutSingleWinner,
    /// A call failed although the cluster must tolerate the active faults.
    FailedOperation,
    /// A worker crashed or did not finish.
    StuckWorker,
    DaemonCrash,
    /// The cluster did not recover from a fault.
    NoRecovery,
    FsckProblem,
    LeakedSpace,
}

#[derive(Debug, Clone)]
pub(super) struct Finding {
    pub(super) kind: FindingKind,
    /// The affected key or process.
    pub(super) subject: String,
    pub(super) place: Option<Place>,
    pub(super) span: Span,
    pub(super) expected: String,
    pub(super) seen: String,
}

impl Finding {
    /// Creates a finding that is not tied to a mount or the command line.
    pub(super) fn new(kind: FindingKind, subject: &str, span: Span, expected: &str, seen: String) -> Self {
        Self { kind, subject: subject.to_owned(), place: None, span, expected: expected.to_owned(), seen }
    }

    pub(super) fn on(self, place: Place) -> Self {
        Self { place: Some(place), ..self }
    }
}
