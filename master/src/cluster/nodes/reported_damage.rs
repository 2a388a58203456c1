//! The master's copy of a node's list of damaged chunks. Each heartbeat refreshes one page of it, in rotation.

use std::collections::BTreeMap;
use std::ops::{Bound, RangeBounds};
use std::sync::Arc;

use cairn_proto::ids::SegmentId;
use cairn_proto::{Refusal, wire};

/// Maximum number of chunks per node. Beyond it, each page displaces the chunks that were reported longest ago.
const CHUNKS_LIMIT: usize = 65_536;

/// The damaged chunks in one heartbeat response.
#[derive(Debug)]
pub(super) struct DamagePage {
    after: Option<SegmentId>,
    chunks: BTreeMap<SegmentId, usize>,
    has_more: bool,
}

impl DamagePage {
    /// Extracts the page. Fails if a segment id is invalid or precedes the page.
    pub(super) fn of(response: &wire::GetStatsResponse) -> Result<Self, Refusal> {
        let (after, mut chunks) = (SegmentId::from_wire_opt(&response.damaged_after)?, BTreeMap::new());
        for damaged in &response.damaged {
            chunks.insert(SegmentId::from_wire(&damaged.segment)?, damaged.chunk_index as usize);
        }
        if chunks.keys().next().is_some_and(|first| Some(*first) <= after) {
            return Err(Refusal::invalid("the node reported its damaged chunks out of order".to_owned()));
        }
        Ok(Self { after, chunks, has_more: response.more_damaged })
    }
}

/// The chunks that a node has reported as damaged.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct ReportedDamage {
    /// The index of the chunk, by segment. It is shared because members are cloned often.
    chunks: Arc<BTreeMap<SegmentId, usize>>,
    /// The segment after which the next page begins.
    cursor: Option<SegmentId>,
}

impl ReportedDamage {
    pub(super) fn cursor(&self) -> Option<SegmentId> {
        self.cursor
    }

    pub(super) fn count(&self) -> u64 {
        self.chunks.len() as u64
    }

    /// Returns the segment and the index of each chunk in a range of segments.
    pub(crate) fn within(&self, segments: impl RangeBounds<SegmentId>) -> impl Iterator<Item = (SegmentId, usize)> {
        self.chunks.range(segments).map(|(segment, chunk)| (*segment, *chunk))
    }

    /// Replaces the chunks in the range of segments that `page` covers.
    pub(super) fn refresh(&mut self, page: DamagePage) {
        let following = |id: Option<SegmentId>| id.map_or(Bound::Unbounded, Bound::Excluded);
        let last = page.chunks.keys().next_back().copied();
        self.cursor = last.filter(|_| page.has_more);
        let covered = (following(page.after), self.cursor.map_or(Bound::Unbounded, Bound::Included));
        if self.chunks.range(covered).eq(&page.chunks) {
            return;
        }
        let chunks = Arc::make_mut(&mut self.chunks);
        chunks.retain(|segment, _| !covered.contains(segment));
        chunks.extend(page.chunks);
        while chunks.len() > CHUNKS_LIMIT
            && let Some((&oldest, _)) = chunks.range((following(last), Bound::Unbounded)).chain(&*chunks).next()
        {
            chunks.remove(&oldest);
        }
    }

    pub(super) fn remove(&mut self, segment: SegmentId) {
        if self.chunks.contains_key(&segment) {
            Arc::make_mut(&mut self.chunks).remove(&segment);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use cairn_proto::ids::SegmentId;

    use super::{CHUNKS_LIMIT, DamagePage, ReportedDamage};

    fn id(number: usize) -> SegmentId {
        SegmentId::from_bytes((number as u128).to_be_bytes())
    }

    fn report(known: &mut ReportedDamage, numbers: Range<usize>, has_more: bool) {
        let chunks = numbers.map(|number| (id(number), 0)).collect();
        known.refresh(DamagePage { after: known.cursor(), chunks, has_more });
    }

    #[test]
    fn page_replaces_only_its_own_range() {
        let mut known = ReportedDamage::default();
        for (numbers, has_more, count) in [(1..4, true, 3), (4..6, false, 5), (2..4, true, 4), (0..0, false, 2)] {
            report(&mut known, numbers, has_more);
            assert_eq!(known.count(), count);
        }
    }

    #[test]
    fn full_table_drops_the_oldest_reports() {
        let mut known = ReportedDamage::default();
        report(&mut known, 0..CHUNKS_LIMIT, true);
        report(&mut known, CHUNKS_LIMIT..CHUNKS_LIMIT + 2, false);
        report(&mut known, 0..2, true);
        let expected = (0..2).chain(4..CHUNKS_LIMIT + 2).map(|number| (id(number), 0));
        assert!(known.within(..).eq(expected));
    }
}
