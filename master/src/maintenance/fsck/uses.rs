use std::collections::HashMap;

use bytes::Bytes;
use cairn_proto::ids::{PageId, SegmentId};
use cairn_proto::records::{BlobState, Extent, Segment};
use cairn_proto::wire::FsckProblemKind;

use super::keys_and_blobs::{CheckedPage, RECORDS_PER_PAGE, key_of};
use super::reporter::Problem;
use crate::state::failure::StateError;
use crate::state::keys;
use crate::state::records::NumberRecord;
use crate::state::{State, decode, decode_blob};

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
    recorded_in_pages: u64,
    found_in_pages: u64,
}

impl UseCounts {
    /// Adds a segment to the batch.
    pub(super) fn expect(&mut self, segment: &Segment) {
        self.counts.insert(segment.id, Count { recorded: segment.uses, ..Count::default() });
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

    /// Counts the segment uses by the next blobs from `start`. Returns the key at which to continue.
    pub(super) fn count_in_blobs(&mut self, state: &State<'_>, start: &[u8]) -> Result<Option<Bytes>, StateError> {
        let records = state.page(keys::BLOBS, start, RECORDS_PER_PAGE)?;
        // `check_blobs` has already reported damaged blob records.
        for record in records.iter().filter_map(|(at, found)| decode_blob(at, &found.record).ok()) {
            for id in Extent::segments_of(&record.blob.extents) {
                self.counts.entry(id).and_modify(|count| count.found += 1);
            }
            if self.keys.is_empty() {
                continue;
            }
            for id in skip_damaged(record.segments(state))? {
                // A current file matters more than a former version.
                if let Some(key) = self.keys.get_mut(&id)
                    && (key.is_none() || record.blob.state == BlobState::Live)
                {
                    *key = key_of(state, &record)?.or(key.take());
                }
            }
        }
        Ok(CheckedPage::of(&records).next)
    }

    /// Counts the segment uses by the next extent pages from `start`. Returns the key at which to continue.
    pub(super) fn count_in_extent_pages(
        &mut self,
        state: &State<'_>,
        start: &[u8],
    ) -> Result<Option<Bytes>, StateError> {
        let records = state.page(keys::PAGES, start, RECORDS_PER_PAGE)?;
        for page in records.iter().filter_map(|(at, _)| keys::parse_id(keys::PAGES, at)) {
            for id in skip_damaged(state.extent_page(PageId::from_bytes(page)).map(|page| page.segments()))? {
                self.counts.entry(id).and_modify(|count| count.found_in_pages += 1);
            }
        }
        Ok(CheckedPage::of(&records).next)
    }

    /// Reads the recorded numbers of uses by extent pages from `start`. Returns the key at which to continue.
    pub(super) fn read_page_uses(&mut self, state: &State<'_>, start: &[u8]) -> Result<Option<Bytes>, StateError> {
        let records = state.page(keys::PAGE_USES, start, RECORDS_PER_PAGE)?;
        for (at, found) in &records {
            // A damaged record leaves the count at 0, which is then reported as wrong.
            if let (Some(id), Ok(NumberRecord { value })) =
                (keys::parse_id(keys::PAGE_USES, at), decode(at, &found.record))
            {
                self.counts.entry(SegmentId::from_bytes(id)).and_modify(|count| count.recorded_in_pages = value);
            }
        }
        Ok(CheckedPage::of(&records).next)
    }

    /// Returns a problem for each segment whose recorded use count is wrong, sorted by segment id.
    pub(super) fn wrong_counts(&self) -> Vec<Problem> {
        let problem = |(id, count): (&SegmentId, &Count)| {
            Some(Problem::of_segment(FsckProblemKind::WrongUses, *id, count.error()?))
        };
        let mut problems: Vec<Problem> = self.counts.iter().filter_map(problem).collect();
        problems.sort_unstable_by_key(|problem| problem.segment);
        problems
    }
}

impl Count {
    fn error(&self) -> Option<String> {
        let Self { recorded, found, recorded_in_pages, found_in_pages } = self;
        if recorded != found {
            Some(format!("the segment's actual use count is {found}, but its record says {recorded}"))
        } else if recorded_in_pages != found_in_pages {
            Some(format!("{found_in_pages} extent pages use the segment, but its record says {recorded_in_pages}"))
        } else {
            (found + found_in_pages == 0).then(|| "the segment is unused but was not collected".to_owned())
        }
    }
}

/// Returns no segments for a damaged extent page, which the check of pages has already reported.
fn skip_damaged(segments: Result<Vec<SegmentId>, StateError>) -> Result<Vec<SegmentId>, StateError> {
    match segments {
        Err(StateError::Damaged(_)) => Ok(Vec::new()),
        segments => segments,
    }
}
