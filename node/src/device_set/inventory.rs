use std::cmp::Reverse;
use std::convert::Infallible;

use cairn_proto::ids::{SegmentId, TransactionId};

use crate::store::{InventoryPage, ListedChunk, StoreError, write_order};

/// A chunk that two devices store with the same index and digest.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Duplicate {
    pub(super) segment: SegmentId,
    /// The indexes of the pages that list the copies.
    pub(super) latest: usize,
    pub(super) older: usize,
    pub(super) older_writer: TransactionId,
}

/// Calls `list` until it returns a non-empty or final page. A page can be empty if all its chunks were deleted while it
/// was being read.
pub(super) fn first_nonempty_page(
    list: impl Fn() -> Result<InventoryPage, StoreError>,
) -> Result<InventoryPage, StoreError> {
    loop {
        let page = list()?;
        if !page.more || !page.chunks.is_empty() {
            return Ok(page);
        }
    }
}

/// Merges one page from each device, all with the same start, into a page of at most `limit` chunks. The result ends
/// with the earliest page that has more chunks, so that no chunk is skipped.
///
/// Lists only the latest chunk of a segment. The masters would otherwise delete the segment from this node to remove
/// the older chunk.
pub(super) fn merge(pages: Vec<InventoryPage>, limit: usize) -> InventoryPage {
    let end = common_end(&pages);
    let mut chunks: Vec<ListedChunk> = pages.into_iter().rev().flat_map(|page| page.chunks).collect();
    chunks.sort_by_key(latest_first);
    chunks.dedup_by_key(|chunk| chunk.segment);
    if let Some(end) = end {
        chunks.retain(|chunk| chunk.segment <= end);
    }
    let Ok(page) = InventoryPage::collect(chunks.into_iter().map(Ok::<_, Infallible>), limit, end.is_some());
    page
}

/// Returns the last segment that all pages cover, or `None` if all pages are final.
pub(super) fn common_end(pages: &[InventoryPage]) -> Option<SegmentId> {
    pages.iter().filter(|page| page.more).filter_map(|page| Some(page.chunks.last()?.segment)).min()
}

/// Finds the chunks that equal the latest chunk of their segment on another page.
pub(super) fn duplicates(pages: &[InventoryPage]) -> Vec<Duplicate> {
    let pages = pages.iter().enumerate().rev();
    let mut chunks: Vec<_> =
        pages.flat_map(|(index, page)| page.chunks.iter().map(move |chunk| (index, chunk))).collect();
    chunks.sort_by_key(|(_, chunk)| latest_first(chunk));
    let mut found = Vec::new();
    for copies in chunks.chunk_by(|(_, one), (_, other)| one.segment == other.segment) {
        let (latest, kept) = copies[0];
        for &(older, chunk) in &copies[1..] {
            if (chunk.chunk_index, chunk.tally) == (kept.chunk_index, kept.tally) {
                found.push(Duplicate { segment: chunk.segment, latest, older, older_writer: chunk.transaction });
            }
        }
    }
    found
}

fn latest_first(chunk: &ListedChunk) -> (SegmentId, Reverse<Option<u64>>) {
    (chunk.segment, Reverse(write_order(chunk.transaction)))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use bytes::Bytes;
    use cairn_proto::ids::{SegmentId, SessionId, TransactionId};
    use proptest::prelude::{prop_assert, prop_assert_eq, proptest};

    use super::{first_nonempty_page, merge};
    use crate::store::{InventoryPage, ListedChunk, Tally};

    fn segment(number: u8) -> SegmentId {
        SegmentId::from_bytes([number; 16])
    }

    fn listed(number: u8) -> ListedChunk {
        let transaction = TransactionId { session: SessionId(1), sequence: 1 };
        ListedChunk { segment: segment(number), transaction, chunk_index: 0, tally: Tally::EMPTY, commit: Bytes::new() }
    }

    fn page(numbers: &BTreeSet<u8>, after: Option<SegmentId>, limit: usize) -> InventoryPage {
        let behind: Vec<ListedChunk> =
            numbers.iter().map(|number| listed(*number)).filter(|chunk| Some(chunk.segment) > after).collect();
        InventoryPage { more: behind.len() > limit, chunks: behind.into_iter().take(limit).collect() }
    }

    #[test]
    fn a_page_ends_early_if_its_commits_are_large() {
        let chunks =
            (1..=10).map(|number| ListedChunk { commit: vec![0; 400 << 10].into(), ..listed(number) }).collect();
        let page = merge(vec![InventoryPage { chunks, more: false }], 1024);
        assert_eq!((page.chunks.len(), page.more), (3, true));
    }

    #[test]
    fn page_emptied_by_deletions_is_retried() {
        let emptied = InventoryPage { chunks: Vec::new(), more: true };
        let next = InventoryPage { chunks: vec![listed(3)], more: false };
        let pages = std::cell::RefCell::new(vec![next.clone(), emptied]);
        assert_eq!(first_nonempty_page(|| Ok(pages.borrow_mut().pop().unwrap())).unwrap(), next);
    }

    #[test]
    fn merge_does_not_skip_chunks_after_short_page() {
        // The first device has more chunks after 3, but its page lost one chunk to a concurrent deletion.
        let first = InventoryPage { chunks: vec![listed(1), listed(3)], more: true };
        let second = InventoryPage { chunks: vec![listed(2), listed(9)], more: false };
        let merged = merge(vec![first, second], 3);
        assert_eq!((merged.chunks, merged.more), (vec![listed(1), listed(2), listed(3)], true));
    }

    proptest! {
        #[test]
        fn paging_lists_every_chunk_once_in_order(
            places in proptest::collection::btree_map(0_u8..200, 0_usize..3, 0..60),
            limit in 1_usize..9,
        ) {
            let device = |device: usize|
                places.iter().filter(|(_, at)| **at == device).map(|(number, _)| *number).collect();
            let devices: Vec<BTreeSet<u8>> = (0..3).map(device).collect();
            let (mut found, mut after) = (Vec::new(), None);
            loop {
                let merged = merge(devices.iter().map(|numbers| page(numbers, after, limit)).collect(), limit);
                prop_assert!(merged.chunks.len() <= limit);
                found.extend(merged.chunks.iter().map(|chunk| chunk.segment));
                after = found.last().copied();
                if !merged.more {
                    break;
                }
                prop_assert!(!merged.chunks.is_empty());
            }
            prop_assert_eq!(found, places.keys().map(|number| segment(*number)).collect::<Vec<_>>());
        }
    }
}
