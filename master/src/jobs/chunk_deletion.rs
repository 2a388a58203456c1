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

use super::dropping::places_of;
use super::relocation::{CONCURRENT_SEGMENTS, Relocation};
use crate::failure::{Failure, StateError};
use crate::garbage::garbage_record;
use crate::keys;
use crate::ledger::Ledger;
use crate::nodes::{Member, Nodes};
use crate::records::GarbageRecord;
use crate::state::{State, Stored, damaged, decode, encode};
use crate::store::{StoreSession, View};

/// Number of garbage records per page. A round keeps reading until it has found this many actionable records.
const RECORDS_PER_PAGE: usize = 1024;
/// Maximum number of pages read per round, because millions of records may be waiting for a dead node.
const PAGES_PER_ROUND: usize = 16;
/// Maximum number of concurrent delete requests.
const NODES_AT_ONCE: usize = 16;
/// Maximum number of records updated by one command.
const RECORDS_PER_COMMAND: usize = 128;

/// A garbage record that can be processed now.
struct Garbage {
    segment: SegmentId,
    version: u64,
    /// Places whose chunks still have to be deleted.
    places: Vec<ChunkPlace>,
    recorded: usize,
    /// The segment's record, if it still exists.
    kept: Option<Segment>,
}

/// The actionable garbage records of one round, read at log index `read_at`.
struct GarbagePage {
    garbage: Vec<Garbage>,
    next: Option<Bytes>,
    read_at: u64,
}

/// Deletes the chunks of one batch of garbage records, beginning at `start`. Returns the cursor for the next round, or
/// `None` at the end.
///
/// A record is removed once each of its nodes has confirmed the deletion, was removed, or has a new incarnation.
pub(super) async fn delete_chunks(
    ledger: &Ledger,
    nodes: &Arc<Nodes>,
    start: &Bytes,
) -> Result<Option<Bytes>, Failure> {
    let (view, shared, start) = (ledger.view()?, Arc::clone(nodes), start.clone());
    // Scan on the blocking pool, so that request handling is not delayed.
    let reading = tokio::task::spawn_blocking(move || read(view.as_ref(), &shared, start));
    let found = reading.await.map_err(|error| Refusal::NotReady { why: error.to_string() })??;
    let GarbagePage { mut garbage, next, read_at } = found;
    if !garbage.is_empty() {
        fail_point!("garbage-found");
    }
    let surplus = surplus(Relocation { ledger, nodes }, &garbage).await;
    let done = order(nodes, &surplus, read_at).await;
    if !done.is_empty() {
        fail_point!("garbage-deleted");
    }
    for record in &mut garbage {
        record.places.retain(|place| !done.contains(&(record.segment, place.node)));
    }
    for batch in garbage.chunks(RECORDS_PER_COMMAND) {
        update(ledger, batch).await?;
    }
    Ok(next)
}

fn read(view: &dyn View, nodes: &Nodes, start: Bytes) -> Result<GarbagePage, StateError> {
    let state = State(view);
    let (mut garbage, mut next, mut pages) = (Vec::new(), Some(start), 0);
    while pages < PAGES_PER_ROUND
        && garbage.len() < RECORDS_PER_PAGE
        && let Some(start) = &next
    {
        let page = state.page(keys::GARBAGE, start, RECORDS_PER_PAGE)?;
        for (key, found) in &page {
            garbage.extend(open(&state, nodes, key, found)?);
        }
        next = page.last().filter(|_| page.len() == RECORDS_PER_PAGE).map(|(last, _)| keys::successor(last));
        pages += 1;
    }
    Ok(GarbagePage { garbage, next, read_at: view.applied_index() })
}

/// Decodes a garbage record and keeps the places that still hold a chunk to delete. Places that the segment record
/// references are never deleted. Returns `None` if all of the record's nodes are unresponsive.
fn open(state: &State<'_>, nodes: &Nodes, key: &Bytes, found: &Stored<Bytes>) -> Result<Option<Garbage>, StateError> {
    let id = keys::id_in(keys::GARBAGE, key).ok_or_else(|| damaged(key, &"invalid segment id in the key"))?;
    let segment = SegmentId::from_bytes(id);
    let mut places = places_of(segment, &decode::<GarbageRecord>(key, &found.record)?)?;
    let recorded = places.len();
    if recorded > 0 && places.iter().all(|place| holds_data(nodes, place) && !nodes.answers(place.node)) {
        return Ok(None);
    }
    let kept = state.segment(segment)?.map(|found| found.record);
    let named = |place: &ChunkPlace| {
        kept.as_ref().is_some_and(|kept| kept.chunks.iter().any(|chunk| chunk.place == Some(*place)))
    };
    places.retain(|place| holds_data(nodes, place) && !named(place));
    Ok(Some(Garbage { segment, version: found.version, places, recorded, kept }))
}

/// Returns true if the node of `place` is registered and still has that incarnation.
fn holds_data(nodes: &Nodes, place: &ChunkPlace) -> bool {
    nodes.is_registered(place.node) && nodes.table().look(place.node, Member::place) == Some(*place)
}

/// Returns the chunks that may be deleted now. Copies that a recorded segment may still need are kept.
async fn surplus(relocation: Relocation<'_>, garbage: &[Garbage]) -> Vec<(SegmentId, NodeId)> {
    let check = |Garbage { segment, places, kept, .. }: &'_ Garbage| {
        let (segment, places, kept) = (*segment, places.clone(), kept.clone());
        async move {
            let surplus = match kept {
                None => places,
                Some(kept) => relocation.surplus(&kept, &places).await.unwrap_or_else(|error| {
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

/// Sends one delete request to each responsive node, and returns the chunks that were deleted.
async fn order(nodes: &Nodes, chunks: &[(SegmentId, NodeId)], read_at: u64) -> HashSet<(SegmentId, NodeId)> {
    let mut shares: BTreeMap<NodeId, Vec<SegmentId>> = BTreeMap::new();
    for (segment, node) in chunks.iter().filter(|(_, node)| nodes.answers(*node)) {
        shares.entry(*node).or_default().push(*segment);
    }
    let orders = shares.into_iter().map(|(node, segments)| async move {
        let member = nodes.table().get(node)?;
        match nodes.orders().delete(&member.node, &segments, read_at).await {
            Ok(()) => Some((node, segments)),
            Err(error) => {
                tracing::warn!(node = %member.node.name, segments = segments.len(), %error, "cannot delete garbage chunks on a node; will retry");
                None
            }
        }
    });
    let answered: Vec<_> = stream::iter(orders).buffer_unordered(NODES_AT_ONCE).collect().await;
    let pairs = answered.into_iter().flatten();
    pairs.flat_map(|(node, segments)| segments.into_iter().map(move |segment| (segment, node))).collect()
}

/// Writes back the remaining places of each record. A record that changed concurrently is left for the next round.
async fn update(ledger: &Ledger, batch: &[Garbage]) -> Result<(), Failure> {
    let plan = |session: &mut StoreSession| {
        for record in batch.iter().filter(|record| record.places.len() < record.recorded || record.recorded == 0) {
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
    ledger.transact(plan).await?;
    Ok(())
}
