//! Extent pages, which hold the extents of a *paged* blob: one with holes or more than [`EXTENTS_LIMIT`] extents.
//!
//! A page's id is a hash of its extents, and the extents decide where a page ends. So two versions of a file share all
//! pages except those near a change, and a commit sends and stores only those.

use super::{EXTENTS_LIMIT, Extent};
use crate::ids::{BlobId, PageId, SegmentId};
use crate::{Refusal, wire};

/// Maximum number of extents in a paged blob.
pub const PAGED_EXTENTS_LIMIT: usize = 16_384;
/// Maximum number of extents in a page. The page's segments fit in one message even with the widest layout.
pub const PAGE_EXTENTS_LIMIT: usize = 128;
/// Maximum number of pages in a blob.
pub const PAGES_LIMIT: usize = PAGED_EXTENTS_LIMIT / BOUNDARY_DISTANCE;
/// Maximum total size of a blob's holes. A file backup hashes each row of a hole, and must fit on the backup's disk.
pub const HOLES_LIMIT_BYTES: u64 = 8 << 40;

/// A page ends at an extent whose rank is lower than that of this many extents on either side.
const BOUNDARY_DISTANCE: usize = 32;
const ID_CONTEXT: &str = "cairn v1 extent page";

/// Consecutive extents of a paged blob.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ExtentPage {
    id: PageId,
    extents: Vec<Extent>,
}

impl ExtentPage {
    /// Creates a page and computes its id.
    #[must_use]
    pub fn new(extents: Vec<Extent>) -> Self {
        let mut bytes = Vec::with_capacity(size_of_val(extents.as_slice()));
        for extent in &extents {
            bytes.extend_from_slice(extent.segment.as_bytes());
            for number in [extent.first_row, extent.rows, extent.length_bytes] {
                bytes.extend_from_slice(&number.to_be_bytes());
            }
        }
        let mut id = [0; 16];
        blake3::Hasher::new_derive_key(ID_CONTEXT).update(&bytes).finalize_xof().fill(&mut id);
        Self { id: PageId::from_bytes(id), extents }
    }

    /// Returns the page's id.
    #[must_use]
    pub const fn id(&self) -> PageId {
        self.id
    }

    /// Returns the page's extents in order.
    #[must_use]
    pub fn extents(&self) -> &[Extent] {
        &self.extents
    }

    /// Returns the distinct segments of the page, in order of their ids.
    #[must_use]
    pub fn segments(&self) -> Vec<SegmentId> {
        Extent::segments_of(&self.extents)
    }

    /// Returns whether a blob with these extents must store them in pages.
    #[must_use]
    pub fn are_needed_for(extents: &[Extent]) -> bool {
        extents.len() > EXTENTS_LIMIT || extents.iter().any(Extent::is_hole)
    }

    /// Returns whether a blob is paged, given its size and the extents in its own record or commit request. That
    /// includes a blob that is one hole, although it has no pages.
    #[must_use]
    pub const fn are_used_by(own_extents: &[Extent], size_bytes: u64) -> bool {
        own_extents.is_empty() && size_bytes > 0
    }

    /// Splits the extents of a blob into pages. A blob that is one hole has no pages.
    #[must_use]
    pub fn split(extents: &[Extent]) -> Vec<Self> {
        if extents.iter().all(Extent::is_hole) {
            return Vec::new();
        }
        let ranks: Vec<u64> = extents.iter().map(rank).collect();
        let is_boundary = |index: &usize| {
            (1..=BOUNDARY_DISTANCE).all(|distance| ranks[*index] < ranks[index - distance].min(ranks[index + distance]))
        };
        let boundaries = (BOUNDARY_DISTANCE..extents.len().saturating_sub(BOUNDARY_DISTANCE)).filter(is_boundary);
        let (mut pages, mut start) = (Vec::new(), 0);
        for end in boundaries.map(|index| index + 1).chain([extents.len()]) {
            // A run without a boundary is split evenly.
            let (length, count) = (end - start, (end - start).div_ceil(PAGE_EXTENTS_LIMIT));
            let page =
                |number| extents[start + number * length / count..start + (number + 1) * length / count].to_vec();
            pages.extend((0..count).map(page).map(Self::new));
            start = end;
        }
        pages
    }
}

/// Returns a pseudo-random number that depends only on where the extent starts. Holes never end a page.
fn rank(extent: &Extent) -> u64 {
    if extent.is_hole() {
        return u64::MAX;
    }
    let (halves, _) = extent.segment.as_bytes().as_chunks::<8>();
    let numbers = halves.iter().map(|half| u64::from_be_bytes(*half)).chain([extent.first_row, 0]);
    numbers.fold(0, |rank, number| (rank ^ (rank >> 32) ^ number).wrapping_mul(0x9e37_79b9_7f4a_7c15))
}

/// Returns the id that a heartbeat lists among its open segments to protect a paged blob from garbage collection.
#[must_use]
pub const fn open_id_of_paged_blob(blob: BlobId) -> SegmentId {
    SegmentId::from_bytes(*blob.as_bytes())
}

impl TryFrom<wire::ExtentPage> for ExtentPage {
    type Error = Refusal;

    fn try_from(page: wire::ExtentPage) -> Result<Self, Refusal> {
        let (id, count) = (PageId::from_wire(&page.id)?, page.extents.len());
        let invalid = |why: String| Refusal::invalid(format!("invalid extent page {id}: {why}"));
        if !(1..=PAGE_EXTENTS_LIMIT).contains(&count) {
            return Err(invalid(format!("it has {count} extents, but must have 1 to {PAGE_EXTENTS_LIMIT}")));
        }
        let page = Self::new(page.extents.into_iter().map(Extent::try_from).collect::<Result<_, _>>()?);
        if page.id == id { Ok(page) } else { Err(invalid("its extents do not match its id".to_owned())) }
    }
}

impl From<&ExtentPage> for wire::ExtentPage {
    fn from(page: &ExtentPage) -> Self {
        Self {
            id: page.id.to_wire(),
            extents: page.extents.iter().map(wire::Extent::from).collect(),
            ..Self::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use super::{Extent, ExtentPage, PAGE_EXTENTS_LIMIT, PAGED_EXTENTS_LIMIT, PAGES_LIMIT, SegmentId, wire};

    fn row_of(segment: usize, first_row: u64) -> Extent {
        let segment = SegmentId::from_bytes((segment as u128 + 1).to_be_bytes());
        Extent { segment, first_row, rows: 1, length_bytes: 4096 }
    }

    #[test]
    fn pages_of_the_largest_blobs_are_within_the_limits() {
        let shapes: [fn(usize) -> Extent; 4] = [
            |index| row_of(index, 0),
            |index| row_of(0, 2 * index as u64),
            |_| row_of(0, 0),
            |index| if index % 2 == 0 { Extent::hole(1, 4096) } else { row_of(0, index as u64 / 2) },
        ];
        for shape in shapes {
            let extents: Vec<Extent> = (0..PAGED_EXTENTS_LIMIT).map(shape).collect();
            let pages = ExtentPage::split(&extents);
            assert!(pages.len() <= PAGES_LIMIT);
            assert!(pages.iter().all(|page| page.extents().len() <= PAGE_EXTENTS_LIMIT && !page.segments().is_empty()));
            assert!(pages.iter().flat_map(ExtentPage::extents).eq(&extents));
        }
    }

    #[test]
    fn a_change_replaces_only_the_pages_near_it() {
        let mut extents: Vec<Extent> = (0..2000).map(|index| row_of(index, 0)).collect();
        let mut new_pages = Vec::new();
        for change in 0..200 {
            let before: HashSet<_> = ExtentPage::split(&extents).iter().map(ExtentPage::id).collect();
            extents.insert(change * 7919 % extents.len(), row_of(10_000 + change, 0));
            new_pages.push(ExtentPage::split(&extents).iter().filter(|page| !before.contains(&page.id())).count());
        }
        assert!(new_pages.iter().all(|count| (1..=5).contains(count)), "{new_pages:?}");
        assert!(new_pages.iter().sum::<usize>() < 300, "{new_pages:?}");
    }

    #[test]
    fn page_whose_extents_do_not_match_its_id_is_rejected() {
        let page = ExtentPage::new(vec![row_of(1, 0), Extent::hole(3, 3 * 4096)]);
        let mut sent = wire::ExtentPage::from(&page);
        assert_eq!(ExtentPage::try_from(sent.clone()), Ok(page));
        sent.extents[0].first_row = 1;
        assert!(ExtentPage::try_from(sent).is_err());
    }
}
