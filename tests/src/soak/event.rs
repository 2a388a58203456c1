//! The events that a soak run records in its history, which are the checker's only input.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;

use nix::errno::Errno;
use serde::{Deserialize, Serialize};

use super::clock::{Span, Time};
use super::content::Content;
use super::fault_plan::FaultKind;
use super::tree::{TreeChange, TreeObservation};

/// The interface through which a call reaches the cluster. A mount stands for one process of each [`View`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Place {
    MountA,
    MountB,
    CommandLine,
    Gateway,
}

impl Place {
    pub(super) const MOUNTS: [Self; 2] = [Self::MountA, Self::MountB];
    /// The places that reach every key. The gateway reaches only the keys in its bucket.
    pub(super) const WITH_ALL_KEYS: [Self; 3] = [Self::MountA, Self::MountB, Self::CommandLine];
    pub(super) const ALL: [Self; 4] = [Self::MountA, Self::MountB, Self::CommandLine, Self::Gateway];

    /// Returns true for the places that have caches and write sessions.
    pub(super) fn is_mount(self) -> bool {
        matches!(self, Self::MountA | Self::MountB)
    }

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::MountA => "mount-a",
            Self::MountB => "mount-b",
            Self::CommandLine => "command-line",
            Self::Gateway => "gateway",
        }
    }
}

/// A time for each place, indexed by [`Place`].
pub(super) type PlaceTimes = [Time; Place::ALL.len()];

/// The way in which a mount shows keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum View {
    Flat,
    Directories,
    /// Directories below a tenant's prefix, with its access key. Only a cluster with credentials has this view.
    Tenant,
}

impl View {
    pub(super) const ALL: [Self; 3] = [Self::Flat, Self::Directories, Self::Tenant];

    /// Returns the name of the mount point and the log of `mount` in this view.
    pub(super) fn mount_name(self, mount: Place) -> String {
        match self {
            Self::Flat => mount.name().to_owned(),
            Self::Directories => format!("{mount}-directories"),
            Self::Tenant => format!("{mount}-tenant"),
        }
    }
}

impl fmt::Display for Place {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.name())
    }
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) enum Event {
    /// A worker started an operation.
    Operation {
        name: String,
        start: Time,
    },
    Change(Change),
    Read(Read),
    Listing(Listing),
    Lock(Lock),
    Race(Race),
    Comparison(Comparison),
    TreeChange(TreeChange),
    TreeObservation(TreeObservation),
    TenantAccess(TenantAccess),
    HostLoss(HostLoss),
    Failure(Failure),
    Fault(Fault),
}

/// An attempt to change a key. The changes of one write handle cover its whole lifetime without gaps.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Change {
    pub(super) key: String,
    pub(super) place: Place,
    pub(super) span: Span,
    pub(super) kind: ChangeKind,
    /// The contents of the file after the change, or `None` if the key is removed.
    pub(super) content: Option<Content>,
    pub(super) outcome: Outcome,
}

impl fmt::Display for Change {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { place, span, kind, outcome, .. } = self;
        let content = self.content.as_ref().map_or_else(|| "no file".to_owned(), Content::to_string);
        write!(formatter, "{content} [{kind:?} on {place} at {span}: {outcome:?}]")
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum ChangeKind {
    /// Replaces or removes the previous version.
    Replace,
    /// Extends the previous version. Open readers may follow (S9).
    Append,
    /// Appends records to a log with several writers. The change's `content` holds only these records.
    Records,
    /// Removes the key, or only the mount's uncommitted file of that name (S26).
    ContendedUnlink,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Outcome {
    Done,
    /// The change failed and must never take effect.
    Failed,
    /// The change may take effect at any later time, or never (S22).
    Unknown,
}

impl Outcome {
    /// Classifies the result of a call that commits.
    pub(super) fn of_commit<T>(result: &Result<T, ErrorCode>) -> Self {
        match result {
            Ok(_) => Self::Done,
            Err(
                ErrorCode::Errno(libc::ETIMEDOUT | libc::ENOTCONN | libc::ECONNABORTED)
                | ErrorCode::Exit(1)
                | ErrorCode::Status(500..)
                | ErrorCode::BrokenConnection
                | ErrorCode::InvalidResponse,
            ) => Self::Unknown,
            Err(_) => Self::Failed,
        }
    }
}

/// An observation of one key.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Read {
    pub(super) key: String,
    pub(super) place: Place,
    pub(super) span: Span,
    /// The time at which the call that selects the version (`open` or a lock call) returned.
    pub(super) opened: Time,
    pub(super) seen: Observation,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Observation {
    /// The result of opening the file and reading to its end; `None` if it does not exist.
    Content(Option<Content>),
    /// The result of `stat`.
    Length(Option<usize>),
    /// Whether a listing contained the key.
    Listed(bool),
    /// The result of reading a range of an object that exists; `None` if the object ends before the range.
    Range(Range<usize>, Option<Part>),
}

/// The response to a ranged read.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Part {
    pub(super) object_length: usize,
    pub(super) content: Content,
}

impl Part {
    /// Returns true if this is the `range` of an object that consists of the first `object_length` bytes of `whole`.
    pub(super) fn is_range_of(&self, range: &Range<usize>, whole: &Content) -> bool {
        let returned = range.start..range.end.min(self.object_length);
        self.object_length <= whole.length() && whole.slice(returned).as_ref() == Some(&self.content)
    }
}

impl Observation {
    pub(super) fn exists(&self) -> bool {
        matches!(self, Self::Content(Some(_)) | Self::Length(Some(_)) | Self::Listed(true) | Self::Range(..))
    }

    pub(super) fn matches(&self, version: Option<&Content>) -> bool {
        match self {
            Self::Content(content) => content.as_ref() == version,
            Self::Length(length) => *length == version.map(Content::length),
            Self::Listed(listed) => *listed == version.is_some(),
            Self::Range(range, None) => version.is_some_and(|version| version.length() <= range.start),
            Self::Range(range, Some(part)) => version
                .is_some_and(|version| version.length() == part.object_length && part.is_range_of(range, version)),
        }
    }
}

impl fmt::Display for Observation {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Content(Some(content)) => content.fmt(formatter),
            Self::Content(None) => formatter.write_str("no file at open"),
            Self::Length(Some(length)) => write!(formatter, "a length of {length}"),
            Self::Length(None) => formatter.write_str("no file at lookup"),
            Self::Listed(true) => formatter.write_str("the key in a listing"),
            Self::Listed(false) => formatter.write_str("a listing without the key"),
            Self::Range(range, None) => write!(formatter, "an object that ends before {}", range.start),
            Self::Range(range, Some(Part { object_length, content })) => {
                write!(formatter, "{content} as the range {range:?} of {object_length} bytes")
            }
        }
    }
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Listing {
    pub(super) place: Place,
    pub(super) span: Span,
    /// The listing covers only the keys that begin with this text.
    pub(super) prefix: String,
    pub(super) keys: Vec<String>,
}

/// An interval during which a process held a lock on a whole file.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Lock {
    pub(super) key: String,
    pub(super) place: Place,
    pub(super) span: Span,
    pub(super) exclusive: bool,
}

/// Simultaneous attempts, on both mounts or through the gateway, of which exactly one must succeed.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Race {
    pub(super) key: String,
    pub(super) span: Span,
    pub(super) winners: usize,
    /// Number of attempts that failed for a reason other than losing the race.
    pub(super) errors: usize,
}

/// An attempt to get the data of a key to a tenant.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct TenantAccess {
    /// The key that has the data, or that its writer had opened. Its prefix names the owner.
    pub(super) key: String,
    pub(super) tenant: Place,
    pub(super) route: Route,
    pub(super) span: Span,
    pub(super) succeeded: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Route {
    Key,
    BlobId,
    /// The tenant's mount, including descriptors from before a rename.
    Mount,
    RenameBeyondQuota,
}

/// The expected and the observed state of all keys under a prefix that only one worker changes.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Comparison {
    pub(super) kind: ComparisonKind,
    pub(super) prefix: String,
    /// The argument of `--at`, or `None` for the present.
    pub(super) point: Option<String>,
    /// For [`ComparisonKind::Synced`], the span includes the changes.
    pub(super) span: Span,
    pub(super) expected: GroupState,
    pub(super) seen: GroupState,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum ComparisonKind {
    /// The present, after changes on this mount and an `fsync` of its directory.
    Synced(Place),
    Time,
    Snapshot,
    /// The present, after `cairn undelete` or `cairn revert -r`.
    Undelete,
}

impl ComparisonKind {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Synced(_) => "synced",
            Self::Time => "time",
            Self::Snapshot => "snapshot",
            Self::Undelete => "undelete",
        }
    }
}

/// The results of `cairn ls -l` and `cairn cat` for the keys under a prefix. Absent keys have no entries.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct GroupState {
    pub(super) listed: Vec<ListedFile>,
    pub(super) contents: BTreeMap<String, Content>,
}

impl fmt::Display for GroupState {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let line = |ListedFile { key, length, mode }: &ListedFile| format!("{key}: {length} bytes, mode {mode:o}");
        let listed: Vec<String> = self.listed.iter().map(line).collect();
        let contents: Vec<String> = self.contents.iter().map(|(key, content)| format!("{key}: {content}")).collect();
        write!(formatter, "listing [{}], contents [{}]", listed.join("; "), contents.join("; "))
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ListedFile {
    pub(super) key: String,
    pub(super) length: usize,
    /// The permission bits.
    pub(super) mode: u32,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum ErrorCode {
    Errno(i32),
    /// The exit code of a command, or -1 if it was killed by a signal.
    Exit(i32),
    /// The HTTP status of the gateway's response.
    Status(u16),
    /// The gateway accepted no connection, so the request was not sent.
    NoConnection,
    BrokenConnection,
    /// The gateway's response violates the protocol.
    InvalidResponse,
}

impl fmt::Display for ErrorCode {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Errno(errno) => write!(formatter, "{:?}", Errno::from_raw(*errno)),
            Self::Exit(code) => write!(formatter, "exit code {code}"),
            Self::Status(status) => write!(formatter, "status {status}"),
            Self::NoConnection => formatter.write_str("no connection"),
            Self::BrokenConnection => formatter.write_str("a broken connection"),
            Self::InvalidResponse => formatter.write_str("an invalid response"),
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Access {
    Read,
    Write,
}

/// A system call, command or S3 request that returned an error.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Failure {
    pub(super) key: String,
    pub(super) place: Place,
    pub(super) span: Span,
    /// The time at which the worker opened the file. For a long-lived handle this is minutes before `span`.
    pub(super) opened: Time,
    pub(super) access: Access,
    pub(super) call: String,
    pub(super) code: ErrorCode,
    pub(super) message: String,
}

impl Failure {
    /// Returns the time from opening the file to the failure.
    pub(super) fn in_use(&self) -> Span {
        Span { start: self.opened, end: self.span.end }
    }
}

/// The result of reading every file after a `healthy` cluster lost one host.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct HostLoss {
    pub(super) span: Span,
    pub(super) files: usize,
    pub(super) unreadable: Vec<UnreadableFile>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct UnreadableFile {
    pub(super) key: String,
    pub(super) error: String,
    /// Whether the version may have been committed between the status and the loss.
    pub(super) raced_with_loss: bool,
    /// Whether `cairn status` then named the key as lost. Checked only for a version that raced.
    pub(super) reported_lost: bool,
}

/// An injected fault. Its span lasts from just before the injection until the cluster has recovered.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Fault {
    pub(super) kind: FaultKind,
    /// The names of the affected daemons.
    pub(super) target: String,
    /// Whether the cluster has enough nodes to replace two of a segment's.
    pub(super) has_spare_nodes: bool,
    pub(super) span: Span,
}

impl fmt::Display for Fault {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{} {} at {}", self.kind.name(), self.target, self.span)
    }
}
