use cairn_proto::records::Precondition;
use cairn_proto::wire::DirectoryOutcome;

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
