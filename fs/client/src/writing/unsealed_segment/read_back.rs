//! Reads back a row that was sent to the nodes but is not committed yet.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use cairn_codec::Piece;
use cairn_proto::Backoff;
use cairn_proto::wire::get_chunk_request::Version;
use futures_util::future::join_all;
use tokio::time::Instant;

use super::UnsealedSegment;
use super::target_state::TargetState;
use crate::cache::{Admission, CellKey};
use crate::error::ClientError;
use crate::node_connections::{ChunkFailure, ChunkStream, ExpectedCell, chunk_request};
use crate::reading::{ChunkHealth, GatherStep, RowGather};
use crate::retry::RetryLog;

/// The reason why a cell could not be read.
struct FetchFailure {
    why: String,
    /// Whether the node is unreachable, and may still have the cell.
    is_transient: bool,
}

impl FetchFailure {
    fn permanent(why: String) -> Self {
        Self { why, is_transient: false }
    }
}

/// What a read does if it needs cells from unreachable nodes.
#[derive(Debug, Clone, Copy)]
pub(crate) enum IfUnreachable {
    /// For calls of the writer, whose failure loses the whole write.
    Wait,
    /// For the restorer, which must not keep the segment locked, and retries after the next heartbeat.
    Fail,
}

/// Whether a read uses the cell cache, or fetches its whole row.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Caching {
    Use,
    Bypass,
}

/// Reads `range` of a written row of `length` bytes through the cell cache. The exclusive borrow ensures that the row
/// is not rewritten before its cells are cached.
pub(crate) async fn read_range(
    unsealed: &mut UnsealedSegment,
    row: u64,
    length: usize,
    range: Range<usize>,
) -> Result<Bytes, ClientError> {
    if let Some(copy) = unsealed.copies.as_ref().and_then(|copies| copies.get(row)) {
        return Ok(copy.slice(range));
    }
    let layout = *unsealed.coder.layout();
    let offset = |within: usize| row * layout.row_size_bytes() as u64 + within as u64;
    let pieces: Vec<Piece> = layout.pieces(offset(length), offset(range.start)..offset(range.end)).collect();
    let cached = |chunk| Some((chunk, unsealed.connection.cache.get(&cell_key(unsealed, row, chunk))?));
    let mut cells: BTreeMap<usize, Bytes> = pieces.iter().map(|piece| piece.chunk).filter_map(cached).collect();
    if let [piece] = &pieces[..]
        && cells.is_empty()
        && let Some(slice) = read_slice(unsealed, length, piece).await
    {
        return Ok(slice);
    }
    let missing: Vec<_> = pieces.iter().map(|piece| piece.chunk).filter(|chunk| !cells.contains_key(chunk)).collect();
    if !missing.is_empty() {
        for (chunk, received) in read_cells(unsealed, row, length, missing, IfUnreachable::Wait).await? {
            // The received cell would keep its whole receive buffer alive.
            let payload = Bytes::copy_from_slice(&received);
            unsealed.connection.cache.insert(cell_key(unsealed, row, chunk), &payload, payload.len(), Admission::Warm);
            cells.insert(chunk, payload);
        }
    }
    let parts: Vec<&[u8]> = pieces.iter().map(|piece| &cells[&piece.chunk][piece.within.clone()]).collect();
    Ok(parts.concat().into())
}

pub(super) fn cell_key(unsealed: &UnsealedSegment, row: u64, chunk: usize) -> CellKey {
    let chunk = u8::try_from(chunk).expect("a layout has at most 255 chunks");
    CellKey { segment: unsealed.transaction.segment, row, chunk }
}

/// Fetches only `piece` if it is a short random read of a segment that is larger than the cache. After `None` the
/// caller must read the whole cell, which handles all failures.
async fn read_slice(unsealed: &mut UnsealedSegment, length: usize, piece: &Piece) -> Option<Bytes> {
    let (segment, layout) = (unsealed.transaction.segment, *unsealed.coder.layout());
    let segment_bytes: u64 = unsealed.tallies[..layout.data()].iter().map(|tally| tally.length_bytes).sum();
    let TargetState::Started(target, stream) = &unsealed.targets[piece.chunk] else { return None };
    let is_worthwhile = segment_bytes > unsealed.connection.options.cache_bytes as u64
        && matches!(unsealed.health(piece.chunk), ChunkHealth::Good { .. })
        && unsealed.slices.admits(&layout, piece);
    if !is_worthwhile || !stream.flush().await {
        return None;
    }
    let request = chunk_request(segment, piece.chunk, Version::Unsealed(target.chunk.clone()), Bytes::new());
    let cell = ExpectedCell::new(&layout, segment, piece.row, length, piece.chunk);
    let slice = Box::pin(cell.read_slice(&target.connections, request, piece.within.clone()));
    match target.connections.unless_gone(slice).await {
        Ok(Ok(Ok(data))) => return Some(data),
        Ok(failure) => tracing::debug!(node = target.name, cell = %cell.id(), ?failure, "cannot read back a slice"),
        Err(_) => target.mark_unreachable(&unsealed.connection.nodes),
    }
    None
}

/// Reads the `length` bytes of a written row, decoding them if a node has failed.
pub(crate) async fn read(
    unsealed: &UnsealedSegment,
    row: u64,
    length: usize,
    if_unreachable: IfUnreachable,
) -> Result<Bytes, ClientError> {
    if let Some(copy) = unsealed.copies.as_ref().and_then(|copies| copies.get(row)) {
        return Ok(copy);
    }
    let wanted = (0..unsealed.coder.layout().data_cells(length)).collect();
    let cells: Vec<Bytes> = read_cells(unsealed, row, length, wanted, if_unreachable).await?.into_values().collect();
    Ok(cells.concat().into())
}

/// Fetches or decodes the cells of the `wanted` chunks.
async fn read_cells(
    unsealed: &UnsealedSegment,
    row: u64,
    length: usize,
    wanted: Vec<usize>,
    if_unreachable: IfUnreachable,
) -> Result<BTreeMap<usize, Bytes>, ClientError> {
    let (segment, layout) = (unsealed.transaction.segment, *unsealed.coder.layout());
    let mut gather = RowGather::new(layout, length, wanted);
    let mut failures: BTreeMap<usize, FetchFailure> = BTreeMap::new();
    let connection = &unsealed.connection;
    // The caller needs the rest of its time to continue the write, or to report the cause.
    let (deadline, mut wait) = (Instant::now() + connection.options.deadline / 2, connection.masters.waits.begin());
    let (mut backoff, mut log) = (Backoff::for_request(), RetryLog::default());
    loop {
        match gather.step(|chunk| unsealed.health(chunk)) {
            GatherStep::Finish => break,
            GatherStep::Request(chunks) => {
                let fetches = chunks.iter().map(|chunk| fetch(unsealed, row, length, *chunk));
                for (chunk, cell) in chunks.iter().zip(join_all(fetches).await) {
                    match cell {
                        Ok(payload) => gather.arrived(*chunk, payload),
                        Err(failure) => {
                            failures.insert(*chunk, failure);
                            gather.failed(*chunk);
                        }
                    }
                }
            }
            GatherStep::Wait | GatherStep::TooFew { .. } => {
                let causes = failures.iter().map(|(chunk, failure)| format!("chunk {chunk} ({})", failure.why));
                let causes = causes.collect::<Vec<_>>().join(", ");
                let transient: Vec<_> = failures.extract_if(.., |_, failure| failure.is_transient).collect();
                let retries = gather.available() + transient.len() >= layout.data()
                    && match if_unreachable {
                        IfUnreachable::Wait if connection.keeps_open_files() => {
                            connection.may_wait_for_nodes(&mut wait, &causes)
                        }
                        IfUnreachable::Wait => Instant::now() < deadline,
                        IfUnreachable::Fail => false,
                    };
                if !retries {
                    // A node that has refused cells for lack of space is no source either.
                    if let Err(full @ ClientError::NoSpace { .. }) = unsealed.check_losses() {
                        return Err(full);
                    }
                    return Err(ClientError::TargetsLost { segment, layout: layout.to_string(), failures: causes });
                }
                log.record_failure(format_args!("cannot read back a row of segment {segment}"), &causes);
                backoff.pause().await;
                for (chunk, _) in transient {
                    gather.retry(chunk);
                }
            }
        }
    }
    Ok(gather.finish(&unsealed.coder).into_iter().collect())
}

/// Returns the segment token from any seal. It is valid for all chunks, and a repeated seal returns none.
fn segment_token(targets: &[TargetState]) -> Bytes {
    let token = targets.iter().find_map(|state| match state {
        TargetState::Sealed { tokens, .. } if !tokens.segment.is_empty() => Some(tokens.segment.clone()),
        _ => None,
    });
    token.unwrap_or_default()
}

/// Fetches one cell of the row, after the node has stored all queued cells.
async fn fetch(unsealed: &UnsealedSegment, row: u64, length: usize, chunk: usize) -> Result<Bytes, FetchFailure> {
    let (target, version, token) = match &unsealed.targets[chunk] {
        TargetState::Hole | TargetState::Unstarted(_) => return Err(FetchFailure::permanent("never sent".to_owned())),
        TargetState::Lost { failure, .. } => return Err(FetchFailure::permanent(failure.to_string())),
        TargetState::Started(_, stream) if !stream.flush().await => {
            let why = stream.failure().map_or_else(|| "lost".to_owned(), ToString::to_string);
            return Err(FetchFailure::permanent(why));
        }
        TargetState::Started(target, _)
        | TargetState::Relayed { target, .. }
        | TargetState::RelayFailed { target, .. } => (target, Version::Unsealed(target.chunk.clone()), Bytes::new()),
        TargetState::Sealed { target, chunk, tokens } => {
            (target, Version::Digest(Bytes::copy_from_slice(&chunk.digest)), tokens.writer.clone())
        }
    };
    let segment = unsealed.transaction.segment;
    let expected = ExpectedCell::new(unsealed.coder.layout(), segment, row, length, chunk);
    let open = |token| {
        let request = chunk_request(segment, chunk, version.clone(), token);
        ChunkStream::open(Arc::clone(&target.connections), request, vec![expected])
    };
    let response = async {
        let mut cells = match open(token).await {
            // The node has restarted, or its seal returned no writer token.
            Err(failure) if failure.needs_token() => open(segment_token(&unsealed.targets)).await?,
            opened => opened?,
        };
        cells.next().await
    };
    match response.await {
        Ok(Some(cell)) => cell.map(|cell| cell.payload).map_err(FetchFailure::permanent),
        Ok(None) => Err(FetchFailure::permanent(ChunkFailure::EndedEarly.to_string())),
        Err(failure) => {
            if failure.is_node_failure() {
                // An idle stream does not notice the failure, so every further row would wait for the node again.
                target.mark_unreachable(&unsealed.connection.nodes);
            }
            Err(FetchFailure { why: failure.to_string(), is_transient: failure.is_node_failure() })
        }
    }
}
