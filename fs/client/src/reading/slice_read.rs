//! Short random reads, which fetch only the requested bytes of a cell.

use std::collections::VecDeque;
use std::ops::Range;

use bytes::Bytes;
use cairn_codec::{Layout, Piece};
use cairn_proto::wire::get_chunk_request::Version;
use futures_util::future::join_all;
use tokio::time::{Instant, timeout};

use super::cell_fetch::{avoid_node, health};
use super::found_blob::{FoundBlob, RowPlace};
use super::row_gather::{ChunkHealth, GatherStep, RowGather};
use crate::cache::CellKey;
use crate::connection::Connection;
use crate::node_connections::{ExpectedCell, chunk_request};

/// A read of more than 1/`LARGEST_SHARE` of a cell fetches the whole cell.
const LARGEST_SHARE: usize = 4;
/// Number of sliced cells that a reader remembers.
const REMEMBERED_CELLS: usize = 64;

/// Decides which random reads of one reader fetch a slice. A whole cell pays only if it is read again from the cache.
#[derive(Debug, Default)]
pub(crate) struct SlicePolicy {
    /// The row and chunk of the latest slices.
    recent: VecDeque<(u64, usize)>,
}

impl SlicePolicy {
    /// Records a read. Returns true if it is short, and the first in its cell for some time.
    pub(crate) fn admits(&mut self, layout: &Layout, piece: &Piece) -> bool {
        let cell = (piece.row, piece.chunk);
        if piece.within.len() > layout.cell_size_bytes() / LARGEST_SHARE || self.recent.contains(&cell) {
            return false;
        }
        self.recent.truncate(REMEMBERED_CELLS - 1);
        self.recent.push_front(cell);
        true
    }
}

/// Reads `pieces` from the cache, or with one round of requests. After `None` the caller must read the whole cells,
/// which handles holes, inline data and all failures.
pub(super) async fn read(
    connection: &Connection,
    found: &FoundBlob,
    layout: &Layout,
    pieces: &[Piece],
) -> Option<Vec<Bytes>> {
    let mut reads = Vec::with_capacity(pieces.len());
    for piece in pieces {
        reads.push(read_piece(connection, found, layout, piece));
    }
    join_all(reads).await.into_iter().collect()
}

/// Reads a slice of one cell, or decodes it from the same range of other cells if its node is unavailable.
async fn read_piece(connection: &Connection, found: &FoundBlob, layout: &Layout, piece: &Piece) -> Option<Bytes> {
    if found.is_hole(piece.row) {
        return None;
    }
    let (place, range) = (found.place(layout, piece.row), &piece.within);
    let segment = &found.segments()[place.segment];
    if segment.contents.is_some() {
        return None;
    }
    let key = CellKey { segment: segment.id, row: place.row, chunk: u8::try_from(piece.chunk).ok()? };
    if let Some(payload) = connection.cache.get(&key) {
        return Some(payload.slice(range.clone()));
    }
    let health_of = |chunk| health(connection, found, place.segment, chunk);
    let mut gather = RowGather::new(*layout, place.length, vec![piece.chunk]);
    let GatherStep::Request(chunks) = gather.step(health_of) else { return None };
    let mut fetches = Vec::with_capacity(chunks.len());
    for &chunk in &chunks {
        if !matches!(health_of(chunk), ChunkHealth::Good { .. }) || layout.cell_length(place.length, chunk) < range.end
        {
            return None;
        }
        fetches.push(fetch(connection, found, layout, &place, chunk, range.clone()));
    }
    for (chunk, slice) in chunks.into_iter().zip(join_all(fetches).await) {
        if chunk == piece.chunk {
            return slice;
        }
        // Each offset of a row is coded separately, so the zeros do not affect the range.
        let mut cell = vec![0; layout.cell_length(place.length, chunk)];
        cell[range.clone()].copy_from_slice(&slice?);
        gather.arrived(chunk, cell.into());
    }
    if gather.step(health_of) != GatherStep::Finish {
        return None;
    }
    let (_, cell) = gather.finish(&connection.coder(*layout)).pop()?;
    Some(Bytes::copy_from_slice(&cell[range.clone()]))
}

/// Requests `range` of one cell from its node. Returns `None` if the response fails, is damaged or is late.
async fn fetch(
    connection: &Connection,
    found: &FoundBlob,
    layout: &Layout,
    place: &RowPlace,
    chunk: usize,
    range: Range<usize>,
) -> Option<Bytes> {
    let segment = &found.segments()[place.segment];
    let cell = ExpectedCell::new(layout, segment.id, place.row, place.length, chunk);
    let node = found.chunk_node(place.segment, chunk)?;
    let connections = connection.nodes.at(&node.address).ok()?;
    let version = Version::Digest(Bytes::copy_from_slice(&segment.chunks[chunk].digest));
    let request = chunk_request(segment.id, chunk, version, found.token(segment.id));
    let (requested, slice) = (Instant::now(), Box::pin(cell.read_slice(&connections, request, range)));
    match timeout(connections.latency.hedge_delay(), slice).await {
        Ok(Ok(Ok(data))) => {
            connections.latency.record(requested.elapsed());
            return Some(data);
        }
        Ok(Ok(Err(why))) => tracing::warn!(node = node.name, cell = %cell.id(), why, "damaged slice; reading its cell"),
        Ok(Err(failure)) => tracing::debug!(node = node.name, cell = %cell.id(), %failure, "cannot read a slice"),
        Err(_) => avoid_node(connection, &connection.nodes.slow, node),
    }
    None
}
