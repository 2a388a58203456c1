//! Checks of extent pages: their extents and their summaries.

use cairn_proto::ids::PageId;
use cairn_proto::wire::FsckProblemKind;

use super::checked_page::CheckedPage;
use super::keys_and_blobs::geometry_of;
use super::reporter::Problem;
use crate::metadata::blobs::summarize_page;
use crate::state::failure::StateError;
use crate::state::records::PageRecord;
use crate::state::{State, damaged, decode, keys};

/// Number of extent pages checked at a time. Each needs up to 128 segment records.
const PAGES_PER_STEP: usize = 64;

/// Checks the next extent pages from `start`.
pub(super) fn check_pages(state: &State<'_>, start: &[u8]) -> Result<CheckedPage, StateError> {
    let records = state.page(keys::PAGES, start, PAGES_PER_STEP)?;
    let last = records.last().filter(|_| records.len() == PAGES_PER_STEP);
    let mut checked = CheckedPage { next: last.map(|(key, _)| keys::successor(key)), ..CheckedPage::default() };
    for (at, found) in &records {
        let outcome = check_page(state, at, &found.record, &mut checked.problems);
        checked.record_damage(outcome)?;
    }
    Ok(checked)
}

fn check_page(state: &State<'_>, at: &[u8], value: &[u8], problems: &mut Vec<Problem>) -> Result<(), StateError> {
    let id = keys::parse_id(keys::PAGES, at).ok_or_else(|| damaged(at, &"the record's key has no valid page id"))?;
    let (id, record): (_, PageRecord) = (PageId::from_bytes(id), decode(at, value)?);
    let problem = |kind, why: &str| Problem::new(kind, format!("extent page {id}: {why}"));
    if record.uses == 0 && !state.exists(&keys::unused_page(id))? {
        problems.push(problem(FsckProblemKind::WrongUses, "it is unused but is not queued for garbage collection"));
    }
    let page = state.extent_page(id)?;
    let missing = problem(FsckProblemKind::BlobWithoutSegment, "it refers to a segment that has no record");
    match geometry_of(state, page.extents(), &missing)?.map(|known| summarize_page(&page, &known)) {
        Ok(Ok(summary)) if summary == PageRecord { uses: 0, ..record } => {}
        Ok(Ok(_)) => problems.push(problem(FsckProblemKind::WrongExtents, "its summary differs from its extents")),
        Ok(Err(refusal)) => problems.push(problem(FsckProblemKind::WrongExtents, &refusal.to_string())),
        Err(found) => problems.extend(found),
    }
    Ok(())
}
