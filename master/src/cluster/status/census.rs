use std::collections::{BTreeMap, HashMap};

use cairn_proto::records::{BlobState, ChunkPlace, Extent, Segment};

use super::space_usage::{RANGES_LIMIT, SpaceUsage};
use super::{Domains, Level};
use crate::cluster::nodes::AbsentChunks;
use crate::state::failure::StateError;
use crate::state::records::RepairRecord;
use crate::state::{State, decode, decode_blob, decode_segment, keys};

/// Maximum number of lost blobs that are listed by key.
const LOST_KEYS_LIMIT: usize = 100;

/// Statistics computed from all records of one metadata view.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct Census {
    /// Number of keys.
    pub keys: u64,
    /// Total size of all live blobs, without their holes.
    pub stored_bytes: u64,
    /// Number of live blobs, by the number of chunks that their weakest segment can still lose.
    pub redundancy: BTreeMap<u32, u64>,
    /// Number of live blobs that are currently unreadable.
    pub lost_blobs: u64,
    /// The keys under which the first lost blobs were committed.
    pub lost_keys: Vec<String>,
    /// For each failure domain level, the number of readable blobs that the loss of one domain would make unreadable.
    pub levels: Vec<(Level, u64)>,
    /// Number of segments whose repair record lists a missing chunk.
    pub pending_repairs: u64,
    /// The chunks recorded on each node.
    pub holdings: Holdings,
    /// The use of the stored bytes.
    pub space: SpaceUsage,
    /// The age of these statistics in seconds, if they may be out of date.
    pub age_s: Option<u64>,
    /// Number of former versions that are currently unreadable.
    pub lost_versions: u64,
}

/// Computes the statistics of a view. An empty blob counts as having the full redundancy of the cluster's layout.
pub(crate) fn compute_census(
    state: &State<'_>,
    domains: &Domains,
    absent: &AbsentChunks,
) -> Result<Census, StateError> {
    let code = state.cluster_settings()?.layout.code();
    let spare_when_empty = u32::try_from(code).expect("a layout has at most 255 chunks");
    let levels = domains.levels().iter().map(|level| (level.clone(), 0)).collect();
    let mut census = Census {
        levels,
        holdings: Holdings::read(state)?,
        space: SpaceUsage::read(state, RANGES_LIMIT)?,
        ..Census::default()
    };
    state.each(keys::KEYS, |_, _| {
        census.keys += 1;
        Ok(())
    })?;
    state.each(keys::REPAIRS, |key, found| {
        // A repair record without missing chunks describes a move.
        let record: RepairRecord = decode(key, &found.record)?;
        census.pending_repairs += u64::from(!record.chunks.is_empty());
        Ok(())
    })?;
    state.each(keys::BLOBS, |key, found| {
        let record = decode_blob(key, &found.record)?;
        if !record.is_retained() {
            return Ok(());
        }
        let (health, stored_bytes) = match record.extents(state) {
            Ok(extents) => {
                let stored = extents.iter().filter(|extent| !extent.is_hole());
                (health_of(state, &extents, domains, absent)?, stored.map(|extent| extent.length_bytes).sum())
            }
            Err(StateError::Damaged(_)) => (BlobHealth::Lost, 0),
            Err(error) => return Err(error),
        };
        if matches!(health, BlobHealth::Lost) {
            census.lost_versions += record.versions;
        }
        if record.blob.state == BlobState::Live {
            census.stored_bytes += stored_bytes;
            if matches!(health, BlobHealth::Lost) && census.lost_keys.len() < LOST_KEYS_LIMIT {
                census.lost_keys.push(state.reported_key_of_blob(&record)?.to_string());
            }
            census.count(health, spare_when_empty);
        }
        Ok(())
    })?;
    Ok(census)
}

impl Census {
    fn count(&mut self, health: BlobHealth, spare_when_empty: u32) {
        match health {
            BlobHealth::Lost => self.lost_blobs += 1,
            BlobHealth::Empty => *self.redundancy.entry(spare_when_empty).or_default() += 1,
            BlobHealth::Readable { spare, endangered } => {
                *self.redundancy.entry(spare).or_default() += 1;
                for ((_, count), is_endangered) in self.levels.iter_mut().zip(endangered) {
                    *count += u64::from(is_endangered);
                }
            }
        }
    }
}

/// The redundancy of one blob.
enum BlobHealth {
    /// A segment has too few chunks left to be read, or an extent page is damaged.
    Lost,
    /// The blob has no data.
    Empty,
    /// The blob is readable.
    Readable {
        /// Number of chunks that the blob's weakest segment can still lose.
        spare: u32,
        /// For each level, whether the loss of one domain would make the blob unreadable.
        endangered: Vec<bool>,
    },
}

fn health_of(
    state: &State<'_>,
    extents: &[Extent],
    domains: &Domains,
    absent: &AbsentChunks,
) -> Result<BlobHealth, StateError> {
    let mut health = BlobHealth::Empty;
    for id in Extent::segments_of(extents) {
        let segment = state.segment(id)?;
        if let Some(found) = &segment
            && state.has_lost_rows(&found.record, extents)?
        {
            return Ok(BlobHealth::Lost);
        }
        let Some((spare, endangered)) = segment.and_then(|found| spare_of_segment(&found.record, domains, absent))
        else {
            return Ok(BlobHealth::Lost);
        };
        health = match health {
            BlobHealth::Readable { spare: least, endangered: worst } => BlobHealth::Readable {
                spare: least.min(spare),
                endangered: worst.into_iter().zip(endangered).map(|(one, other)| one || other).collect(),
            },
            BlobHealth::Empty | BlobHealth::Lost => BlobHealth::Readable { spare, endangered },
        };
    }
    Ok(health)
}

/// Returns the number of chunks that a segment can still lose and, for each level, whether the loss of one domain would
/// make it unreadable. Returns `None` if the segment is unreadable. An empty chunk never counts as missing.
fn spare_of_segment(segment: &Segment, domains: &Domains, absent: &AbsentChunks) -> Option<(u32, Vec<bool>)> {
    let is_there = |place: &ChunkPlace| domains.has(place) && !absent.has(segment.id, *place);
    let there = segment.chunks.iter().filter(|chunk| chunk.cells == 0 || chunk.place.as_ref().is_some_and(is_there));
    let spare = u32::try_from(there.count()).ok()?.checked_sub(segment.layout.data)?;
    let endangered = domains.max_chunks_per_domain(segment).into_iter().map(|most| most > spare as usize).collect();
    Some((spare, endangered))
}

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
