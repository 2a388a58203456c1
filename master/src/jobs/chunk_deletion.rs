//! The last step of garbage collection: nodes delete the chunks that garbage records name.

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

/// Garbage records that are read at once. A round reads on until it has found as many to work on.
const RECORDS_PER_PAGE: usize = 1024;
/// Pages that a round reads at most: millions of records may wait for a dead node.
const PAGES_PER_ROUND: usize = 16;
/// Nodes that are ordered to delete at a time.
const NODES_AT_ONCE: usize = 16;
/// Records that one command updates.
const RECORDS_PER_COMMAND: usize = 128;

/// One garbage record that can be worked on.
struct Garbage {
    segment: SegmentId,
    version: u64,
    /// Places whose chunks are still to go.
    places: Vec<ChunkPlace>,
    recorded: usize,
    /// The record of the segment, if it has one.
    kept: Option<Segment>,
}

/// What a round found, as it was at one log index.
struct GarbagePage {
    garbage: Vec<Garbage>,
    next: Option<Bytes>,
    read_at: u64,
}

/// Orders garbage to be deleted: some, from `start` on. Answers where the next round starts, or `None` at the end. A
/// record goes when every node has answered, is gone, or has lost that life of its data.
pub(super) async fn delete_chunks(
    ledger: &Ledger,
    nodes: &Arc<Nodes>,
    start: &Bytes,
) -> Result<Option<Bytes>, Failure> {
    let (view, shared, start) = (ledger.view()?, Arc::clone(nodes), start.clone());
    // Apart from the threads that serve requests.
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

/// The places of a record that still hold something to delete; `None` if it waits for nodes that do not answer, all of
/// them. A segment that is on record keeps what it names.
fn open(state: &State<'_>, nodes: &Nodes, key: &Bytes, found: &Stored<Bytes>) -> Result<Option<Garbage>, StateError> {
    let id = keys::id_in(keys::GARBAGE, key).ok_or_else(|| damaged(key, &"not the key of a segment"))?;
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

/// Whether that life of the node's data is the current one.
fn holds_data(nodes: &Nodes, place: &ChunkPlace) -> bool {
    nodes.is_registered(place.node) && nodes.table().look(place.node, Member::place) == Some(*place)
}

/// Returns the chunks that may be deleted now. Those of a recorded segment stay while it may need them.
async fn surplus(relocation: Relocation<'_>, garbage: &[Garbage]) -> Vec<(SegmentId, NodeId)> {
    let check = |Garbage { segment, places, kept, .. }: &'_ Garbage| {
        let (segment, places, kept) = (*segment, places.clone(), kept.clone());
        async move {
            let surplus = match kept {
                None => places,
                Some(kept) => relocation.surplus(&kept, &places).await.unwrap_or_else(|error| {
                    tracing::warn!(%segment, %error, "cannot correct the record of a segment; keeping its garbage");
                    Vec::new()
                }),
            };
            surplus.into_iter().map(|place| (segment, place.node)).collect::<Vec<_>>()
        }
    };
    let checks: Vec<_> = garbage.iter().map(check).collect();
    stream::iter(checks).buffer_unordered(CONCURRENT_SEGMENTS).concat().await
}

/// Sends each responding node its share of the deletions, and returns those that succeeded.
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
                tracing::warn!(node = %member.node.name, segments = segments.len(), %error, "cannot delete garbage");
                None
            }
        }
    });
    let answered: Vec<_> = stream::iter(orders).buffer_unordered(NODES_AT_ONCE).collect().await;
    let pairs = answered.into_iter().flatten();
    pairs.flat_map(|(node, segments)| segments.into_iter().map(move |segment| (segment, node))).collect()
}

/// Writes down what is left of each record. A record that changed meanwhile stays for the next round.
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
