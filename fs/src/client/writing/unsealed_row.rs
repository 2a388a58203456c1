//! Reads back a row that was sent and is not committed yet.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use cairn_proto::wire;
use cairn_proto::wire::get_chunk_request::Version;
use futures_util::future::join_all;

use super::target_state::TargetState;
use super::unsealed_segment::UnsealedSegment;
use crate::client::coding::{ChunkHealth, GatherStep, RowGather};
use crate::client::error::ClientError;
use crate::client::node::{ChunkFailure, ChunkStream, ExpectedCell};

/// The `length` bytes of a row written before.
pub(crate) async fn read(unsealed: &UnsealedSegment, row: u64, length: usize) -> Result<Bytes, ClientError> {
    let layout = *unsealed.coder.layout();
    let wanted: Vec<usize> = (0..layout.data_cells(length)).collect();
    let mut gather = RowGather::new(layout, length, wanted);
    let mut failures = Vec::new();
    loop {
        match gather.step(|chunk| unsealed.health(chunk)) {
            GatherStep::Finish => break,
            GatherStep::Ask(chunks) => {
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

impl UnsealedSegment {
    /// Rates a chunk as a source of cells.
    pub(super) fn health(&self, chunk: usize) -> ChunkHealth {
        match &self.targets[chunk] {
            TargetState::Started(_, stream) if stream.failure().is_none() => ChunkHealth::Good { distance: 0 },
            TargetState::Sealed { .. } => ChunkHealth::Good { distance: 0 },
            // A relayed cell may not have arrived. One that did is current, unless its row was written again.
            TargetState::Relayed { .. } | TargetState::CutOff { .. } if !self.has_rewritten_rows => {
                ChunkHealth::Doubtful
            }
            TargetState::Started(..)
            | TargetState::Quiet(_)
            | TargetState::Relayed { .. }
            | TargetState::CutOff { .. }
            | TargetState::Lost { .. }
            | TargetState::Hole => ChunkHealth::Gone,
        }
    }
}

/// One cell of the row, once the node has stored all that was sent to it.
async fn fetch(unsealed: &UnsealedSegment, row: u64, length: usize, chunk: usize) -> Result<Bytes, String> {
    let (target, version, token) = match &unsealed.targets[chunk] {
        TargetState::Hole | TargetState::Quiet(_) => return Err("was never sent".to_owned()),
        TargetState::Lost { failure, .. } => return Err(failure.to_string()),
        TargetState::Started(_, stream) if !stream.flush().await => {
            return Err(stream.failure().map_or_else(|| "lost".to_owned(), ToString::to_string));
        }
        TargetState::Started(target, _) | TargetState::Relayed { target, .. } | TargetState::CutOff { target, .. } => {
            (target, Version::Unsealed(target.chunk.clone()), Bytes::new())
        }
        TargetState::Sealed { target, chunk, token } => {
            (target, Version::Digest(Bytes::copy_from_slice(&chunk.digest)), token.clone())
        }
    };
    let segment = unsealed.transaction.segment;
    let request = wire::GetChunkRequest {
        segment: segment.to_wire(),
        chunk_index: target.chunk.chunk_index,
        ranges: Vec::new(),
        version: Some(version),
        background: false,
        token,
    };
    let expected = ExpectedCell::new(unsealed.coder.layout(), segment, row, length, chunk);
    let answer = async {
        let mut cells = ChunkStream::open(Arc::clone(&target.connections), request, vec![expected]).await?;
        cells.next().await
    };
    match answer.await {
        Ok(Some(cell)) => cell.map(|cell| cell.payload),
        Ok(None) => Err(ChunkFailure::EndedEarly.to_string()),
        Err(failure) => Err(failure.to_string()),
    }
}
