use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use cairn_proto::ids::MasterId;
use cairn_proto::transport::Connector;
use cairn_proto::wire::DiskRoom;

use crate::clock::WallClock;

/// A member of the master group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Member {
    /// Raft id, which is never reused for another data directory.
    pub id: u64,
    /// Display name.
    pub name: String,
    /// The `host:port` that the master serves at.
    pub address: String,
}

/// Timing of the leader lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LeaseOptions {
    /// Duration of a lease that is not extended. Slow commits lengthen it.
    pub period: Duration,
    /// Interval at which the holder extends the lease.
    pub extension: Duration,
    /// Extra time beyond the period that another master waits before acquiring the lease.
    pub buffer: Duration,
}

impl Default for LeaseOptions {
    fn default() -> Self {
        Self {
            period: Duration::from_secs(2),
            extension: Duration::from_millis(500),
            buffer: Duration::from_millis(300),
        }
    }
}

/// Log compaction settings.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LogOptions {
    /// Number of entries retained before the latest snapshot, so that a slightly lagging follower can catch up from the
    /// log.
    pub keep_entries: u64,
    /// Number of entries between snapshots.
    pub snapshot_every_entries: u64,
}

impl Default for LogOptions {
    fn default() -> Self {
        Self { keep_entries: 50_000, snapshot_every_entries: 20_000 }
    }
}

/// The mode in which the Raft log is written and synced.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum LogWriting {
    /// A dedicated thread writes the log, so appends do not block and can share syncs.
    #[default]
    Thread,
    /// The appending task writes synchronously. For simulated time, which does not wait for other threads.
    Inline,
    /// Like [`Self::Thread`], but never syncs. Only for checking that power-loss tests detect data loss; no
    /// configuration selects it.
    Unsynced,
}

/// Options for opening a master's store.
#[derive(Debug, Clone)]
pub struct StoreOptions {
    /// This master's data directory, created if missing.
    pub dir: PathBuf,
    /// This master's Raft id.
    pub master: u64,
    /// This master's display name.
    pub name: String,
    /// The `host:port` at which other masters and clients reach this master.
    pub address: String,
    /// Initial members of a new group, including this master; must be identical on all of them. After bootstrap, the
    /// log defines the membership. Empty if this master joins an existing group.
    pub members: Vec<Member>,
    /// Addresses of masters in the group to join. Must be empty if `members` is set.
    pub join: Vec<String>,
    /// Timing of the leader lease.
    pub lease: LeaseOptions,
    /// Opens connections to the other masters.
    pub connector: Arc<dyn Connector>,
    /// Log compaction settings.
    pub log: LogOptions,
    /// Clock for informational timestamps in records.
    pub wall_clock: Arc<dyn WallClock>,
    /// The mode in which the log is written.
    pub log_writing: LogWriting,
    /// Free space below which commands that grow the state are refused. `None` derives it from the disk size.
    pub min_free_bytes: Option<u64>,
}

/// A master's role in the Raft group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MemberRole {
    /// The master votes and counts toward the quorum.
    Voter,
    /// The master is catching up and does not vote.
    Learner,
}

/// Reachability of a master.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MemberState {
    /// The master responded within the last lease period.
    Active,
    /// The master did not respond within the last lease period.
    Unreachable,
    /// Reachability is unknown. A follower knows only its own state and the leader's.
    Unknown,
}

/// The status of one member, as seen by this master.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberStatus {
    /// Id, name and address.
    pub member: Member,
    /// Reachability from this master.
    pub state: MemberState,
    /// Voter or learner.
    pub role: MemberRole,
    /// UUID of the member's data directory.
    pub disk: MasterId,
    /// Whether the member is the Raft leader.
    pub raft_leader: bool,
    /// Whether the member holds the lease.
    pub elected: bool,
    /// For this master, the last applied log index. For others, the last replicated index known to the Raft leader.
    pub applied_index: Option<u64>,
    /// The member's disk space, if reported.
    pub room: Option<DiskRoom>,
    /// The member's software version, or empty if not reported.
    pub program: String,
    /// Whether the member lacks entries that it had acknowledged, because its data was rolled back to an older copy.
    pub lapsed: bool,
}
