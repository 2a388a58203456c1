//! Restore: creates a single-master group from a backup.

use std::io;
use std::path::Path;

use crate::store::BackupReader;
use cairn_disk::sync_dir;
use cairn_proto::wire;
use tokio_util::sync::CancellationToken;

use super::open::{OpenedStore, validate_options};
use super::recover::{run_as_sole_member, wait_closed};
use super::recover_error::RecoverError;
use crate::store::disk::directory::StoreDirectory;
use crate::store::disk::durable_files::empty_dir;
use crate::store::disk::identity::Identity;
use crate::store::disk::marker::Marker;
use crate::store::raft::{LogStore, SnapshotFiles, initialize_vote};
use crate::store::state::state_database::StateDatabase;
use crate::store::state::state_directory::StateDirectory;
use crate::store::{Command, ReadError, StoreOptions, UnpackedBackup, View, run_cancellable, unpack_backup};

/// Verifies a backup and installs it in an empty directory, as a single-master group. Returns the number of files in
/// the backup and the result of `inspect`.
///
/// A backup that fails verification leaves the directory empty. After an interruption the master refuses to start, and
/// the next call discards the partial result.
pub(crate) async fn restore_backup<T: Send + 'static>(
    options: &StoreOptions,
    backup: BackupReader,
    inspect: impl FnOnce(&dyn View) -> Result<T, ReadError> + Send + 'static,
    build_commands: impl FnOnce(&dyn View) -> Result<Vec<Command>, ReadError>,
) -> Result<(u64, T), RecoverError> {
    validate_options(options)?;
    let installing = {
        let options = options.clone();
        run_cancellable(move |cancel| unpack_and_install(&options, backup, cancel, inspect))
    };
    let (group, directory, contents) = installing.await??;
    group.finish(directory).await?;
    let stored = OpenedStore::load(options, Some(Marker::Restoring)).await?;
    Identity { cluster: *stored.state.cluster().borrow(), ..stored.identity }.write(stored.directory.root())?;
    let directory = run_as_sole_member(options, stored, build_commands).await?;
    Marker::Restoring.clear(directory.root()).map_err(|source| directory.unusable(source))?;
    Ok(contents)
}

/// A single-master group with a state, an empty log and an identity that is not yet written.
pub(super) struct NewGroup {
    pub(super) identity: Identity,
    log: LogStore,
    /// Term of the last entry that the state contains.
    term: u64,
}

impl NewGroup {
    /// Makes this master the only member in the closed database `state`, and creates the log.
    pub(super) fn prepare(
        options: &StoreOptions,
        directory: &StoreDirectory,
        state: &Path,
    ) -> Result<Self, RecoverError> {
        let identity = Identity::generate(options.master);
        let only = wire::Member {
            master: options.master,
            name: options.name.clone(),
            address: options.address.clone(),
            disk: identity.id.to_wire(),
        };
        let restored = StateDatabase::open(state, false)?;
        restored.reset_membership(only)?;
        let term = restored.position()?.last_log_id.map_or(0, |last| last.term);
        drop(restored);
        let log = LogStore::open(&directory.log(), true, options.log_writing)?;
        Ok(Self { identity, log, term })
    }

    /// Writes the vote and the identity durably, and unlocks the directory.
    pub(super) async fn finish(self, directory: StoreDirectory) -> Result<(), RecoverError> {
        let Self { identity, mut log, term } = self;
        let closed = log.closed();
        initialize_vote(&mut log, term, identity.master).await?;
        drop(log);
        wait_closed([closed]).await;
        Ok(identity.write(directory.root())?)
    }
}

fn unpack_and_install<T>(
    options: &StoreOptions,
    backup: BackupReader,
    cancel: &CancellationToken,
    inspect: impl FnOnce(&dyn View) -> Result<T, ReadError>,
) -> Result<(NewGroup, StoreDirectory, (u64, T)), RecoverError> {
    let directory = StoreDirectory::lock(&options.dir)?;
    let (root, unusable) = (directory.root(), |source| directory.unusable(source));
    if Marker::Restoring.read(root).map_err(unusable)?.is_some() {
        discard_partial_restore(&directory).map_err(unusable)?;
    }
    let has_state = !StateDirectory::new(directory.state()).newest().map_err(unusable)?.1;
    if has_state || Identity::read(root)?.is_some() {
        return Err(RecoverError::Occupied { dir: options.dir.clone() });
    }
    let UnpackedBackup { snapshot, files, inspected } = unpack_backup(backup, &directory.incoming(), cancel, inspect)?;
    Marker::Restoring.set(root, "cairn master restore has not finished").map_err(unusable)?;
    let installed = install(options, &directory, &snapshot)?;
    Ok((installed, directory, (files, inspected)))
}

/// Deletes the files of an interrupted restore, but keeps its marker.
fn discard_partial_restore(directory: &StoreDirectory) -> io::Result<()> {
    Identity::delete(directory.root())?;
    for dir in [directory.log(), directory.state()] {
        empty_dir(&dir)?;
        sync_dir(&dir)?;
    }
    Ok(())
}

fn install(
    options: &StoreOptions,
    directory: &StoreDirectory,
    snapshot: &SnapshotFiles,
) -> Result<NewGroup, RecoverError> {
    let unusable = |source| directory.unusable(source);
    let states = StateDirectory::new(directory.state());
    let staging = states.staging().map_err(unusable)?;
    snapshot.copy_to(&staging).map_err(unusable)?;
    let group = NewGroup::prepare(options, directory, &staging)?;
    states.install(&staging).map_err(unusable)?;
    Ok(group)
}
