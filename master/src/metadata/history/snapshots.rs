//! Plans the creation and deletion of snapshots. Neither reads or writes any key.

use cairn_proto::ids::SessionId;
use cairn_proto::records::{Key, VersionedPoint, check_snapshot_name, check_snapshot_prefix};
use cairn_proto::{Refusal, wire};

use crate::state::cluster_clock::ClusterTime;
use crate::state::failure::{Failure, StateError};
use crate::state::history::{Schedule, Snapshot, Snapshots, plan_recording};
use crate::state::{State, keys};
use crate::store::StoreSession;

/// Maximum number of named snapshots, and of temporary ones.
pub(crate) const SNAPSHOTS_LIMIT: u64 = 1024;

/// Validates a request, and returns the snapshot that it describes.
pub(super) fn requested_snapshot(request: wire::CreateSnapshotRequest, client: SessionId) -> Result<Snapshot, Refusal> {
    let wire::CreateSnapshotRequest { name, prefix, index, .. } = request;
    if !prefix.is_empty() {
        Key::check(&prefix)?;
    }
    if VersionedPoint::of_index(index).is_some() {
        return Err(Refusal::invalid("a snapshot cannot hold a state of object versions"));
    }
    if name.is_empty() {
        return Ok(Snapshot { session: client.0, index, prefix, ..Snapshot::default() });
    }
    check_snapshot_name(&name)?;
    check_snapshot_prefix(&prefix)?;
    if index != 0 {
        return Err(Refusal::invalid("a named snapshot cannot have an index"));
    }
    Ok(Snapshot { name, prefix, ..Snapshot::default() })
}

/// Returns the number of named snapshots, including those that schedules reserve.
pub(crate) fn claimed_snapshots(state: &State<'_>) -> Result<u64, StateError> {
    let all = Snapshots::read(state)?;
    Ok(all.count_named() + Schedule::read_all(state)?.iter().map(|schedule| schedule.reserved(&all)).sum::<u64>())
}

/// Plans a new snapshot. Returns false, and writes nothing, if it exists.
pub(crate) fn plan_create(session: &mut StoreSession, snapshot: &Snapshot) -> Result<bool, Failure> {
    let (state, is_temporary) = (State(session), snapshot.name.is_empty());
    if state.exists(&Snapshot::store_key(&snapshot.name, SessionId(snapshot.session)))? {
        return Ok(false);
    }
    let all = Snapshots::read(&state)?;
    let (count, next_step) = if is_temporary {
        (all.iter().count() as u64 - all.count_named(), "stop a backup, or a mount of a past state")
    } else if snapshot.schedule.is_empty() {
        (claimed_snapshots(&state)?, "delete one first, or let the schedules keep fewer")
    } else {
        (all.count_named(), "delete one first")
    };
    if count >= SNAPSHOTS_LIMIT {
        let why = format!("the limit of {SNAPSHOTS_LIMIT} snapshots is reached; {next_step}");
        return Err(Refusal::GroupRefused { why }.into());
    }
    if snapshot.index != 0 {
        state.check_readable(&snapshot.prefix, snapshot.index)?;
    }
    // The start of a rename writes the key rules. A condition on its own record would conflict with each batch.
    let is_within_rename = State(session.view()).exists(keys::PENDING_RENAME)?;
    Snapshot { is_within_rename, ..snapshot.clone() }.plan_write(session)?;
    plan_recording(session, snapshot.created_at_ms)?;
    Ok(true)
}

/// Plans the deletion of the snapshot `name`, or of the temporary snapshot of `client` if the name is empty. Returns
/// whether it existed. Fails if it is locked.
pub(super) fn plan_delete(
    session: &mut StoreSession,
    name: &str,
    client: SessionId,
    now: &ClusterTime,
) -> Result<bool, Failure> {
    if !name.is_empty() {
        check_snapshot_name(name)?;
    }
    let snapshot = Snapshot::read(&State(session), &Snapshot::store_key(name, client))?;
    Ok(snapshot.map(|snapshot| snapshot.plan_delete(session, now)).transpose()?.is_some())
}
