//! The steps of a run.
//!
//! A *scope* is the key of a file, or a directory with everything below it; the empty scope is the whole store. No
//! file's key is a prefix of another key, so a scope covers exactly the keys that start with it.

use bytes::Bytes;
use cairn_tests::workload::random_bytes;

/// Only the first remains after [`Step::LoseMasters`].
pub(super) const MASTERS: [&str; 3] = ["master-1", "master-2", "master-3"];
/// The nodes of the second pool. No layout needs all of them, so one can drain.
pub(super) const POOL_NODES: [&str; 4] = ["node-4", "node-5", "node-6", "node-7"];
/// The bucket that gets versioning.
pub(super) const VERSIONED: &str = "two/";

/// The interface through which a step changes data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Via {
    Command,
    Mount,
    S3,
}

/// Pseudorandom bytes. No two writes have the same `id`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Data {
    pub(super) id: u64,
    pub(super) length: usize,
}

impl Data {
    pub(super) fn bytes(self) -> Bytes {
        random_bytes(self.id, self.length).into()
    }
}

/// A change within a file, through the mount.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Edit {
    WriteAt(usize, Data),
    Append(Data),
    Resize(usize),
    Punch { offset: usize, length: usize },
}

/// A setting of a bucket. An object can only have [`Setting::PublicAcl`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Setting {
    PublicAcl,
    Policy,
    Tags,
    Cors,
}

impl Setting {
    pub(super) const ALL: [Self; 4] = [Self::PublicAcl, Self::Policy, Self::Tags, Self::Cors];
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Mode {
    Governance,
    Compliance,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Retention {
    pub(super) mode: Mode,
    /// Two or more days from the start of the run, or `None` for the bucket's default of one day.
    pub(super) days: Option<u32>,
}

/// A change of the settings of [`VERSIONED`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Versioning {
    Enable,
    Suspend,
    /// Enables object lock, and sets or removes the default retention.
    Lock(Option<Mode>),
}

/// A request that names a version. `bypasses` asks to bypass governance retention.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum VersionChange {
    Destroy {
        bypasses: bool,
    },
    Retain {
        retention: Option<Retention>,
        bypasses: bool,
    },
    Hold(bool),
    Tag(u64),
    /// Copies the version onto its own key.
    Copy,
}

/// A command on the one queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum QueueChange {
    Create {
        pattern: &'static str,
        adds_existing: bool,
        counts_removals: bool,
    },
    /// Runs a worker until the queue is empty.
    Run,
    /// Fails all waiting files, and returns them to the queue.
    FailAndRetry,
    /// Fails all waiting files, and removes them from the queue.
    FailAndSkip,
    Delete,
}

/// A change of the second pool or of a placement rule.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum PoolChange {
    Create,
    /// Sets an ordinary rule. The options begin with its pool.
    Set {
        prefix: &'static str,
        options: &'static [&'static str],
    },
    /// Sets a rule with `--only`, and waits until its data has moved.
    Confine(&'static str),
    Remove(&'static str),
    /// Leaves the pool no free space, or returns that space.
    Fill(bool),
    /// Starts or cancels the drain of one of its nodes.
    Drain(bool),
    /// Kills and restarts one of its nodes.
    Kill,
}

/// A recorded state, for `--at` and `--since`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Point {
    Time(u64),
    Snapshot(u64),
}

/// An interface that only replaces files in the model.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Uploader {
    Console,
    Library,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Step {
    Write {
        via: Via,
        key: String,
        data: Data,
        mode: u32,
    },
    /// Replaces a regular file.
    Overwrite {
        via: Uploader,
        key: String,
        data: Data,
    },
    /// Writes the existing marker of a directory again, which keeps its mode and owner.
    PutMarker {
        via: Via,
        key: String,
    },
    /// Uploads a private directory with the file `a`, which begins with a hole, and the link `b`.
    PutTree {
        directory: String,
        data: Data,
    },
    Edit {
        key: String,
        edit: Edit,
    },
    /// Uploads an object by a form, with the id of its data as its tag.
    PostForm {
        key: String,
        data: Data,
    },
    /// Replaces or deletes the one tag of a file through S3.
    Tag {
        key: String,
        tag: Option<u64>,
    },
    Symlink(String),
    Copy {
        via: Via,
        from: String,
        to: String,
    },
    /// Copies a file or a directory with `cairn cp`, from the present or from a point.
    CopyScope {
        from: String,
        to: String,
        at: Option<Point>,
    },
    /// Renames a file or a directory.
    Rename {
        via: Via,
        from: String,
        to: String,
    },
    SetAccess {
        key: String,
        mode: u32,
        has_other_owner: bool,
    },
    /// Makes a directory through the mount.
    MakeDirectory {
        key: String,
        mode: u32,
    },
    CreateBucket(String),
    DeleteBucket(String),
    /// Sets or removes a setting of a bucket or an object.
    Configure {
        key: String,
        setting: Setting,
        is_set: bool,
    },
    /// Removes one file with a lifecycle rule.
    Expire(String),
    /// Removes one key. Through S3 it may be the marker of a directory with files, which then goes with the last one.
    Remove {
        via: Via,
        key: String,
    },
    /// Removes a directory with its contents. S3 leaves a bucket's own marker.
    RemoveTree {
        via: Via,
        directory: String,
    },
    Purge(String),
    Undelete {
        scope: String,
        at: Option<Point>,
    },
    Revert {
        scope: String,
        at: Point,
    },
    /// Undoes the last change of the file `key`, which came right after the point `before`.
    Undo {
        key: String,
        before: Point,
        moved_to: Option<String>,
    },
    Recode {
        scope: String,
        layout: &'static str,
    },
    StartUpload {
        key: String,
        id: u64,
    },
    /// Adds or replaces a part; `index` starts at 0.
    UploadPart {
        key: String,
        index: usize,
        data: Data,
    },
    CopyPart {
        key: String,
        index: usize,
        from: String,
    },
    /// Completes an upload. A quota on its bucket has no free space meanwhile, since the parts are already charged.
    CompleteUpload(String),
    AbortUpload(String),
    SetVersioning {
        via: Via,
        change: Versioning,
    },
    ChangeVersion {
        via: Via,
        key: String,
        serial: u64,
        change: VersionChange,
    },
    /// Empties the versioned bucket, despite holds and governance retention.
    DestroyVersions,
    /// Tries a step that a lock, a quota or the state of a bucket or directory forbids. It must fail and change nothing.
    Refused(Box<Step>),
    /// Kills the elected master, and restarts it after the election.
    Elect,
    Record(Point),
    /// Locks a snapshot for some seconds.
    LockSnapshot(Point),
    /// Repeats the deletion until a lock has ended.
    DeleteSnapshot(Point),
    /// Sets the offset of a daemon's wall clock, or else of the commands' clock.
    ShiftClock {
        daemon: Option<&'static str>,
        seconds: i64,
    },
    /// Leaves a daemon little free space for some seconds.
    RunShortOfSpace(&'static str),
    SetHistory(bool),
    SetLayout(&'static str),
    /// Sets a quota that the run cannot reach.
    SetQuota(String),
    RemoveQuota(String),
    /// Tries a step that adds bytes while the quota on `prefix` is exhausted. It must fail and change nothing.
    OverQuota {
        prefix: String,
        step: Box<Step>,
    },
    SetValue {
        text: String,
        appends: bool,
    },
    Queue(QueueChange),
    Pools(PoolChange),
    BackUpFiles,
    PruneBackups,
    RestoreFiles {
        scope: String,
        overwrites: bool,
    },
    BackUpMasters,
    /// Restores the masters, adopts the orphans, and gets the rest from a file backup of the current state.
    LoseMasters,
    /// Reads everything in every way.
    Verify,
    VerifyPoint(Point),
    /// Waits until the space is within its bound.
    Settle,
}

/// Returns true if `scope` is a directory or the whole store.
pub(super) fn is_directory(scope: &str) -> bool {
    scope.is_empty() || scope.ends_with('/')
}

/// Returns the directories above `key`, outermost first.
pub(super) fn parents(key: &str) -> impl Iterator<Item = &str> {
    key.match_indices('/').map(move |(index, _)| &key[..=index]).filter(move |parent| *parent != key)
}

/// Returns the marker of the bucket that contains `key`.
pub(super) fn bucket_of(key: &str) -> &str {
    parents(key).next().unwrap_or(key)
}
