//! The last step of garbage collection: deleting the chunks listed in garbage records from their nodes.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use bytes::Bytes;
use cairn_proto::Refusal;
use cairn_proto::ids::{NodeId, SegmentId};
use cairn_proto::records::{ChunkPlace, Segment};
use fail::fail_point;
use futures_util::StreamExt;
use futures_util::future::join_all;
use futures_util::stream;

use super::blob_drop::places_of;
use super::relocation::Relocation;
use crate::cluster::nodes::Nodes;
use crate::state::backlog::Batch;
use crate::state::failure::{Failure, StateError};
use crate::state::garbage::garbage_record;
use crate::state::keys;
use crate::state::ledger::{Ledger, stopping};
use crate::state::records::GarbageRecord;
use crate::state::{State, Stored, damaged, decode, encode};
use crate::store::StoreSession;

/// Maximum number of segments in a delete request. Each node gets one request at a time.
const SEGMENTS_PER_REQUEST: usize = 1024;
/// Maximum number of commands in flight.
pub(super) const MAX_CONCURRENT_COMMANDS: usize = 16;
/// Maximum number of records updated by one command.
const RECORDS_PER_COMMAND: usize = 128;

/// A garbage record that can be processed now.
struct PendingGarbage {
    segment: SegmentId,
    version: u64,
    /// Places whose chunks still have to be deleted.
    places: Vec<ChunkPlace>,
    recorded_places: usize,
    /// The segment's record, if it still exists.
    segment_record: Option<Segment>,
}

/// The garbage records of one round, read at log index `read_at`.
#[derive(Default)]
pub(super) struct GarbagePage {
    garbage: Vec<PendingGarbage>,
    read_at: u64,
    /// The error of an unreadable record.
    error: Option<StateError>,
    /// The keys and versions of all records except those that only wait for the places in `awaited`.
    pub(super) attempted: Vec<(Bytes, u64)>,
    pub(super) awaited: Vec<(ChunkPlace, SegmentId)>,
}

impl GarbagePage {
    /// Reads the segments of `batch` on the blocking pool, so that request handling is not delayed.
    pub(super) async fn read(batch: Batch, nodes: Arc<Nodes>) -> Result<Self, Failure> {
        if batch.records.is_empty() {
            return Ok(Self::default());
        }
        let reading = cairn_proto::spawn_blocking(move || {
            let mut page = Self { read_at: batch.view.applied_index(), ..Self::default() };
            for (key, found) in batch.records {
                match decode_actionable(&State(batch.view.as_ref()), &nodes, &key, &found, &mut page.awaited) {
                    Ok(None) => continue,
                    Ok(Some(pending)) => page.garbage.push(pending),
                    Err(error) => page.error = Some(error),
                }
                page.attempted.push((key, found.version));
            }
            page
        });
        Ok(reading.await.map_err(|_| stopping())?)
    }

    /// Deletes the chunks. A record is removed once each of its nodes has confirmed the deletion, was removed, or has a
    /// new incarnation.
    pub(super) async fn delete_chunks(&mut self, ledger: &Ledger, nodes: &Nodes) -> Result<(), Failure> {
        if !self.garbage.is_empty() {
            fail_point!("garbage-found");
        }
        let surplus = find_surplus(Relocation { ledger, nodes }, &self.garbage).await;
        let (done, sent) = send_deletes(nodes, &surplus, self.read_at).await;
        if !done.is_empty() {
            fail_point!("garbage-deleted");
        }
        for record in &mut self.garbage {
            record.places.retain(|place| !done.contains(&(record.segment, place.node)));
        }
        let updates: Vec<_> =
            self.garbage.chunks(RECORDS_PER_COMMAND).map(|part| update_records(ledger, part)).collect();
        let results: Vec<_> = stream::iter(updates).buffer_unordered(MAX_CONCURRENT_COMMANDS).collect().await;
        results.into_iter().chain(self.error.take().map(|error| Err(error.into()))).chain([sent]).collect()
    }
}

/// Returns true if the chunks at `place` can be neither deleted nor forgotten now.
pub(super) fn is_away(nodes: &Nodes, place: &ChunkPlace) -> bool {
    nodes.is_current(*place) && !nodes.is_responsive(place.node)
}

/// Decodes a garbage record and keeps the places that still hold a chunk to delete. Places that the segment record
/// references are never deleted. If all places are away, adds them to `awaited` and returns `None`.
fn decode_actionable(
    state: &State<'_>,
    nodes: &Nodes,
    key: &Bytes,
    found: &Stored<Bytes>,
    awaited: &mut Vec<(ChunkPlace, SegmentId)>,
) -> Result<Option<PendingGarbage>, StateError> {
    let id = keys::parse_id(keys::GARBAGE, key).ok_or_else(|| damaged(key, &"invalid segment id in the key"))?;
    let segment = SegmentId::from_bytes(id);
    let mut places = places_of(segment, &decode::<GarbageRecord>(key, &found.record)?)?;
    let recorded_places = places.len();
    if recorded_places > 0 && places.iter().all(|place| is_away(nodes, place)) {
        awaited.extend(places.into_iter().map(|place| (place, segment)));
        return Ok(None);
    }
    let segment_record = state.segment(segment)?.map(|found| found.record);
    let named = |place: &ChunkPlace| {
        segment_record
            .as_ref()
            .is_some_and(|segment_record| segment_record.chunks.iter().any(|chunk| chunk.place == Some(*place)))
    };
    places.retain(|place| nodes.is_current(*place) && !named(place));
    Ok(Some(PendingGarbage { segment, version: found.version, places, recorded_places, segment_record }))
}

/// Returns the chunks that may be deleted now. Copies that a recorded segment may still need are kept.
async fn find_surplus(relocation: Relocation<'_>, garbage: &[PendingGarbage]) -> Vec<(SegmentId, ChunkPlace)> {
    let (mut surplus, mut recorded) = (Vec::new(), Vec::new());
    for PendingGarbage { segment, places, segment_record, .. } in garbage {
        match segment_record {
            None => surplus.extend(places.iter().map(|place| (*segment, *place))),
            Some(record) => recorded.push((record, places.as_slice())),
        }
    }
    surplus.extend(relocation.surplus(&recorded).await);
    surplus
}

/// Sends delete requests to all responsive nodes at once. Returns the chunks that were deleted, and any error.
async fn send_deletes(
    nodes: &Nodes,
    chunks: &[(SegmentId, ChunkPlace)],
    read_at: u64,
) -> (HashSet<(SegmentId, NodeId)>, Result<(), Failure>) {
    let mut shares: BTreeMap<NodeId, Vec<SegmentId>> = BTreeMap::new();
    for (segment, place) in chunks {
        shares.entry(place.node).or_default().push(*segment);
    }
    let orders = shares.into_iter().map(|(node, segments)| async move {
        let node = nodes.table().get(node).filter(|_| nodes.is_responsive(node))?.node;
        let mut deleted = Vec::new();
        for part in segments.chunks(SEGMENTS_PER_REQUEST) {
            if let Err(error) = nodes.commands().delete(&node, part, read_at).await {
                let why = format!("cannot delete garbage on {}: {error}", node.name);
                return Some((deleted, Err(Refusal::NotReady { why }.into())));
            }
            deleted.extend(part.iter().map(|segment| (*segment, node.id)));
        }
        Some((deleted, Ok(())))
    });
    let (mut done, mut sent) = (HashSet::new(), Ok(()));
    for (deleted, result) in join_all(orders).await.into_iter().flatten() {
        done.extend(deleted);
        sent = sent.and(result);
    }
    (done, sent)
}

/// Writes back the remaining places of each record. A record that changed concurrently is left for the next round.
async fn update_records(ledger: &Ledger, garbage: &[PendingGarbage]) -> Result<(), Failure> {
    let plan = |session: &mut StoreSession, batch: &[PendingGarbage]| {
        for record in
            batch.iter().filter(|record| record.places.len() < record.recorded_places || record.recorded_places == 0)
        {
            let key = keys::garbage(record.segment);
            if State(session).version(&key)? != Some(record.version) {
                continue;
            }
            if record.places.is_empty() {
                session.delete(key);
            } else {
                session.put(key, encode(&garbage_record(record.places.iter().copied())));
            }
        }
        Ok(())
    };
    ledger.transact_batches(garbage, RECORDS_PER_COMMAND, plan).await?;
    Ok(())
}
