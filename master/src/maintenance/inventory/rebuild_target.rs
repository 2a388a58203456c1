//! Reads the target of a rebuild from a repair record.

use cairn_proto::ids::SegmentId;
use cairn_proto::records::ChunkPlace;

use crate::state::failure::StateError;
use crate::state::garbage::parse_place;
use crate::state::keys;
use crate::state::records::RepairRecord;
use crate::state::{State, damaged};

/// Returns the chunk index and target of the rebuild in a repair record, if a rebuild has started.
pub(crate) fn started_rebuild(
    key: &[u8],
    record: Option<&RepairRecord>,
) -> Result<Option<(usize, ChunkPlace)>, StateError> {
    let Some((record, target)) = record.and_then(|record| Some((record, record.target.as_ref()?))) else {
        return Ok(None);
    };
    let place = parse_place(target).map_err(|error| damaged(key, &error))?;
    Ok(Some((record.target_chunk as usize, place)))
}

/// Returns the target of the segment's current rebuild, if any.
pub(crate) fn rebuild_target(state: &State<'_>, segment: SegmentId) -> Result<Option<ChunkPlace>, StateError> {
    let key = keys::repair(segment);
    let record = state.message::<RepairRecord>(&key)?.map(|found| found.record);
    Ok(started_rebuild(&key, record.as_ref())?.map(|(_, place)| place))
}
