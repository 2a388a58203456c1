//! Plans the creation and deletion of snapshots. Neither reads or writes any key.

use cairn_proto::ids::SessionId;
use cairn_proto::records::{Key, check_snapshot_name};
use cairn_proto::{Refusal, wire};

use crate::state::State;
use crate::state::failure::Failure;
use crate::state::format::Format;
use crate::state::history::{Snapshot, Snapshots, history_period, plan_recording};
use crate::store::StoreSession;

/// Maximum number of named snapshots, and of temporary ones.
const SNAPSHOTS_LIMIT: usize = 1024;

/// Validates a request, and returns the snapshot that it describes.
pub(super) fn requested_snapshot(request: wire::CreateSnapshotRequest, client: SessionId) -> Result<Snapshot, Refusal> {
    let wire::CreateSnapshotRequest { name, prefix, index, .. } = request;
    if name.is_empty() {
        if !prefix.is_empty() {
            Key::check(&prefix)?;
        }
        return Ok(Snapshot { session: client.0, index, prefix, ..Snapshot::default() });
    }
    check_snapshot_name(&name)?;
    if index != 0 || !prefix.is_empty() {
        return Err(Refusal::invalid("a named snapshot cannot have a prefix or an index"));
    }
    Ok(Snapshot { name, ..Snapshot::default() })
}

/// Plans a new snapshot. Returns false, and writes nothing, if it exists.
///
/// Also returns false if a temporary snapshot would be the first use of history in an upgraded cluster: a backup
/// must not prevent a downgrade.
pub(super) fn plan_create(
    session: &mut StoreSession,
    snapshot: &Snapshot,
    member_formats: &[Option<u32>],
) -> Result<bool, Failure> {
    let (state, is_temporary) = (State(session), snapshot.name.is_empty());
    let exists = state.exists(&Snapshot::store_key(&snapshot.name, SessionId(snapshot.session)))?;
    let may_raise_format = history_period(&state)?.is_some() && Format::History.is_supported_by(member_formats);
    if exists || (is_temporary && !may_raise_format && !Format::History.is_reached(&state)?) {
        return Ok(false);
    }
    if Snapshots::read(&state)?.iter().filter(|other| other.name.is_empty() == is_temporary).count() >= SNAPSHOTS_LIMIT
    {
        let next_step = if is_temporary { "stop a backup, or a mount of a past state" } else { "delete one first" };
        let why = format!("the limit of {SNAPSHOTS_LIMIT} snapshots is reached; {next_step}");
        return Err(Refusal::GroupRefused { why }.into());
    }
    if snapshot.index != 0 {
        state.check_readable(&snapshot.prefix, snapshot.index)?;
    }
    snapshot.plan_create(session)?;
    plan_recording(session, member_formats, snapshot.created_at_ms)?;
    Ok(true)
}

/// Plans the deletion of the snapshot `name`, or of the temporary snapshot of `client` if the name is empty. Returns
/// whether it existed.
pub(super) fn plan_delete(session: &mut StoreSession, name: &str, client: SessionId) -> Result<bool, Failure> {
    if !name.is_empty() {
        check_snapshot_name(name)?;
    }
    let snapshot = Snapshot::read(&State(session), &Snapshot::store_key(name, client))?;
    Ok(snapshot.map(|snapshot| snapshot.plan_delete(session)).transpose()?.is_some())
}
