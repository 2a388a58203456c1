use bytes::Bytes;
use cairn_proto::ids::{BlobId, SegmentId};
use cairn_proto::records::{Blob, BlobState, ChunkPlace, Segment};
use cairn_proto::wire;

use crate::maintenance::inventory::started_rebuild;
use crate::state::failure::{DamagedRecord, StateError};
use crate::state::garbage::{add_garbage, garbage_places};
use crate::state::keys;
use crate::state::records::{DeletedRecord, GarbageRecord, RepairRecord};
use crate::state::{State, damaged, decode_deleted, encode};
use crate::store::{StoreSession, View};

/// The blobs that one command marked as deleted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Deletion {
    /// Log index of the command.
    pub index: u64,
    /// The blobs to drop, which may be a subset of those that the command deleted.
    pub blobs: Vec<BlobId>,
}

/// Drops the blobs of a deletion, except those with a segment that a client may still read. Deletes their records,
/// decrements the use counts of their segments, and turns unused segments into garbage.
pub(crate) fn plan_drop(
    session: &mut StoreSession,
    deletion: &Deletion,
    is_read: impl Fn(&[SegmentId]) -> bool,
) -> Result<(), StateError> {
    let queued = keys::deleted(deletion.index);
    let Some(found) = session.get(&queued)? else { return Ok(()) };
    let mut left = decode_deleted(&queued, &found.value)?;
    let waiting = left.len();
    for blob in &deletion.blobs {
        if drop_blob(session, &queued, *blob, &is_read)? {
            left.retain(|id| id != blob);
        }
    }
    if left.is_empty() {
        session.delete(queued);
    } else if left.len() < waiting {
        session.put(queued, encode(&DeletedRecord::of(&left)));
    }
    Ok(())
}

/// Drops one blob unless a client may still read it. Returns true if the blob no longer exists.
fn drop_blob(
    session: &mut StoreSession,
    queued: &Bytes,
    id: BlobId,
    is_read: impl Fn(&[SegmentId]) -> bool,
) -> Result<bool, StateError> {
    let Some(found) = State(session).blob(id)? else { return Ok(true) };
    if !matches!(found.record.state, BlobState::Deleted { .. }) {
        return Err(damaged(queued, &format!("blob {id} is queued for deletion but still live")).into());
    }
    let segments = segments_of(&found.record);
    if is_read(&segments) {
        return Ok(false);
    }
    session.delete(keys::blob(id));
    for segment in segments {
        release_segment(session, segment)?;
    }
    Ok(true)
}

fn segments_of(blob: &Blob) -> Vec<SegmentId> {
    let mut segments: Vec<SegmentId> = blob.extents.iter().map(|extent| extent.segment).collect();
    segments.sort_unstable();
    segments.dedup();
    segments
}

/// Decrements a segment's use count. At zero, deletes the segment record and any repair record, and marks the chunks as
/// garbage, including a chunk that is being rebuilt.
fn release_segment(session: &mut StoreSession, id: SegmentId) -> Result<(), StateError> {
    let Some(found) = State(session).segment(id)? else {
        return Err(damaged(&keys::segment(id), &"the segment is missing, but a blob still uses it").into());
    };
    let segment = found.record;
    if segment.uses > 1 {
        let left = Segment { uses: segment.uses - 1, ..segment };
        session.put(keys::segment(id), encode(&wire::Segment::from(&left)));
        return Ok(());
    }
    session.delete(keys::segment(id));
    let repair = keys::repair(id);
    let record = State(session).message::<RepairRecord>(&repair)?.map(|found| found.record);
    let target = started_rebuild(&repair, record.as_ref())?.map(|(_, place)| place);
    session.delete(repair);
    let places = segment.chunks.iter().filter_map(|chunk| chunk.place);
    add_garbage(session, id, places.chain(target))
}

/// Decodes the places in a segment's garbage record.
pub(super) fn places_of(id: SegmentId, record: &GarbageRecord) -> Result<Vec<ChunkPlace>, DamagedRecord> {
    garbage_places(record).map_err(|error| damaged(&keys::garbage(id), &error))
}
