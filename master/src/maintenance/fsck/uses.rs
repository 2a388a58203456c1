use std::collections::{HashMap, HashSet};

use bytes::Bytes;
use cairn_proto::ids::SegmentId;
use cairn_proto::records::Segment;
use cairn_proto::wire::FsckProblemKind;

use super::keys_and_blobs::{RECORDS_PER_PAGE, key_of};
use super::problem::Problem;
use crate::state::failure::StateError;
use crate::state::keys;
use crate::state::{State, decode_blob};

/// The recorded and the actual use counts of a batch of segments.
#[derive(Debug, Default)]
pub(super) struct UseCounts {
    counts: HashMap<SegmentId, Count>,
    /// For each segment with a problem, the key of a blob that uses it.
    keys: HashMap<SegmentId, Option<String>>,
}

#[derive(Debug, Default)]
struct Count {
    recorded: u64,
    found: u64,
}

impl UseCounts {
    /// Adds a segment to the batch.
    pub(super) fn expect(&mut self, segment: &Segment) {
        self.counts.insert(segment.id, Count { recorded: segment.uses, found: 0 });
    }

    /// Returns the number of segments in the batch.
    pub(super) fn len(&self) -> usize {
        self.counts.len()
    }

    /// Requests that the blob scan finds a key for `segment`.
    pub(super) fn request_key(&mut self, segment: SegmentId) {
        self.keys.insert(segment, None);
    }

    /// Returns the key of a blob that uses `segment`, if the scan found one.
    pub(super) fn key(&self, segment: SegmentId) -> Option<String> {
        self.keys.get(&segment).cloned().flatten()
    }

    /// Counts the segment uses in one page of blobs. Returns the start key of the next page.
    pub(super) fn count_page(&mut self, state: &State<'_>, start: &[u8]) -> Result<Option<Bytes>, StateError> {
        let page = state.page(keys::BLOBS, start, RECORDS_PER_PAGE)?;
        for (at, found) in &page {
            // `check_blobs` has already reported damaged blob records.
            let Ok(blob) = decode_blob(at, &found.record) else { continue };
            let segments: HashSet<SegmentId> = blob.extents.iter().map(|extent| extent.segment).collect();
            for id in segments {
                if let Some(count) = self.counts.get_mut(&id) {
                    count.found += 1;
                }
                if let Some(key @ None) = self.keys.get_mut(&id) {
                    *key = key_of(state, &blob)?.map(|key| key.to_string());
                }
            }
        }
        let last = page.last().filter(|_| page.len() == RECORDS_PER_PAGE);
        Ok(last.map(|(last, _)| keys::successor(last)))
    }

    /// Returns a problem for each segment whose recorded use count is wrong, sorted by segment id.
    pub(super) fn wrong_counts(&self) -> Vec<Problem> {
        let wrong_counts = self.counts.iter().filter(|(_, count)| count.recorded != count.found);
        let problem = |(id, count): (&SegmentId, &Count)| {
            let why =
                format!("the segment's actual use count is {}, but its record says {}", count.found, count.recorded);
            Problem::of_segment(FsckProblemKind::WrongUses, *id, why)
        };
        let mut problems: Vec<Problem> = wrong_counts.map(problem).collect();
        problems.sort_unstable_by_key(|problem| problem.segment);
        problems
    }
}
