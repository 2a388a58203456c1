//! Decides which extent pages a commit sends to the masters, and which it stores on the nodes.

use std::collections::HashSet;

use cairn_proto::ids::{PageId, SegmentId};
use cairn_proto::records::ExtentPage;
use cairn_proto::wire;

/// Maximum number of pages that are sent in full without asking which of them the masters have.
pub(super) const FEW_PAGES: usize = 2;
/// A change of one page can move the boundaries of this many pages on either side.
const AFFECTED_NEIGHBOURS: usize = 2;

/// Returns the pages for the masters, without the extents of the pages that are `stored` there.
pub(super) fn pages_for_masters(pages: &[ExtentPage], stored: &HashSet<PageId>) -> Vec<wire::ExtentPage> {
    pages.iter().map(|page| if stored.contains(&page.id()) { reference(page) } else { page.into() }).collect()
}

/// Returns the pages for the copy of a commit that nodes store with segment `sealed`.
///
/// The copy must stay small, so it has only the extents of the pages that the write or a truncation may have changed.
/// Adoption finds each other page in the metadata, or in the copy of an earlier commit.
pub(super) fn pages_for_nodes(pages: &[ExtentPage], sealed: SegmentId) -> Vec<wire::ExtentPage> {
    let has_sealed = |page: &ExtentPage| page.extents().iter().any(|extent| extent.segment == sealed);
    let is_written: Vec<bool> = pages.iter().map(has_sealed).collect();
    let page_for_nodes = |(index, page): (usize, &ExtentPage)| {
        let near = index.saturating_sub(AFFECTED_NEIGHBOURS)..pages.len().min(index + AFFECTED_NEIGHBOURS + 1);
        if index + 1 == pages.len() || is_written[near].contains(&true) {
            return page.into();
        }
        let newest_segment = page.segments().pop().map_or_default(SegmentId::to_wire);
        wire::ExtentPage { newest_segment, ..reference(page) }
    };
    pages.iter().enumerate().map(page_for_nodes).collect()
}

fn reference(page: &ExtentPage) -> wire::ExtentPage {
    wire::ExtentPage { id: page.id().to_wire(), ..wire::ExtentPage::default() }
}

#[cfg(test)]
mod tests {
    use std::collections::{HashMap, HashSet};

    use cairn_proto::records::Extent;
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::{ExtentPage, SegmentId, pages_for_nodes};

    #[test]
    fn the_copies_with_the_segments_in_use_contain_every_page() {
        let mut random = StdRng::seed_from_u64(1);
        let mut copies: HashMap<SegmentId, Vec<_>> = HashMap::new();
        let mut extents: Vec<Extent> = Vec::new();
        for commit in 1..=1500_u128 {
            let segment = SegmentId::from_bytes(commit.to_be_bytes());
            let at = random.random_range(0..=extents.len());
            let overwritten = usize::from(at < extents.len() && commit % 3 == 0);
            extents.splice(at..at + overwritten, [Extent { segment, first_row: 0, rows: 1, length_bytes: 1 }]);
            let pages = ExtentPage::split(&extents);
            let complete = pages_for_nodes(&pages, segment).into_iter().filter(|page| !page.extents.is_empty());
            copies.insert(segment, complete.map(|page| page.id).collect());
            assert!(copies[&segment].len() <= 6, "the copy does not grow with the file");
            if commit % 10 == 0 {
                let found: HashSet<_> = extents.iter().flat_map(|extent| &copies[&extent.segment]).collect();
                assert!(pages.iter().all(|page| found.contains(&page.id().to_wire())), "commit {commit}");
            }
        }
    }
}
