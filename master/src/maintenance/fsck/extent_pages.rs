//! Checks of extent pages: their extents, their summaries and their use counts.

use std::collections::HashMap;

use bytes::Bytes;
use cairn_proto::ids::PageId;
use cairn_proto::wire::FsckProblemKind;

use super::keys_and_blobs::{CheckedPage, RECORDS_PER_PAGE, geometry_of};
use super::reporter::Problem;
use crate::metadata::blobs::summarize_page;
use crate::state::failure::StateError;
use crate::state::records::PageRecord;
use crate::state::{State, damaged, decode, decode_blob, keys};

/// Number of extent pages checked at a time. Each needs up to 128 segment records.
const PAGES_PER_STEP: usize = 64;

/// The recorded and the actual use counts of a batch of extent pages.
#[derive(Debug, Default)]
pub(super) struct PageUseCounts(HashMap<PageId, (u64, u64)>);

impl PageUseCounts {
    /// Returns the number of pages in the batch.
    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    /// Checks the next extent pages from `start`, and adds them to the batch.
    pub(super) fn check_pages(&mut self, state: &State<'_>, start: &[u8]) -> Result<CheckedPage, StateError> {
        let records = state.page(keys::PAGES, start, PAGES_PER_STEP)?;
        let last = records.last().filter(|_| records.len() == PAGES_PER_STEP);
        let mut checked = CheckedPage { next: last.map(|(key, _)| keys::successor(key)), ..CheckedPage::default() };
        for (at, found) in &records {
            let outcome = self.check_page(state, at, &found.record, &mut checked.problems);
            checked.record_damage(outcome)?;
        }
        Ok(checked)
    }

    fn check_page(
        &mut self,
        state: &State<'_>,
        at: &[u8],
        value: &[u8],
        problems: &mut Vec<Problem>,
    ) -> Result<(), StateError> {
        let id =
            keys::parse_id(keys::PAGES, at).ok_or_else(|| damaged(at, &"the record's key has no valid page id"))?;
        let (id, record): (_, PageRecord) = (PageId::from_bytes(id), decode(at, value)?);
        self.0.insert(id, (record.uses, 0));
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

    /// Counts the uses by the next blobs from `start`. Returns the key at which to continue.
    pub(super) fn count_uses(&mut self, state: &State<'_>, start: &[u8]) -> Result<Option<Bytes>, StateError> {
        let records = state.page(keys::BLOBS, start, RECORDS_PER_PAGE)?;
        // `check_blobs` has already reported damaged blob records.
        for blob in records.iter().filter_map(|(at, found)| decode_blob(at, &found.record).ok()) {
            for id in blob.distinct_pages() {
                self.0.entry(id).and_modify(|(_, found)| *found += 1);
            }
        }
        Ok(CheckedPage::of(&records).next)
    }

    /// Returns a problem for each page whose recorded use count is wrong, sorted by page id.
    pub(super) fn wrong_counts(self) -> Vec<Problem> {
        let mut wrong: Vec<_> = self.0.into_iter().filter(|(_, (recorded, found))| recorded != found).collect();
        wrong.sort_unstable();
        let problem = |(id, (recorded, found))| {
            let why = format!("the actual use count of extent page {id} is {found}, but its record says {recorded}");
            Problem::new(FsckProblemKind::WrongUses, why)
        };
        wrong.into_iter().map(problem).collect()
    }
}
