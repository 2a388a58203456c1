//! Garbage records, which list the locations from which a segment's chunks must be deleted.

use cairn_proto::ids::{IncarnationId, InvalidId, NodeId, SegmentId};
use cairn_proto::records::ChunkPlace;

use crate::state::failure::StateError;
use crate::state::keys;
use crate::state::records::{GarbageRecord, PlaceRecord};
use crate::state::{State, damaged, encode};
use crate::store::StoreSession;

/// Adds locations to a segment's garbage record.
pub(crate) fn add_garbage(
    session: &mut StoreSession,
    segment: SegmentId,
    places: impl IntoIterator<Item = ChunkPlace>,
) -> Result<(), StateError> {
    let mut all = read_garbage_places(&State(session), segment)?;
    let known = all.len();
    for place in places {
        if !all.contains(&place) {
            all.push(place);
        }
    }
    if all.len() > known {
        session.put(keys::garbage(segment), encode(&garbage_record(all)));
    }
    Ok(())
}

/// Adds a location and rewrites the record even if it lists the location, so that a deletion in flight is repeated.
pub(crate) fn renew_garbage(
    session: &mut StoreSession,
    segment: SegmentId,
    place: ChunkPlace,
) -> Result<(), StateError> {
    let others = read_garbage_places(&State(session), segment)?.into_iter().filter(|other| *other != place);
    session.put(keys::garbage(segment), encode(&garbage_record(others.chain([place]))));
    Ok(())
}

/// Removes locations from a segment's garbage record, and deletes the record once it is empty.
pub(crate) fn remove_garbage(
    session: &mut StoreSession,
    segment: SegmentId,
    places: &[ChunkPlace],
) -> Result<(), StateError> {
    let all = read_garbage_places(&State(session), segment)?;
    let left: Vec<ChunkPlace> = all.iter().filter(|place| !places.contains(place)).copied().collect();
    match left.len() {
        count if count == all.len() => {}
        0 => session.delete(keys::garbage(segment)),
        _ => session.put(keys::garbage(segment), encode(&garbage_record(left))),
    }
    Ok(())
}

/// Returns the locations in a segment's garbage record.
pub(crate) fn read_garbage_places(state: &State<'_>, segment: SegmentId) -> Result<Vec<ChunkPlace>, StateError> {
    let key = keys::garbage(segment);
    match state.message::<GarbageRecord>(&key)? {
        Some(found) => Ok(garbage_places(&found.record).map_err(|error| damaged(&key, &error))?),
        None => Ok(Vec::new()),
    }
}

/// Builds a garbage record for `places`.
pub(crate) fn garbage_record(places: impl IntoIterator<Item = ChunkPlace>) -> GarbageRecord {
    GarbageRecord { places: places.into_iter().map(place_record).collect() }
}

/// Parses the locations in a garbage record.
pub(crate) fn garbage_places(record: &GarbageRecord) -> Result<Vec<ChunkPlace>, InvalidId> {
    record.places.iter().map(parse_place).collect()
}

/// Converts a chunk location to its stored form.
pub(crate) fn place_record(place: ChunkPlace) -> PlaceRecord {
    PlaceRecord { node: place.node.to_wire(), incarnation: place.incarnation.to_wire() }
}

/// Parses a stored chunk location.
pub(crate) fn parse_place(place: &PlaceRecord) -> Result<ChunkPlace, InvalidId> {
    let (node, incarnation) = (NodeId::from_wire(&place.node)?, IncarnationId::from_wire(&place.incarnation)?);
    Ok(ChunkPlace { node, incarnation })
}
