//! A master that goes on alone: after most of its group is lost for ever, or from a backup.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use cairn_proto::storage::{BackupFileError, BackupReader};
use cairn_proto::wire;
use cairn_proto::wire::snapshot_piece::Piece;

use super::open::{OpenedStore, check, known_cluster};
use crate::store::disk::directory::StoreDirectory;
use crate::store::disk::identity::Identity;
use crate::store::raft::{LogStore, Peers, ReceiveError, SnapshotReceiver, StandIn, first_vote};
use crate::store::state::state_database::StateDatabase;
use crate::store::state::state_directory::StateDirectory;
use crate::store::{
    ChangeError, Command, CommitError, DirectoryError, Epoch, Group, IdentityError, LEASE_KEY, Member, OpenError,
    ReadError, StartError, StateError, StoreOptions, View,
};

/// Log indexes that are left out. Who goes on may lack changes that others were told of: a number that was given out then,
/// such as that of a session, is never given to somebody else.
const SKIPPED_INDEXES: u64 = 1 << 32;

/// Why a master does not go on alone.
#[derive(Debug, thiserror::Error)]
pub enum RecoverError {
    /// Its data cannot be used.
    #[error(transparent)]
    Open(#[from] OpenError),
    /// It belongs to no group that it could lead.
    #[error(transparent)]
    Change(#[from] ChangeError),
    /// What is to follow from it cannot be put on record.
    #[error("cannot write to the state: {0}")]
    Commit(#[from] CommitError),
    /// The backup cannot be read.
    #[error("cannot read the backup: {0}")]
    Backup(#[from] BackupFileError),
    /// The backup is not whole, or there is no room for it.
    #[error("cannot use the backup: {0}")]
    Unfit(String),
    /// The master has data already.
    #[error("{} holds a master's data already: a backup is restored into an empty folder", dir.display())]
    Occupied {
        /// The folder.
        dir: PathBuf,
    },
}

macro_rules! opening {
    ($($error:ty),*) => {$(
        impl From<$error> for RecoverError {
            fn from(error: $error) -> Self {
                Self::Open(error.into())
            }
        }
    )*};
}

opening!(StartError, DirectoryError, IdentityError, StateError, ReadError);

impl From<io::Error> for RecoverError {
    fn from(error: io::Error) -> Self {
        Self::Open(OpenError::Log(error))
    }
}

impl From<ReceiveError> for RecoverError {
    fn from(error: ReceiveError) -> Self {
        Self::Unfit(error.to_string())
    }
}

/// Makes the master of these options, which must not run, the only one of its group; returns those that are out of it.
///
/// What it has in its log counts, whether or not a majority ever had it. `consequences` are put on record with it. All that
/// is on stable storage on return.
pub async fn recover(
    options: &StoreOptions,
    consequences: impl FnOnce(&dyn View) -> Result<Command, ReadError>,
) -> Result<Vec<Member>, RecoverError> {
    let OpenedStore { directory, identity, log, state, state_machine } = OpenedStore::take(options).await?;
    let (mut log_closed, mut state_closed) = (log.closed(), state.current().closed());
    let full_disk = log.full_disk();
    let cluster = known_cluster(&identity, &state);
    let peers = Arc::new(Peers::new(options.master, identity.id, &[], cluster, Arc::clone(&options.connector)));
    let state_machine = state_machine.heed(full_disk);
    let starting = Group::start_on(StandIn, options.master, options.log.into(), peers, log, state_machine);
    let (group, watching) = starting.await?;
    let lost = go_on_alone(&group, &state, consequences).await;
    group.stop().await;
    watching.abort();
    drop((group, state));
    while log_closed.changed().await.is_ok() {}
    while state_closed.changed().await.is_ok() {}
    let lost = lost?;
    let newest = StateDirectory::new(directory.state()).newest()?.0;
    StateDatabase::open(&newest, false)?.skip_indexes(SKIPPED_INDEXES)?;
    drop(directory);
    Ok(lost)
}

async fn go_on_alone(
    group: &Group,
    state: &crate::store::state::state_store::StateStore,
    consequences: impl FnOnce(&dyn View) -> Result<Command, ReadError>,
) -> Result<Vec<Member>, RecoverError> {
    let lost = group.leave_others().await?;
    let (epoch, command) = {
        let view = state.view()?;
        (epoch(view.as_ref())?, consequences(view.as_ref())?)
    };
    // A cluster that never had an elected master has nothing that could be lacking.
    if let Some(epoch) = epoch {
        group.propose(epoch, command).await?;
    }
    Ok(lost)
}

/// The epoch that commands have to be of.
fn epoch(view: &dyn View) -> Result<Option<Epoch>, ReadError> {
    let Some(lease) = view.get(LEASE_KEY)? else { return Ok(None) };
    Ok(Some(Epoch(crate::store::apply::decode_lease(&lease.value)?.epoch)))
}

/// Puts the state of a backup into the empty folder of a master, which is then the only one of its group.
pub async fn restore(
    options: &StoreOptions,
    backup: BackupReader,
    consequences: impl FnOnce(&dyn View) -> Result<Command, ReadError>,
) -> Result<(), RecoverError> {
    check(options)?;
    let unpacking = {
        let options = options.clone();
        tokio::task::spawn_blocking(move || unpack(&options, backup))
    };
    let Unpacked { directory, identity, mut log, term } = unpacking.await.map_err(io::Error::other)??;
    let mut log_closed = log.closed();
    first_vote(&mut log, term, options.master).await?;
    drop(log);
    while log_closed.changed().await.is_ok() {}
    // Last of all: with an identity on disk, the folder is a master's.
    identity.write(directory.root())?;
    drop(directory);
    recover(options, consequences).await.map(drop)
}

struct Unpacked {
    directory: StoreDirectory,
    identity: Identity,
    log: LogStore,
    /// Of the last entry that the state contains.
    term: u64,
}

fn unpack(options: &StoreOptions, mut backup: BackupReader) -> Result<Unpacked, RecoverError> {
    let directory = StoreDirectory::take(&options.dir)?;
    let states = StateDirectory::new(directory.state());
    let is_empty = Identity::read(directory.root())?.is_none() && states.newest()?.1;
    if !is_empty {
        return Err(RecoverError::Occupied { dir: options.dir.clone() });
    }
    let Some(Piece::Header(header)) = backup.next_piece()?.and_then(|piece| piece.piece) else {
        return Err(RecoverError::Unfit("it does not begin with what it contains".to_owned()));
    };
    let mut receiver = SnapshotReceiver::begin(&directory.incoming(), header.files)?;
    while let Some(piece) = backup.next_piece()? {
        receiver.take(piece)?;
    }
    let snapshot = receiver.finish()?;
    let staging = states.staging()?;
    snapshot.copy_to(&staging)?;
    let identity = Identity::generate(options.master);
    let only = wire::Member {
        master: options.master,
        name: options.name.clone(),
        address: options.address.clone(),
        disk: identity.id.to_wire(),
    };
    let restored = StateDatabase::open(&staging, false)?;
    restored.leave_to(only)?;
    let term = restored.position()?.last_log_id.map_or(0, |last| last.term);
    drop(restored);
    let log = LogStore::open(&directory.log(), true, options.log_writing)?;
    states.install(&staging)?;
    Ok(Unpacked { directory, identity, log, term })
}
