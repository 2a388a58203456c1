//! Checks that each file has a number of its own, which the masters issued and which leads back to its key.

use cairn_proto::wire::FsckProblemKind;

use super::keys_and_blobs::{CheckedPage, RECORDS_PER_PAGE};
use super::problem::Problem;
use crate::state::failure::StateError;
use crate::state::file_index::IndexFault;
use crate::state::{State, decode_key, decode_stamped_entry, keys};

/// Checks the numbers of one page of keys. The file index must be complete.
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
