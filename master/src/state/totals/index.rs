//! The indexes that lead from nodes to segments, and from segments to blobs.
//!
//! An entry is the key `index/<index><subject><id>` without a value. It follows from the one record with that id.

use bytes::Bytes;
use cairn_proto::ids::{BlobId, PageId, SegmentId};
use cairn_proto::records::{Chunk, ChunkPlace, Segment};

use super::{Spread, place_bytes, trailing_id, unless_damaged, version_index};
use crate::state::failure::StateError;
use crate::state::{State, decode_segment, keys};

/// Number of entries that are read at once.
const PAGE_ENTRIES: usize = 256;

/// One of the indexes. The letters are part of the on-disk format.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum Index {
    SegmentsAtPlace = b'n',
    SegmentsWithHoles = b'h',
    SegmentsWithSpread = b's',
    /// The segments that several unpaged blobs use.
    SharedSegments = b'm',
    BlobsOfSegment = b'b',
    PagesOfSegment = b'p',
    BlobsOfPage = b'q',
    /// Its entries end with the key and id of an object version.
    VersionsOfFile = b'v',
}

impl Index {
    /// Returns the common prefix of the entries for `subject`.
    pub(crate) fn prefix(self, subject: &[u8]) -> Bytes {
        self.entry(subject, &[])
    }

    pub(super) fn entry(self, subject: &[u8], id: &[u8]) -> Bytes {
        [keys::INDEXES, &[self as u8], subject, id].concat().into()
    }

    /// Returns the keys of the records from which an entry or a partial use may follow.
    pub(super) fn sources_of(entry: &[u8]) -> Vec<Bytes> {
        let Some((&index, &id)) = entry.get(keys::INDEXES.len()).zip(entry.last_chunk()) else { return Vec::new() };
        let (blob, page) = (keys::blob(BlobId::from_bytes(id)), keys::page_extents(PageId::from_bytes(id)));
        if entry.starts_with(keys::PARTIAL_USES) {
            vec![blob, page]
        } else if index == Self::BlobsOfSegment as u8 || index == Self::BlobsOfPage as u8 {
            vec![blob]
        } else if index == Self::VersionsOfFile as u8 {
            vec![version_index::source_of(entry)]
        } else if index == Self::PagesOfSegment as u8 {
            vec![page]
        } else {
            vec![keys::segment(SegmentId::from_bytes(id))]
        }
    }
}

/// Segments that can be listed without reading the others.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) enum SegmentSet {
    All,
    /// The segments with a chunk at the place, even an empty one.
    At(ChunkPlace),
    WithHoles,
    /// The segments with the spread. While the index is being built, all segments.
    Spread(Spread),
}

/// A part of a [`SegmentSet`], in order of the ids.
#[derive(Debug)]
pub(crate) struct SegmentPage {
    /// May be empty although further pages follow.
    pub segments: Vec<Segment>,
    /// The id after which the next page starts, or `None` after the last page.
    pub next: Option<SegmentId>,
}

impl SegmentSet {
    /// Returns the prefix of the keys that end with the ids of the segments, if the indexes are complete.
    pub(crate) fn prefix(&self) -> Bytes {
        match self {
            Self::All => Bytes::from_static(keys::SEGMENTS),
            Self::At(place) => Index::SegmentsAtPlace.prefix(&place_bytes(*place)),
            Self::WithHoles => Index::SegmentsWithHoles.prefix(&[]),
            Self::Spread(spread) => Index::SegmentsWithSpread.prefix(&spread.to_bytes()),
        }
    }

    fn may_contain(&self, segment: &Segment) -> bool {
        match self {
            Self::At(place) => segment.chunks.iter().any(|chunk| chunk.place == Some(*place)),
            Self::WithHoles => segment.chunks.iter().any(Chunk::is_hole),
            Self::All | Self::Spread(_) => true,
        }
    }
}

impl<'a> State<'a> {
    /// Reads up to `limit` segment records with ids above `after`, and returns those of `set`. While the indexes are
    /// being built, the pages cover all records.
    pub(crate) fn segments_in(
        &self,
        set: &SegmentSet,
        after: Option<SegmentId>,
        limit: usize,
    ) -> Result<SegmentPage, StateError> {
        let is_indexed = match set {
            SegmentSet::All => false,
            SegmentSet::Spread(_) => self.has_totals()? && !self.exists(keys::RELABELLED)?,
            SegmentSet::At(_) | SegmentSet::WithHoles => self.has_totals()?,
        };
        let prefix = if is_indexed { set.prefix() } else { SegmentSet::All.prefix() };
        let start = after.map_or_default(|id| [&prefix[..], id.as_bytes(), &[0]].concat());
        let found = self.page(&prefix, &start, limit)?;
        let mut page = SegmentPage { segments: Vec::new(), next: None };
        for (at, stored) in &found {
            let id = SegmentId::from_bytes(trailing_id(at)?);
            let segment = if is_indexed {
                self.segment(id)?.map(|found| found.record)
            } else {
                Some(decode_segment(at, &stored.record)?)
            };
            page.segments.extend(segment.filter(|segment| set.may_contain(segment)));
            page.next = (found.len() == limit).then_some(id);
        }
        Ok(page)
    }

    /// Returns the blobs, live or not, that refer to a segment. Some may be missing while the indexes are being built.
    pub(crate) fn blobs_using(&self, segment: SegmentId) -> Result<Vec<BlobId>, StateError> {
        let mut blobs = std::collections::BTreeSet::new();
        let mut lists = vec![Index::BlobsOfSegment.prefix(segment.as_bytes())];
        for page in self.ids_under(Index::PagesOfSegment.prefix(segment.as_bytes())) {
            lists.push(Index::BlobsOfPage.prefix(&page?));
        }
        for id in lists.into_iter().flat_map(|list| self.ids_under(list)) {
            blobs.insert(BlobId::from_bytes(id?));
        }
        Ok(blobs.into_iter().collect())
    }

    /// Returns the ids with which the keys under `prefix` end, in order.
    pub(crate) fn ids_under(self, prefix: Bytes) -> impl Iterator<Item = Result<[u8; 16], StateError>> + 'a {
        let mut next = Some(prefix.clone());
        let pages = std::iter::from_fn(move || match self.page(&prefix, &next.take()?, PAGE_ENTRIES) {
            Ok(page) => {
                next = page.get(PAGE_ENTRIES - 1).map(|(last, _)| keys::successor(last));
                Some(page.iter().filter_map(|(at, _)| unless_damaged(trailing_id(at)).transpose()).collect())
            }
            Err(error) => Some(vec![Err(error)]),
        });
        pages.flatten()
    }
}
