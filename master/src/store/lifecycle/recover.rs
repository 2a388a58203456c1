//! Recovery from quorum loss: makes one surviving master the only member of its group.

use std::sync::Arc;

use tokio::sync::watch;

use super::open::{OpenedStore, introduction, known_cluster, validate_options};
use super::recover_error::RecoverError;
use super::recovery_plan::{RecoveryPlan, plan, probe, require_longest_log};
use crate::store::disk::directory::StoreDirectory;
use crate::store::disk::identity::Identity;
use crate::store::disk::marker::Marker;
use crate::store::raft::{Peers, SimulatedPeers, StoredGroup, last_term_and_index};
use crate::store::state::state_database::StateDatabase;
use crate::store::state::state_directory::StateDirectory;
use crate::store::{Command, Epoch, Group, LEASE_KEY, ReadError, StoreOptions, View};

/// Number of log indexes to skip. The survivor may lack acknowledged entries, and ids derived from their indexes, such
/// as session ids, must not be reused.
pub(crate) const SKIPPED_INDEXES: u64 = 1 << 32;

/// Returns the plan that [`recover`] would follow, or the error that it would return. Does not change the log or the
/// state.
pub async fn plan_recovery(options: &StoreOptions) -> Result<RecoveryPlan, RecoverError> {
    let mut stored = open_survivor(options).await?;
    let planned = plan_for(options, &mut stored).await;
    close_unchanged(stored).await;
    planned
}

/// Makes a stopped master the only member of its group.
///
/// Every entry in its log is applied, even if it never reached a quorum. The commands from `build_commands` are committed
/// next. All changes are durable on return. After an interruption, the master refuses to start until `recover` has been
/// run again.
pub async fn recover(
    options: &StoreOptions,
    build_commands: impl FnOnce(&dyn View) -> Result<Vec<Command>, ReadError>,
) -> Result<RecoveryPlan, RecoverError> {
    let mut stored = open_survivor(options).await?;
    let plan = match plan_for(options, &mut stored).await {
        Ok(plan) => plan,
        Err(refused) => {
            close_unchanged(stored).await;
            return Err(refused);
        }
    };
    let marked = Marker::Recovering.set(stored.directory.root(), "cairn master recover has not finished");
    marked.map_err(|source| stored.directory.unusable(source))?;
    let directory = run_as_sole_member(options, stored, build_commands).await?;
    Marker::Recovering.clear(directory.root()).map_err(|source| directory.unusable(source))?;
    Ok(plan)
}

async fn open_survivor(options: &StoreOptions) -> Result<OpenedStore, RecoverError> {
    validate_options(options)?;
    // Opening a directory without an identity would initialize a new master.
    if Identity::read(&options.dir)?.is_none() {
        return Err(RecoverError::Empty { dir: options.dir.clone() });
    }
    Ok(OpenedStore::load(options, Some(Marker::Recovering)).await?)
}

async fn plan_for(options: &StoreOptions, stored: &mut OpenedStore) -> Result<RecoveryPlan, RecoverError> {
    let group = StoredGroup::read(&mut stored.log, &mut stored.state_machine).await?;
    let own = introduction(options, &stored.identity);
    let responses = probe(&own, &group, &options.members, &peers(options, stored)).await;
    let planned = plan(options.master, &group, &responses.iter().map(|(id, peer)| (*id, peer.standing)).collect())?;
    require_longest_log(last_term_and_index(&mut stored.log, &mut stored.state_machine).await?.1, &responses)?;
    Ok(planned)
}

fn peers(options: &StoreOptions, stored: &OpenedStore) -> Peers {
    let cluster = known_cluster(&stored.identity, &stored.state);
    Peers::new(options.master, stored.identity.id, &[], cluster, Arc::clone(&options.connector))
}

/// Closes the databases like a clean shutdown.
pub(super) async fn close_unchanged(stored: OpenedStore) {
    let OpenedStore { directory, log, state, state_machine, .. } = stored;
    let closed = [log.closed(), state.current().closed()];
    drop((log, state, state_machine));
    wait_closed(closed).await;
    drop(directory);
}

pub(super) async fn wait_closed(databases: impl IntoIterator<Item = watch::Receiver<()>>) {
    for mut closed in databases {
        while closed.changed().await.is_ok() {}
    }
}

/// Removes all other members, commits the commands from `build_commands` and closes the databases. Returns the directory,
/// still locked.
pub(super) async fn run_as_sole_member(
    options: &StoreOptions,
    stored: OpenedStore,
    build_commands: impl FnOnce(&dyn View) -> Result<Vec<Command>, ReadError>,
) -> Result<StoreDirectory, RecoverError> {
    let peers = Arc::new(peers(options, &stored));
    let OpenedStore { directory, log, state, state_machine, .. } = stored;
    let closed = [log.closed(), state.current().closed()];
    let state_machine = state_machine.with_disk_full_retry(log.full_disk());
    let starting =
        Group::start_with_network(SimulatedPeers, options.master, options.log.into(), true, peers, log, state_machine);
    let (group, watching) = starting.await?;
    let alone = remove_peers_and_commit(&group, &state, build_commands).await;
    group.stop().await;
    watching.abort();
    drop((group, state));
    wait_closed(closed).await;
    alone?;
    let newest = StateDirectory::new(directory.state()).newest()?.0;
    StateDatabase::open(&newest, false)?.skip_indexes(SKIPPED_INDEXES)?;
    Ok(directory)
}

async fn remove_peers_and_commit(
    group: &Group,
    state: &crate::store::state::state_store::StateStore,
    build_commands: impl FnOnce(&dyn View) -> Result<Vec<Command>, ReadError>,
) -> Result<(), RecoverError> {
    group.remove_other_members().await?;
    let (epoch, commands) = {
        let view = state.view()?;
        (epoch(view.as_ref())?, build_commands(view.as_ref())?)
    };
    // Without a lease, no master was ever elected, so no change can have been lost.
    if let Some(epoch) = epoch {
        for command in commands {
            group.propose(epoch, command).await?;
        }
    }
    Ok(())
}

/// Returns the epoch of the stored lease, if any.
fn epoch(view: &dyn View) -> Result<Option<Epoch>, ReadError> {
    let Some(lease) = view.get(LEASE_KEY)? else { return Ok(None) };
    Ok(Some(Epoch(crate::store::apply::decode_lease(&lease.value)?.epoch)))
}
