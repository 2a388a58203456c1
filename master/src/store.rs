//! The replicated store: a key-value state to which every master applies the same commands in the same order.
//!
//! Managers use the [`Store`] and [`View`] traits. [`ReplicatedStore`] implements them in the daemon and
//! [`MemoryStore`] in tests; both run commands through [`apply`](apply::apply).

mod administration;
pub mod apply;
mod backup;
mod cancellable;
mod cluster_id;
#[cfg(test)]
mod cluster_tests;
mod commands;
mod concat;
mod disk;
mod disk_space;
mod history;
mod introduction;
mod leader_status;
pub(crate) mod lease;
mod lifecycle;
pub(crate) mod lineage;
mod memory;
mod options;
mod queue;
mod raft;
mod raft_service;
mod renewal;
mod replicated;
mod rival;
mod session;
mod state;
mod unpacked_backup;
mod view;

pub use administration::AdministrationError;
pub use apply::decode_counter;
pub use cairn_proto::storage::{BackupFileError, BackupReader, BackupWriter};
pub use commands::command::Command;
pub use commands::operation::{Expected, Operation};
pub use commands::outcome::{CommitError, Committed};
pub use disk::directory::DirectoryError;
pub use disk::identity::IdentityError;
#[cfg(any(test, fuzzing))]
pub use disk::journal::fuzz_target::fuzz_journal;
#[doc(hidden)]
pub use disk::marker::WITNESSES_FILE;
pub use leader_status::{Epoch, LeaderStatus};
#[doc(hidden)]
pub use lifecycle::generation::{first_id_after, generation_of};
pub use lifecycle::open::{OpenError, open, open_with};
pub(crate) use lifecycle::recover::SKIPPED_INDEXES;
pub use lifecycle::recover::{plan_recovery, recover};
pub use lifecycle::recover_error::RecoverError;
pub use lifecycle::recovery_plan::RecoveryPlan;
#[doc(hidden)]
pub use lifecycle::survivor::Survivor;
pub use memory::MemoryStore;
pub use options::{LeaseOptions, LogOptions, LogWriting, Member, MemberRole, MemberState, MemberStatus, StoreOptions};
pub use queue::{Claims, CommandQueue, KeyLockGuard};
pub use replicated::{FatalError, ReplicatedStore};
#[doc(hidden)]
pub use rival::Rival;
pub use session::StoreSession;
pub(crate) use session::UNCOMMITTED;
pub use state::change_history::{Change, ChangeHistory, ChangePage, HistoryLost};
pub use state::state_store::StateError;
pub use unpacked_backup::UnpackError;
pub use view::{Cursor, ReadError, Versioned, View};

pub(crate) use apply::encode_lease;
pub(crate) use cancellable::run_cancellable;
pub(crate) use cluster_id::{decode_cluster, encode_cluster};
pub(crate) use commands::outcome::Outcome;
pub(crate) use commands::proposal::{CommandNumber, Proposal};
pub(crate) use commands::recent_commands::RecentCommands;
pub(crate) use disk::damage::IF_DAMAGE_LASTS;
pub(crate) use introduction::Introduction;
pub(crate) use lifecycle::restore::restore_backup;
pub(crate) use lifecycle::survivor::{inspect_survivor, recover_survivor};
pub(crate) use raft::REPORT_LIFETIME;
pub(crate) use raft::{Admission, Group, ReceiveError, RequestError, SnapshotFiles, SnapshotReceiver};
pub use raft::{ChangeError, LogLimits, LogSize, RaftProgress, StartError};
pub(crate) use raft_service::RaftService;
pub(crate) use state::known_masters::KnownMasters;
pub(crate) use state::write_watch::WriteWatch;
pub(crate) use unpacked_backup::{UnpackedBackup, unpack_backup};

use std::sync::Arc;

use tokio::sync::watch;
use tonic::async_trait;

/// Key of the leader lease.
pub const LEASE_KEY: &[u8] = b"lease";

/// Key of the cluster id, which is written once.
pub const CLUSTER_KEY: &[u8] = b"cluster";

/// Keys of the records that identify the history of the state. The layer `state` writes them.
pub(crate) const CLUSTER_EPOCH_KEY: &[u8] = b"cluster_epoch";
pub(crate) const LINEAGE_KEY: &[u8] = b"lineage";
pub(crate) const OLDER_STATE_KEY: &[u8] = b"older-state";

/// Key prefix of the records that clients can watch.
pub const WATCHED_PREFIX: &[u8] = b"key/";

/// Key of the record of a rename in batches. Watchers get its change in place of a batch's other changes.
pub(crate) const PENDING_RENAME_KEY: &[u8] = b"job/rename";

/// Maximum total size of the keys and values in one command.
pub(crate) const COMMAND_LIMIT_BYTES: usize = 8 << 20;

/// The same limit for a command with a condition on a prefix, such as the rename of a directory.
pub(crate) const PREFIX_COMMAND_LIMIT_BYTES: usize = 37 << 20;

/// Maximum size of a message between masters. It fits the largest command with its framing, after a replication batch.
pub(crate) const RAFT_MESSAGE_LIMIT_BYTES: usize = 45 << 20;

/// Format version, stored as the first byte of every record.
pub const RECORD_FORMAT: u8 = 1;

/// The newest state format that this program supports. The first byte of the value at [`CLUSTER_KEY`] is the format of
/// the state, so a master that does not support it refuses to start.
pub const STATE_FORMAT: u8 = 12;

/// The state format of the oldest supported release. The elected master raises an older state to it before it serves.
pub(crate) const OLDEST_STATE_FORMAT: u8 = 10;

/// The interface through which a master's managers read and change the replicated state.
#[async_trait]
pub trait Store: Send + Sync {
    /// Applies a command atomically. Returns once a quorum has the command on stable storage and this master has
    /// applied it, so a later [`view`](Self::view) includes it.
    ///
    /// `epoch` is the lease epoch in which the caller built the command.
    async fn commit(&self, epoch: Epoch, command: Command) -> Result<Committed, CommitError>;

    /// Returns a consistent snapshot of the state that this master has applied.
    fn view(&self) -> Result<Box<dyn View>, ReadError>;

    /// Returns a log index that covers every command acknowledged before this call, by any master. Reading at or after
    /// this index is linearizable.
    ///
    /// Costs one round trip to a quorum, shared among concurrent callers. Returns `None` if no quorum responds.
    async fn read_index(&self) -> Option<u64>;

    /// Waits until this master has applied the command at `index`. Has no timeout, so the caller must set one.
    async fn wait_applied(&self, index: u64);

    /// Subscribes to this master's leader status.
    fn leader_status(&self) -> watch::Receiver<LeaderStatus>;

    /// Returns another voter's address while this master's disk hangs, which keeps it from learning of elections.
    #[doc(hidden)]
    fn referral(&self) -> Option<String> {
        None
    }

    /// Returns the history of recently applied changes to watched records.
    fn changes(&self) -> Arc<ChangeHistory>;

    /// Returns the reason if the masters' disks are too full to accept commands that grow the state.
    fn shortage(&self) -> Option<String>;

    /// Returns whether this master's disk is close to the point where growth is refused.
    fn is_low_on_space(&self) -> bool {
        self.missing_bytes() > 0
    }

    /// Returns the space that would end the refusal of growth or, without one, the warning about this master's disk.
    #[doc(hidden)]
    fn missing_bytes(&self) -> u64 {
        self.shortage().is_some().into()
    }

    /// Returns the newest state format that each master of the group supports, or `None` for a master that has not
    /// reported it.
    fn member_formats(&self) -> Vec<Option<u32>> {
        vec![Some(STATE_FORMAT.into())]
    }

    /// Returns the Raft ids of the voters.
    #[doc(hidden)]
    fn voter_ids(&self) -> Vec<u64> {
        Vec::new()
    }

    /// Returns the highest Raft id that the group has ever used.
    #[doc(hidden)]
    fn highest_master(&self) -> u64 {
        0
    }

    /// Subscribes to the running masters that have changes which this master lacks.
    #[doc(hidden)]
    fn rivals(&self) -> watch::Receiver<Vec<Rival>> {
        watch::channel(Vec::new()).1
    }

    /// Returns the name and the reported encryption of each master that has a disk.
    #[doc(hidden)]
    fn member_encryption(&self) -> Vec<(String, cairn_proto::wire::Encryption)> {
        Vec::new()
    }
}
