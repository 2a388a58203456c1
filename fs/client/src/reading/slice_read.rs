//! Short random reads, which fetch only the requested bytes of a cell.

use std::collections::VecDeque;

use bytes::Bytes;
use cairn_codec::{Layout, Piece};
use cairn_proto::wire::get_chunk_request::Version;
use tokio::time::{Instant, timeout};

use super::cell_fetch::{avoid_node, health};
use super::found_blob::FoundBlob;
use super::row_gather::ChunkHealth;
use crate::cache::CellKey;
use crate::connection::Connection;
use crate::node_connections::{ExpectedCell, chunk_request};

/// A read of more than 1/`LARGEST_SHARE` of a cell fetches the whole cell.
const LARGEST_SHARE: usize = 4;
/// Number of sliced cells that a reader remembers.
const REMEMBERED_CELLS: usize = 64;

/// Decides which random reads of one reader fetch a slice. A whole cell pays only if it is read again from the cache.
#[derive(Debug, Default)]
pub(super) struct SlicePolicy {
    /// The row and chunk of the latest slices.
    recent: VecDeque<(u64, usize)>,
}

impl SlicePolicy {
    /// Records a read. Returns true if it is short, and the first in its cell for some time.
    pub(super) fn admits(&mut self, layout: &Layout, piece: &Piece) -> bool {
        let cell = (piece.row, piece.chunk);
        if piece.within.len() > layout.cell_size_bytes() / LARGEST_SHARE || self.recent.contains(&cell) {
            return false;
        }
        self.recent.truncate(REMEMBERED_CELLS - 1);
        self.recent.push_front(cell);
        true
    }
}

/// Reads `piece` from the cache, or with one request. After `None` the caller must read the whole cell, which handles
/// holes, inline data and all failures.
pub(super) async fn read(connection: &Connection, found: &FoundBlob, layout: &Layout, piece: &Piece) -> Option<Bytes> {
    if found.is_hole(piece.row) {
        return None;
    }
    let (place, chunk) = (found.place(layout, piece.row), piece.chunk);
    let segment = &found.segments()[place.segment];
    if segment.contents.is_some()
        || !matches!(health(connection, found, place.segment, chunk), ChunkHealth::Good { .. })
    {
        return None;
    }
    let cell = ExpectedCell::new(layout, segment.id, place.row, place.length, chunk);
    if let Some(payload) =
        connection.cache.get(&CellKey { segment: segment.id, row: place.row, chunk: cell.id().chunk })
    {
        return Some(payload.slice(piece.within.clone()));
    }
    let node = found.chunk_node(place.segment, chunk)?;
    let connections = connection.nodes.at(&node.address).ok()?;
    let version = Version::Digest(Bytes::copy_from_slice(&segment.chunks[chunk].digest));
    let request = chunk_request(segment.id, chunk, version, found.token(segment.id));
    let (requested, slice) = (Instant::now(), Box::pin(cell.read_slice(&connections, request, piece.within.clone())));
    match timeout(connections.latency.hedge_delay(), slice).await {
        Ok(Ok(Ok(data))) => {
            connections.latency.record(requested.elapsed());
            return Some(data);
        }
        Ok(Ok(Err(why))) => tracing::warn!(node = node.name, cell = %cell.id(), why, "damaged slice; reading its cell"),
        Ok(Err(failure)) => tracing::debug!(node = node.name, cell = %cell.id(), %failure, "cannot read a slice"),
        Err(_) => avoid_node(connection, &connection.nodes.slow, found, place.segment, chunk),
    }
    None
}
