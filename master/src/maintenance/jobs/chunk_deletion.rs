//! The last step of garbage collection: deleting the chunks listed in garbage records from their nodes.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use bytes::Bytes;
use cairn_proto::Refusal;
use cairn_proto::ids::{NodeId, SegmentId};
use cairn_proto::records::{ChunkPlace, Segment};
use fail::fail_point;
use futures_util::StreamExt;
use futures_util::stream;

use super::blob_drop::places_of;
use super::relocation::{CONCURRENT_SEGMENTS, Relocation};
use crate::cluster::nodes::{Member, Nodes};
use crate::state::failure::{Failure, StateError};
use crate::state::garbage::garbage_record;
use crate::state::keys;
use crate::state::ledger::Ledger;
use crate::state::records::GarbageRecord;
use crate::state::{State, Stored, damaged, decode, encode};
use crate::store::{StoreSession, View};

/// Number of garbage records per page. A round keeps reading until it has found this many actionable records.
const RECORDS_PER_PAGE: usize = 1024;
/// Maximum number of pages read per round, because millions of records may be waiting for a dead node.
const PAGES_PER_ROUND: usize = 16;
/// Maximum number of concurrent delete requests.
const MAX_CONCURRENT_NODES: usize = 16;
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

/// The actionable garbage records of one round, read at log index `read_at`.
struct GarbagePage {
    garbage: Vec<PendingGarbage>,
    next: Option<Bytes>,
    read_at: u64,
}

/// Deletes the chunks of one batch of garbage records, beginning at `start`. Returns the cursor for the next round, or
/// `None` at the end, and the error of a node that failed.
///
/// A record is removed once each of its nodes has confirmed the deletion, was removed, or has a new incarnation.
pub(super) async fn delete_chunks(
    ledger: &Ledger,
    nodes: &Arc<Nodes>,
    start: &Bytes,
) -> Result<(Option<Bytes>, Result<(), Failure>), Failure> {
    let (view, shared, start) = (ledger.view()?, Arc::clone(nodes), start.clone());
    // Scan on the blocking pool, so that request handling is not delayed.
    let reading = tokio::task::spawn_blocking(move || read_garbage(view.as_ref(), &shared, start));
    let found = reading.await.map_err(|error| Refusal::NotReady { why: error.to_string() })??;
    let GarbagePage { mut garbage, next, read_at } = found;
    if !garbage.is_empty() {
        fail_point!("garbage-found");
    }
    let surplus = find_surplus(Relocation { ledger, nodes }, &garbage).await;
    let (done, sent) = send_deletes(nodes, &surplus, read_at).await;
    if !done.is_empty() {
        fail_point!("garbage-deleted");
    }
    for record in &mut garbage {
        record.places.retain(|place| !done.contains(&(record.segment, place.node)));
    }
    update_records(ledger, &garbage).await?;
    Ok((next, sent))
}

fn read_garbage(view: &dyn View, nodes: &Nodes, start: Bytes) -> Result<GarbagePage, StateError> {
    let state = State(view);
    let (mut garbage, mut next, mut pages) = (Vec::new(), Some(start), 0);
    while pages < PAGES_PER_ROUND
        && garbage.len() < RECORDS_PER_PAGE
        && let Some(start) = &next
    {
        let page = state.page(keys::GARBAGE, start, RECORDS_PER_PAGE)?;
        for (key, found) in &page {
            garbage.extend(decode_actionable(&state, nodes, key, found)?);
        }
        next = page.last().filter(|_| page.len() == RECORDS_PER_PAGE).map(|(last, _)| keys::successor(last));
        pages += 1;
    }
    Ok(GarbagePage { garbage, next, read_at: view.applied_index() })
}

/// Decodes a garbage record and keeps the places that still hold a chunk to delete. Places that the segment record
/// references are never deleted. Returns `None` if all of the record's nodes are unresponsive.
fn decode_actionable(
    state: &State<'_>,
    nodes: &Nodes,
    key: &Bytes,
    found: &Stored<Bytes>,
) -> Result<Option<PendingGarbage>, StateError> {
    let id = keys::parse_id(keys::GARBAGE, key).ok_or_else(|| damaged(key, &"invalid segment id in the key"))?;
    let segment = SegmentId::from_bytes(id);
    let mut places = places_of(segment, &decode::<GarbageRecord>(key, &found.record)?)?;
    let recorded_places = places.len();
    if recorded_places > 0
        && places.iter().all(|place| is_current_incarnation(nodes, place) && !nodes.is_responsive(place.node))
    {
        return Ok(None);
    }
    let segment_record = state.segment(segment)?.map(|found| found.record);
    let named = |place: &ChunkPlace| {
        segment_record
            .as_ref()
            .is_some_and(|segment_record| segment_record.chunks.iter().any(|chunk| chunk.place == Some(*place)))
    };
    places.retain(|place| is_current_incarnation(nodes, place) && !named(place));
    Ok(Some(PendingGarbage { segment, version: found.version, places, recorded_places, segment_record }))
}

/// Returns true if the node of `place` is registered and still has that incarnation.
fn is_current_incarnation(nodes: &Nodes, place: &ChunkPlace) -> bool {
    nodes.is_registered(place.node) && nodes.table().look(place.node, Member::place) == Some(*place)
}

/// Returns the chunks that may be deleted now. Copies that a recorded segment may still need are kept.
async fn find_surplus(relocation: Relocation<'_>, garbage: &[PendingGarbage]) -> Vec<(SegmentId, NodeId)> {
    let check = |PendingGarbage { segment, places, segment_record, .. }: &'_ PendingGarbage| {
        let (segment, places, segment_record) = (*segment, places.clone(), segment_record.clone());
        async move {
            let surplus = match segment_record {
                None => places,
                Some(segment_record) => relocation.surplus(&segment_record, &places).await.unwrap_or_else(|error| {
                    tracing::warn!(%segment, %error, "cannot correct a segment record; keeping its surplus chunks");
                    Vec::new()
                }),
            };
            surplus.into_iter().map(|place| (segment, place.node)).collect::<Vec<_>>()
        }
    };
    let checks: Vec<_> = garbage.iter().map(check).collect();
    stream::iter(checks).buffer_unordered(CONCURRENT_SEGMENTS).concat().await
}

/// Sends one delete request to each responsive node. Returns the chunks that were deleted, and any error.
async fn send_deletes(
    nodes: &Nodes,
    chunks: &[(SegmentId, NodeId)],
    read_at: u64,
) -> (HashSet<(SegmentId, NodeId)>, Result<(), Failure>) {
    let mut shares: BTreeMap<NodeId, Vec<SegmentId>> = BTreeMap::new();
    for (segment, node) in chunks.iter().filter(|(_, node)| nodes.is_responsive(*node)) {
        shares.entry(*node).or_default().push(*segment);
    }
    let orders = shares.into_iter().map(|(node, segments)| async move {
        let member = nodes.table().get(node)?;
        let result = nodes.commands().delete(&member.node, &segments, read_at).await;
        Some((member.node, segments, result))
    });
    let answered: Vec<_> = stream::iter(orders).buffer_unordered(MAX_CONCURRENT_NODES).collect().await;
    let (mut done, mut sent) = (HashSet::new(), Ok(()));
    for (node, segments, result) in answered.into_iter().flatten() {
        match result {
            Ok(()) => done.extend(segments.into_iter().map(|segment| (segment, node.id))),
            Err(error) => {
                sent =
                    Err(Refusal::NotReady { why: format!("cannot delete garbage on {}: {error}", node.name) }.into());
            }
        }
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
