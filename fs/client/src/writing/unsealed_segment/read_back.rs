//! Reads back a row that was sent to the nodes but is not committed yet.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use cairn_proto::wire::get_chunk_request::Version;
use futures_util::future::join_all;

use super::UnsealedSegment;
use super::target_state::TargetState;
use crate::error::ClientError;
use crate::node_connections::{ChunkFailure, ChunkStream, ExpectedCell, chunk_request};
use crate::reading::{GatherStep, RowGather};

/// Reads the `length` bytes of a written row, decoding them if a node has failed.
pub(crate) async fn read(unsealed: &UnsealedSegment, row: u64, length: usize) -> Result<Bytes, ClientError> {
    let layout = *unsealed.coder.layout();
    let wanted: Vec<usize> = (0..layout.data_cells(length)).collect();
    let mut gather = RowGather::new(layout, length, wanted);
    let mut failures = Vec::new();
    loop {
        match gather.step(|chunk| unsealed.health(chunk)) {
            GatherStep::Finish => break,
            GatherStep::Request(chunks) => {
                let fetches = chunks.iter().map(|chunk| fetch(unsealed, row, length, *chunk));
                for (chunk, cell) in chunks.iter().zip(join_all(fetches).await) {
                    match cell {
                        Ok(payload) => gather.arrived(*chunk, payload),
                        Err(why) => {
                            failures.push(format!("chunk {chunk} ({why})"));
                            gather.failed(*chunk);
                        }
                    }
                }
            }
            GatherStep::Wait | GatherStep::TooFew { .. } => {
                let (segment, layout) = (unsealed.transaction.segment, layout.to_string());
                return Err(ClientError::TargetsLost { segment, layout, failures: failures.join(", ") });
            }
        }
    }
    let mut cells = gather.finish(&unsealed.coder);
    cells.sort_unstable_by_key(|(chunk, _)| *chunk);
    let mut bytes = BytesMut::with_capacity(length);
    for (_, payload) in &cells {
        bytes.extend_from_slice(payload);
    }
    Ok(bytes.freeze())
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
async fn fetch(unsealed: &UnsealedSegment, row: u64, length: usize, chunk: usize) -> Result<Bytes, String> {
    let (target, version, token) = match &unsealed.targets[chunk] {
        TargetState::Hole | TargetState::Unstarted(_) => return Err("never sent".to_owned()),
        TargetState::Lost { failure, .. } => return Err(failure.to_string()),
        TargetState::Started(_, stream) if !stream.flush().await => {
            return Err(stream.failure().map_or_else(|| "lost".to_owned(), ToString::to_string));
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
        Ok(Some(cell)) => cell.map(|cell| cell.payload),
        Ok(None) => Err(ChunkFailure::EndedEarly.to_string()),
        Err(failure) => {
            if failure.is_node_failure() {
                // An idle stream does not notice the failure, so every further row would wait for the node again.
                target.mark_unreachable(&unsealed.connection.nodes);
            }
            Err(failure.to_string())
        }
    }
}
