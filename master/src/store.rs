//! The replicated store: one key-value state that every master applies in the same order.
//!
//! Managers see the [`Store`] and [`View`] traits. [`ReplicatedStore`] stands behind them in a daemon,
//! [`MemoryStore`] in their tests; both run commands through the same [`apply`](apply::apply).

mod administration;
pub mod apply;
mod backup;
mod cancellable;
#[cfg(test)]
mod cluster_tests;
mod commands;
mod disk;
mod introduction;
mod leader_status;
mod lifecycle;
mod memory;
mod options;
mod queue;
mod raft;
mod replicated;
mod room;
mod session;
mod state;
mod unpacked_backup;
mod versioned;
mod view;

pub use administration::AdministrationError;
pub use commands::command::Command;
pub use commands::commit_error::{CommitError, Committed};
pub use commands::operation::{Expected, Operation};
pub use disk::directory::DirectoryError;
pub use disk::identity::IdentityError;
#[cfg(any(test, fuzzing))]
pub use disk::journal::fuzzing::fuzz_journal;
pub use leader_status::{Epoch, LeaderStatus};
pub use lifecycle::open::{OpenError, open, open_with};
pub use lifecycle::recover::{RecoverError, plan_recovery, recover};
pub use lifecycle::recovery_plan::RecoveryPlan;
pub use memory::MemoryStore;
pub use options::{LeaseOptions, LogOptions, LogWriting, Member, MemberRole, MemberState, MemberStatus, StoreOptions};
pub use queue::{Claims, CommandQueue, Turn};
pub use replicated::{FatalError, ReplicatedStore};
pub use session::StoreSession;
pub use state::change::Change;
pub use state::change_history::{ChangeHistory, ChangePage, HistoryLost};
pub use state::state_store::StateError;
pub use unpacked_backup::UnpackError;
pub use versioned::Versioned;
pub use view::{ReadError, View};

pub(crate) use apply::encode_lease;
pub(crate) use cancellable::run_cancellable;
pub(crate) use commands::command_number::CommandNumber;
pub(crate) use commands::outcome::Outcome;
pub(crate) use commands::proposal::Proposal;
pub(crate) use commands::recent_commands::RecentCommands;
pub(crate) use introduction::Introduction;
pub(crate) use lifecycle::restore::restore;
pub(crate) use raft::{Admission, Group, ReceiveError, RequestError, SnapshotFiles, SnapshotReceiver};
pub use raft::{ChangeError, LogLimits, LogSize, RaftProgress, StartError};
pub(crate) use state::known_masters::KnownMasters;
pub(crate) use state::state_store::encode_cluster;
pub(crate) use unpacked_backup::{UnpackedBackup, unpack_backup};

use std::sync::Arc;

use tokio::sync::watch;
use tonic::async_trait;

/// Key of the leader lease.
pub const LEASE_KEY: &[u8] = b"lease";

/// Key of the cluster's id, written once.
pub const CLUSTER_KEY: &[u8] = b"cluster";

/// In front of the records whose changes can be watched.
pub const WATCHED_PREFIX: &[u8] = b"key/";

/// Bytes of the keys and values of one command.
pub(crate) const COMMAND_LIMIT_BYTES: usize = 8 << 20;

/// First byte of every record in the store: the version of its format.
pub const RECORD_FORMAT: u8 = 1;

/// What the managers of a master need of the replicated state.
#[async_trait]
pub trait Store: Send + Sync {
    /// Applies all operations of the command, or none. Returns once a majority of masters has the command on
    /// stable storage and this master has applied it, so that a later [`view`](Self::view) shows it.
    ///
    /// `epoch` is the epoch of the lease under which the caller decided.
    async fn commit(&self, epoch: Epoch, command: Command) -> Result<Committed, CommitError>;

    /// One consistent snapshot of the state that this master has applied.
    fn view(&self) -> Result<Box<dyn View>, ReadError>;

    /// Index of the last command that was answered before this call, whoever was elected then: a state not older than it
    /// holds all that anybody has been told. One round to a majority of masters, shared by all calls that wait for it.
    /// `None`: this master cannot tell, since it has lost the majority.
    async fn read_index(&self) -> Option<u64>;

    /// Returns once this master has applied the command at `index`. Waits for ever if none comes: bound it.
    async fn wait_applied(&self, index: u64);

    /// Whether this master is the elected one, and every change of that.
    fn leader_status(&self) -> watch::Receiver<LeaderStatus>;

    /// The latest changes of watched records that this master has applied.
    fn changes(&self) -> Arc<ChangeHistory>;

    /// Why the masters' disks take nothing now that makes the state grow; `None` while they do.
    fn shortage(&self) -> Option<String>;
}
