//! Validates and records the extent pages of a commit.
//!
//! A blob has one use of each of its pages, and a page has one use of each of its segments. Both counts are small
//! records of their own. A commit therefore rewrites no segment record, and reads no extents of a page that is stored.

use std::collections::{BTreeMap, HashMap};

use cairn_proto::ids::{PageId, SegmentId};
use cairn_proto::records::{Extent, ExtentPage, HOLES_LIMIT_BYTES, PAGED_EXTENTS_LIMIT, checked_layout, wire_layout};
use cairn_proto::{Refusal, wire};

use super::CommitRequest;
use super::extents::{SegmentGeometry, check_extents};
use crate::state::failure::Failure;
use crate::state::records::{NumberRecord, PageRecord};
use crate::state::{State, encode, keys};
use crate::store::StoreSession;

/// Validates the pages of a paged blob, stores the new ones and adds a use to each. The segment that the commit seals
/// must already be recorded in `session`. Returns the total size of the blob's holes.
pub(super) fn add_page_uses(session: &mut StoreSession, request: &CommitRequest) -> Result<u64, Failure> {
    let mut records: BTreeMap<PageId, PageRecord> = BTreeMap::new();
    for id in &request.pages {
        if records.contains_key(id) {
            continue;
        }
        let record = match (State(session).page_record(*id)?, request.sent_pages.get(id)) {
            (Some(stored), _) => {
                if stored.uses == 0 {
                    session.delete(keys::unused_page(*id));
                }
                stored
            }
            (None, Some(page)) => put_page(session, request, page)?,
            (None, None) => return Err(request.missing(&format!("extent page {id}")).into()),
        };
        session.put(keys::page(*id), encode(&PageRecord { uses: record.uses + 1, ..record }));
        records.insert(*id, record);
    }
    let listed: Vec<PageRecord> = request.pages.iter().map(|id| records[id]).collect();
    Ok(check_page_list(&listed, request.size_bytes)?)
}

/// Stores the extents of a new page and adds a use to each of its segments.
fn put_page(session: &mut StoreSession, request: &CommitRequest, page: &ExtentPage) -> Result<PageRecord, Failure> {
    let mut segments = HashMap::new();
    for id in page.segments() {
        let segment = State(session).segment(id)?.ok_or_else(|| request.missing(&format!("segment {id}")))?.record;
        if !request.may_lack_rows && State(session).lacks_rows(&segment, page.extents())? {
            return Err(request.missing(&format!("a row of segment {id}")).into());
        }
        let layout = checked_layout(&segment.layout)?;
        segments.insert(id, SegmentGeometry { layout, length_bytes: segment.length_bytes });
        let value = State(session).page_uses(id)? + 1;
        session.put(keys::page_uses(id), encode(&NumberRecord { value }));
    }
    session.put(keys::page_extents(page.id()), encode(&wire::ExtentPage::from(page)));
    Ok(summarize_page(page, &segments)?)
}

/// Validates a page against its segments, and returns its record without uses.
pub(crate) fn summarize_page(
    page: &ExtentPage,
    segments: &HashMap<SegmentId, SegmentGeometry>,
) -> Result<PageRecord, Refusal> {
    let length_bytes = total(page.extents().iter().map(|extent| extent.length_bytes));
    let layout = check_extents(page.extents(), length_bytes, segments)?;
    let holes = page.extents().iter().filter(|extent| Extent::is_hole(extent));
    Ok(PageRecord {
        uses: 0,
        extents: page.extents().len() as u64,
        length_bytes,
        hole_bytes: total(holes.map(|hole| hole.length_bytes)),
        layout: layout.as_ref().map(wire_layout),
    })
}

/// Validates the sequence of a paged blob's pages, and returns the total size of its holes.
pub(crate) fn check_page_list(pages: &[PageRecord], size_bytes: u64) -> Result<u64, Refusal> {
    let invalid = |why: String| Err(Refusal::InvalidRequest { why });
    let hole_bytes = if pages.is_empty() { size_bytes } else { total(pages.iter().map(|page| page.hole_bytes)) };
    if hole_bytes > HOLES_LIMIT_BYTES {
        return invalid(format!("the blob's holes have {hole_bytes} bytes; the limit is {HOLES_LIMIT_BYTES}"));
    }
    let Some((last, earlier)) = pages.split_last() else { return Ok(hole_bytes) };
    let layout = checked_layout(&last.layout.unwrap_or_default())?;
    if earlier.iter().any(|page| page.layout != last.layout) {
        return invalid("the extents of a blob must all have the same layout".to_owned());
    }
    if earlier.iter().any(|page| !page.length_bytes.is_multiple_of(layout.row_size_bytes() as u64)) {
        return invalid("an extent page ends in a partial row but is not the last page".to_owned());
    }
    let extents = total(pages.iter().map(|page| page.extents));
    if extents > PAGED_EXTENTS_LIMIT as u64 {
        return invalid(format!("too many extents: {extents}; the limit is {PAGED_EXTENTS_LIMIT}"));
    }
    let length = total(pages.iter().map(|page| page.length_bytes));
    if length != size_bytes {
        return invalid(format!("the extents' total length {length} does not match the blob size {size_bytes}"));
    }
    if length > layout.largest_length_bytes() {
        return invalid(format!("the blob has {length} bytes; the limit is {}", layout.largest_length_bytes()));
    }
    Ok(hole_bytes)
}

/// Adds up untrusted numbers. A sum that saturates exceeds every limit.
fn total(numbers: impl Iterator<Item = u64>) -> u64 {
    numbers.fold(0, u64::saturating_add)
}
