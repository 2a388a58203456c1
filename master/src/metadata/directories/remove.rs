use cairn_proto::records::{Key, Precondition};
use cairn_proto::wire::{DirectoryChangeResponse, DirectoryOutcome};

use super::marker::{Marker, Occupancy};
use crate::metadata::blobs::{KeyChanges, plan_delete};
use crate::state::failure::Failure;
use crate::state::objects::is_kept_by_versions;
use crate::store::StoreSession;

/// Plans the deletion of the marker of an empty directory. Fails with `KeyNotFound` if the directory does not exist.
pub(super) fn plan_remove(
    session: &mut StoreSession,
    marker: &Marker,
    key_changes: &mut KeyChanges,
) -> Result<DirectoryOutcome, Failure> {
    match marker.occupancy(session)? {
        Occupancy::Absent => Err(marker.not_found().into()),
        Occupancy::Occupied => Ok(DirectoryOutcome::NotEmpty),
        Occupancy::Empty(_) if is_kept_by_versions(session, marker.key())? => Ok(DirectoryOutcome::NotEmpty),
        Occupancy::Empty(_) => {
            plan_delete(session, marker.key(), Precondition::None, key_changes)?;
            Ok(DirectoryOutcome::Done)
        }
    }
}

/// Like [`plan_remove`], for one change of a batch. Returns `None` unless the directory is removed.
pub(crate) fn plan_batched_removal(
    session: &mut StoreSession,
    marker: &Key,
    key_changes: &mut KeyChanges,
) -> Result<Option<DirectoryChangeResponse>, Failure> {
    let outcome = plan_remove(session, &Marker::try_from(marker.as_str())?, key_changes)?;
    let response = DirectoryChangeResponse { outcome: outcome.into(), ..Default::default() };
    Ok((outcome == DirectoryOutcome::Done).then_some(response))
}
