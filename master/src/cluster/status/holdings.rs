use std::collections::HashMap;

use cairn_proto::records::{ChunkPlace, Segment};

use crate::state::failure::StateError;
use crate::state::keys;
use crate::state::{State, decode_segment};

/// The number and size of the non-empty chunks recorded at each place.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct Holdings(HashMap<ChunkPlace, ChunkTotals>);

/// A number of chunks and their total size.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct ChunkTotals {
    /// Number of chunks.
    pub chunks: u64,
    /// Total size of the chunks.
    pub bytes: u64,
}

impl Holdings {
    /// Scans all segment records and sums their chunks by place.
    pub(crate) fn read(state: &State<'_>) -> Result<Self, StateError> {
        let mut holdings = Self::default();
        state.each(keys::SEGMENTS, |key, found| {
            holdings.add(&state.with_held_sizes(decode_segment(key, &found.record)?)?);
            Ok(())
        })?;
        Ok(holdings)
    }

    fn add(&mut self, segment: &Segment) {
        for chunk in segment.chunks.iter().filter(|chunk| chunk.cells > 0) {
            if let Some(place) = chunk.place {
                let held = self.0.entry(place).or_default();
                held.chunks += 1;
                held.bytes += chunk.length_bytes;
            }
        }
    }

    /// Returns the totals for one place.
    pub(crate) fn at(&self, place: ChunkPlace) -> ChunkTotals {
        self.0.get(&place).copied().unwrap_or_default()
    }
}
