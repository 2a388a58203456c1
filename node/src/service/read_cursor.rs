//! Reads the cells of a `GetChunk` request from disk, one batch at a time.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use cairn_codec::encode_slice;
use cairn_proto::ids::SegmentId;
use tokio::sync::OwnedSemaphorePermit;

use super::request::RowRange;
use crate::device_set::OnlineDevice;
use crate::node::Node;
use crate::store::{Cells, Position, Store, StoreError};

/// The chunk of a read request.
pub(super) struct ChunkRead {
    pub(super) device: Arc<OnlineDevice>,
    pub(super) segment: SegmentId,
    pub(super) source: CellSource,
    /// The chunk index if the chunk is sealed, in which case a missing cell indicates damage.
    pub(super) sealed_chunk: Option<u8>,
    /// The range of each payload to send, if not the whole frame.
    pub(super) slice: Option<Range<usize>>,
}

/// The cells of a request.
pub(super) enum CellSource {
    Found(Cells),
    /// The reading thread looks the chunk up itself, which saves two thread switches.
    Sealed {
        index: u8,
        digest: [u8; 32],
    },
}

/// The cells of a request that have not been read yet.
pub(super) struct ReadCursor {
    node: Arc<Node>,
    chunk: ChunkRead,
    ranges: VecDeque<RowRange>,
    /// Moves to the device's thread with the cursor, so that cancelled reads cannot pile up behind a slow disk.
    _device_permit: OwnedSemaphorePermit,
}

/// The cursor for the next batch, `None` after the last batch, or the error that ended the read.
pub(super) type Rest = Result<Option<Box<ReadCursor>>, StoreError>;

impl ReadCursor {
    pub(super) fn new(node: Arc<Node>, chunk: ChunkRead, ranges: Vec<RowRange>, permit: OwnedSemaphorePermit) -> Self {
        Self { node, chunk, ranges: ranges.into(), _device_permit: permit }
    }

    /// Reads cells until they reach `wanted_bytes`. Blocks on disk I/O, and fails if the chunk cannot be looked up.
    pub(super) fn read(
        mut self: Box<Self>,
        store: &Store,
        wanted_bytes: usize,
    ) -> Result<(Vec<Bytes>, Rest), StoreError> {
        let mut cells = match &self.chunk.source {
            CellSource::Found(cells) => cells.clone(),
            CellSource::Sealed { index, digest } => store.sealed_cells(self.chunk.segment, *index, digest)?,
        };
        let (mut batch, mut bytes) = (Vec::new(), 0);
        while bytes < wanted_bytes
            && let Some(rows) = self.ranges.pop_front()
        {
            let mut frames = cells.read_batch(rows.positions(), wanted_bytes - bytes);
            if frames.is_empty() {
                match self.read_frame(store, &cells, rows.first()) {
                    Ok(frame) => frames.push(frame),
                    Err(error) => return Ok((batch, Err(error))),
                }
            }
            if let Some(rest) = rows.skip(frames.len()) {
                self.ranges.push_front(rest);
            }
            for frame in frames {
                bytes += frame.len();
                batch.push(self.chunk.slice.clone().and_then(|range| encode_slice(&frame, range)).unwrap_or(frame));
            }
        }
        self.chunk.source = CellSource::Found(cells);
        Ok((batch, Ok((!self.ranges.is_empty()).then_some(self))))
    }

    fn read_frame(&self, store: &Store, cells: &Cells, position: Position) -> Result<Bytes, StoreError> {
        let segment = self.chunk.segment;
        let error = match cells.read_raw(position) {
            Ok(Some(frame)) => return Ok(frame),
            // A trimmed cell is not damage.
            Ok(None) if matches!(store.kept_cells(segment), Ok(Some(kept)) if !kept.contains(position)) => {
                return Err(StoreError::NotFound { segment });
            }
            Ok(None) => StoreError::NotFound { segment },
            Err(error) => error,
        };
        self.report_damage(store, &error);
        Err(error)
    }

    fn report_damage(&self, store: &Store, error: &StoreError) {
        if let StoreError::CellCorrupt { segment, position, chunk, why } = error {
            let (stripe, row) = (position.stripe, position.row);
            tracing::error!(node = self.node.name(), %segment, stripe, row, chunk, why, "found a corrupt cell");
        }
        let ChunkRead { device, segment, sealed_chunk, .. } = &self.chunk;
        if let Some(chunk_index) = *sealed_chunk
            && !matches!(store.chunk_index(*segment), Ok(None))
        {
            self.node.scrubbers.record_damage(&device.name, *segment, chunk_index, &error.to_string());
        }
    }
}
