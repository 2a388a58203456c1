//! Checks of the references between keys, blobs and segments, one page of records at a time.

use std::collections::HashMap;

use bytes::Bytes;
use cairn_proto::ids::{BlobId, SegmentId};
use cairn_proto::records::{BlobState, Extent, checked_layout};
use cairn_proto::wire::FsckProblemKind;

use super::affected_files::name_users;
use super::checked_page::{CheckedPage, RECORDS_PER_PAGE};
use super::reporter::Problem;
use crate::metadata::blobs::{SegmentGeometry, check_extents, check_page_list};
use crate::state::blob_record::BlobRecord;
use crate::state::failure::StateError;
use crate::state::file_index::IndexFault;
use crate::state::{State, Stored, decode_blob, decode_deleted, decode_entry, decode_key, decode_stamped_entry, keys};

/// Checks that each key points at a live blob.
pub(super) fn check_keys(state: &State<'_>, start: &[u8]) -> Result<CheckedPage, StateError> {
    let page = state.page(keys::KEYS, start, RECORDS_PER_PAGE)?;
    let mut checked = CheckedPage::of(&page);
    for (at, found) in &page {
        let outcome = check_key(state, at, &found.record, &mut checked.problems);
        checked.record_damage(outcome)?;
    }
    Ok(checked)
}

fn check_key(state: &State<'_>, at: &[u8], value: &[u8], problems: &mut Vec<Problem>) -> Result<(), StateError> {
    let key = decode_key(at)?;
    let blob = blob_of(at, value)?;
    let why = match state.blob(blob)? {
        None => "the key points at a blob without a record",
        Some(found) if found.record.blob.state != BlobState::Live => "the key points at a blob that is marked deleted",
        Some(_) => return Ok(()),
    };
    problems.push(Problem::of_blob(FsckProblemKind::KeyWithoutBlob, blob, Some(key.to_owned()), why));
    Ok(())
}

pub(super) fn blob_of(at: &[u8], value: &[u8]) -> Result<BlobId, StateError> {
    let entry = decode_entry(at, value)?;
    Ok(BlobId::from_wire(&entry.blob).map_err(|error| crate::state::damaged(at, &error))?)
}

/// Checks that each blob has valid extents, and that a deleted blob has a version or a deletion record.
pub(super) fn check_blobs(state: &State<'_>, start: &[u8]) -> Result<CheckedPage, StateError> {
    let page = state.page(keys::BLOBS, start, RECORDS_PER_PAGE)?;
    let mut checked = CheckedPage::of(&page);
    for (at, found) in &page {
        let outcome = check_blob(state, at, found, &mut checked);
        checked.record_damage(outcome)?;
    }
    Ok(checked)
}

fn check_blob(
    state: &State<'_>,
    at: &[u8],
    found: &Stored<Bytes>,
    checked: &mut CheckedPage,
) -> Result<(), StateError> {
    let record = decode_blob(at, &found.record)?.written_at(found.version);
    let blob = &record.blob;
    if let BlobState::Deleted { index, .. } = blob.state
        && !record.is_retained()
        && !deleted_blobs_at(state, index)?.contains(&blob.id)
    {
        let why = "the blob is marked deleted but is not queued for garbage collection";
        checked.problems.push(Problem::of_blob(FsckProblemKind::BlobWithoutKey, blob.id, None, why));
    }
    let mut problems = check_extents_of(state, &record)?;
    if record.is_retained()
        && let Some(id) = segment_with_lost_rows(state, &record)?
    {
        let why = "the blob refers to rows that were freed after this copy of the metadata was made";
        let problem = Problem::of_blob(FsckProblemKind::LostSegment, blob.id, None, why);
        problems.push(Problem { segment: Some(id), ..problem });
    }
    for problem in problems {
        checked.problems.extend(if record.is_retained() {
            name_users(state, blob.id, &problem)?
        } else {
            vec![problem]
        });
    }
    Ok(())
}

fn segment_with_lost_rows(state: &State<'_>, record: &BlobRecord) -> Result<Option<SegmentId>, StateError> {
    if state.page(keys::FOUND_TRIMS, &[], 1)?.is_empty() {
        return Ok(None);
    }
    let extents = record.extents(state)?;
    for id in Extent::segments_of(&extents) {
        if let Some(found) = state.segment(id)?
            && state.has_lost_rows(&found.record, &extents)?
        {
            return Ok(Some(id));
        }
    }
    Ok(None)
}

/// Returns the blobs in the deletion record at log `index`.
fn deleted_blobs_at(state: &State<'_>, index: u64) -> Result<Vec<BlobId>, StateError> {
    let at = keys::deleted(index);
    let Some(found) = state.0.get(&at)? else { return Ok(Vec::new()) };
    Ok(decode_deleted(&at, &found.value)?)
}

fn check_extents_of(state: &State<'_>, record: &BlobRecord) -> Result<Vec<Problem>, StateError> {
    let blob = &record.blob;
    let of_blob = |kind, why: String| Problem::of_blob(kind, blob.id, None, why);
    let checked = if record.is_paged() {
        let pages = record.pages.iter().map(|id| state.page_record(*id)).collect::<Result<Option<Vec<_>>, _>>()?;
        let Some(pages) = pages else {
            let why = "the blob refers to an extent page that has no record".to_owned();
            return Ok(vec![of_blob(FsckProblemKind::WrongExtents, why)]);
        };
        check_page_list(&pages, blob.size_bytes).map(drop)
    } else {
        let missing =
            of_blob(FsckProblemKind::BlobWithoutSegment, "the blob refers to a segment that has no record".into());
        match geometry_of(state, &blob.extents, &missing)? {
            Ok(known) => check_extents(&blob.extents, blob.size_bytes, &known).map(drop),
            Err(problems) => return Ok(problems),
        }
    };
    Ok(checked.err().map(|refusal| of_blob(FsckProblemKind::WrongExtents, refusal.to_string())).into_iter().collect())
}

/// Returns the geometry of the segments of `extents`, or else their problems. `missing` is the problem to report for a
/// segment without a record.
pub(super) fn geometry_of(
    state: &State<'_>,
    extents: &[Extent],
    missing: &Problem,
) -> Result<Result<HashMap<SegmentId, SegmentGeometry>, Vec<Problem>>, StateError> {
    let (mut known, mut problems) = (HashMap::new(), Vec::new());
    for id in Extent::segments_of(extents) {
        let Some(found) = state.segment(id)? else {
            problems.push(Problem { segment: Some(id), ..missing.clone() });
            continue;
        };
        match checked_layout(&found.record.layout) {
            Ok(layout) => drop(known.insert(id, SegmentGeometry { layout, length_bytes: found.record.length_bytes })),
            Err(refusal) => {
                problems.push(Problem::of_segment(FsckProblemKind::DamagedRecord, id, refusal.to_string()));
            }
        }
    }
    Ok(if problems.is_empty() { Ok(known) } else { Err(problems) })
}

/// Checks the numbers of one page of keys. The file index must be complete.
///
/// Each file must have a number of its own, which the masters issued and which leads back to its key.
pub(super) fn check_file_numbers(state: &State<'_>, start: &[u8]) -> Result<CheckedPage, StateError> {
    let page = state.page(keys::KEYS, start, RECORDS_PER_PAGE)?;
    let mut checked = CheckedPage::of(&page);
    let unissued = state.number(keys::SERIAL)?.map_or(0, |found| found.record);
    for (at, found) in &page {
        // `check_keys` has already reported damaged entries.
        let (Ok(key), Ok(stamped)) = (decode_key(at), decode_stamped_entry(at, &found.record)) else { continue };
        let entry = stamped.entry;
        let fault = match state.index_fault(key, &entry) {
            Ok(Some(IndexFault::SharedWith(other))) => format!("also belongs to {:?}", other.as_str()),
            Ok(Some(IndexFault::Missing)) => "does not lead to this key in the file index".to_owned(),
            Ok(Some(IndexFault::NotInBlob)) => "is not in the blob's record".to_owned(),
            Ok(None) if entry.file >= unissued => "was never issued; copy the file and delete it".to_owned(),
            Ok(None) => continue,
            Err(error) => {
                checked.record_damage(Err(error))?;
                continue;
            }
        };
        let why = format!("file number {} {fault}", entry.file);
        checked.problems.push(Problem::of_blob(
            FsckProblemKind::WrongFileNumber,
            entry.blob,
            Some(key.to_owned()),
            why,
        ));
    }
    Ok(checked)
}
