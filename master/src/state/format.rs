//! Transitions between state formats. Format 2 adds paged blobs, format 3 history and quotas, and format 4 the
//! features of file trees: directory commands, symbolic links, extended attributes and locks. Format 5 adds S3 objects.
//! Format 6 adds special files and refused versions, and its masters maintain the file index. Format 7 adds internal
//! uploads and the reclamation of unused rows.
//!
//! An older master would delete data that newer records still use. So a feature is *allowed* once every master has
//! reported support for it, and its first use raises the format of the state, which older masters refuse. Until then,
//! masters can still be downgraded.

use bytes::Bytes;
use cairn_proto::Refusal;

use crate::state::failure::{Failure, StateError};
use crate::state::ledger::Ledger;
use crate::state::records::LineageRecord;
use crate::state::{State, damaged, keys};
use crate::store::{CLUSTER_KEY, StoreSession};

/// The state format that has paged blobs.
const PAGED_FORMAT: u8 = 2;
/// The state format that has history and quotas.
const HISTORY_FORMAT: u8 = 3;
/// The state format that has directory commands, symbolic links, extended attributes and locks.
const TREE_FORMAT: u8 = 4;
/// The state format that has S3 secrets, ETags and the conditions of a gateway's commits.
const OBJECTS_FORMAT: u8 = 5;
/// The state format that has special files and refused versions, and whose masters maintain the file index.
const IDENTITY_FORMAT: u8 = 6;
/// The state format that has internal uploads and the reclamation of unused rows.
const UPKEEP_FORMAT: u8 = 7;

/// Returns whether clients may commit paged blobs.
pub(crate) fn allows_pages(state: &State<'_>) -> Result<bool, StateError> {
    state.exists(keys::ALLOWS_PAGES)
}

/// Returns whether clients may use the features of format 4.
pub(crate) fn allows_file_tree(state: &State<'_>) -> Result<bool, StateError> {
    state.exists(keys::ALLOWS_FILE_TREE)
}

/// Returns whether clients may use the features of format 6.
pub(crate) fn allows_file_identity(state: &State<'_>) -> Result<bool, StateError> {
    state.exists(keys::ALLOWS_FILE_IDENTITY)
}

/// Returns whether the features of format 7 may be used.
pub(crate) fn allows_upkeep(state: &State<'_>) -> Result<bool, StateError> {
    state.exists(keys::ALLOWS_UPKEEP)
}

/// Allows or forbids the features of formats 2 and 4 to 7, according to the formats that the masters have reported.
pub(crate) async fn update_allowed_format(ledger: &Ledger) -> Result<(), Failure> {
    let formats = ledger.member_formats();
    let plan = |session: &mut StoreSession| {
        for (marker, needed) in [
            (keys::ALLOWS_PAGES, PAGED_FORMAT),
            (keys::ALLOWS_FILE_TREE, TREE_FORMAT),
            (keys::ALLOWS_OBJECTS, OBJECTS_FORMAT),
            (keys::ALLOWS_FILE_IDENTITY, IDENTITY_FORMAT),
            (keys::ALLOWS_UPKEEP, UPKEEP_FORMAT),
        ] {
            let state = State(session);
            let is_allowed = state.exists(marker)?;
            match (is_allowed, decide_allowed(needed, is_allowed, stored_cluster(&state)?.0, &formats)) {
                (false, true) => session.put(marker, Bytes::new()),
                (true, false) => session.delete(marker),
                _ => {}
            }
        }
        Ok(())
    };
    ledger.transact(plan).await.map(drop)
}

/// Decides whether the features of the format `needed` are allowed. A master that has not reported since the election
/// changes nothing, so that its failure does not affect writers.
fn decide_allowed(needed: u8, is_allowed: bool, state_format: u8, member_formats: &[Option<u32>]) -> bool {
    let supports = |format: &Option<u32>| format.map_or(is_allowed, |format| format >= needed.into());
    state_format >= needed || member_formats.iter().all(supports)
}

/// Plans the use of a feature of format 4: raises the format of the state, or fails if it is not allowed. `feature` is
/// a plural noun for the error message.
pub(crate) fn plan_use_of_file_tree(session: &mut StoreSession, feature: &str) -> Result<(), Failure> {
    plan_use(session, TREE_FORMAT, keys::ALLOWS_FILE_TREE, feature)
}

/// Plans the use of format 5. A gateway serves no request without an S3 secret, so the first secret raises the format.
pub(crate) fn plan_use_of_objects(session: &mut StoreSession) -> Result<(), Failure> {
    plan_use(session, OBJECTS_FORMAT, keys::ALLOWS_OBJECTS, "S3 secrets")
}

/// Plans the write of a record that only masters of format 6 understand. `feature` is a plural noun for the error
/// message.
pub(crate) fn plan_use_of_file_identity(session: &mut StoreSession, feature: &str) -> Result<(), Failure> {
    plan_use(session, IDENTITY_FORMAT, keys::ALLOWS_FILE_IDENTITY, feature)
}

/// Plans the write of a record that only masters of format 7 understand. `feature` is a plural noun for the error
/// message.
pub(crate) fn plan_use_of_upkeep(session: &mut StoreSession, feature: &str) -> Result<(), Failure> {
    plan_use(session, UPKEEP_FORMAT, keys::ALLOWS_UPKEEP, feature)
}

fn plan_use(session: &mut StoreSession, needed: u8, marker: &[u8], feature: &str) -> Result<(), Failure> {
    let (format, cluster) = stored_cluster(&State(session))?;
    if format >= needed {
        return Ok(());
    }
    if !State(session).exists(marker)? {
        let why = format!("{feature} need support from all masters; start and upgrade them");
        return Err(Refusal::GroupRefused { why }.into());
    }
    session.put(CLUSTER_KEY, [&[needed], cluster.as_ref()].concat());
    Ok(())
}

/// Plans the use of paged blobs by a commit: raises the format of the state, or fails if they are not allowed.
pub(crate) fn plan_use_of_pages(session: &mut StoreSession) -> Result<(), Failure> {
    let (format, cluster) = stored_cluster(&State(session))?;
    if format >= PAGED_FORMAT {
        return Ok(());
    }
    if !allows_pages(&State(session))? {
        let why = "a blob with holes or more than 64 extents needs support from all masters; start and upgrade them";
        return Err(Refusal::InvalidRequest { why: why.to_owned() }.into());
    }
    session.put(CLUSTER_KEY, [&[PAGED_FORMAT], cluster.as_ref()].concat());
    Ok(())
}

/// Returns whether the state already has the format of history and quotas.
pub(crate) fn has_history_format(state: &State<'_>) -> Result<bool, StateError> {
    Ok(stored_cluster(state)?.0 >= HISTORY_FORMAT)
}

/// Returns whether the cluster was upgraded, and has used nothing from format 3 on. Its administrators then expect that
/// they can still downgrade it.
pub(crate) fn awaits_first_use(state: &State<'_>) -> Result<bool, StateError> {
    let elections =
        state.message::<LineageRecord>(keys::LINEAGE)?.map(|found| found.record.elections).unwrap_or_default();
    // Release b327958 recorded no elections.
    let is_new =
        elections.first().is_some_and(|first| first.epoch <= 1) && elections.iter().all(|one| one.records_gaps);
    Ok(!is_new && !has_history_format(state)?)
}

/// Plans the use of history or quotas: raises the format of the state, or fails unless all masters support it.
pub(crate) fn plan_use_of_history(session: &mut StoreSession, member_formats: &[Option<u32>]) -> Result<(), Failure> {
    let (format, cluster) = stored_cluster(&State(session))?;
    if format >= HISTORY_FORMAT {
        return Ok(());
    }
    if !all_support_history(member_formats) {
        let why = "history, snapshots and quotas need support from all masters; start and upgrade them".to_owned();
        return Err(Refusal::GroupRefused { why }.into());
    }
    session.put(CLUSTER_KEY, [&[HISTORY_FORMAT], cluster.as_ref()].concat());
    Ok(())
}

/// Returns whether every master has reported support for history and quotas.
pub(crate) fn all_support_history(member_formats: &[Option<u32>]) -> bool {
    member_formats.iter().all(|format| format.is_some_and(|format| format >= HISTORY_FORMAT.into()))
}

/// Returns the format of the state and the bytes of the cluster id.
fn stored_cluster(state: &State<'_>) -> Result<(u8, Bytes), StateError> {
    let found = state.0.get(CLUSTER_KEY)?.filter(|found| !found.value.is_empty());
    let value = found.ok_or_else(|| damaged(CLUSTER_KEY, &"the record is missing"))?.value;
    Ok((value[0], value.slice(1..)))
}

#[cfg(test)]
mod tests {
    use super::decide_allowed;

    #[test]
    fn pages_are_allowed_only_after_every_master_has_reported_support() {
        assert!(decide_allowed(2, false, 1, &[Some(2), Some(2), Some(3)]));
        assert!(!decide_allowed(2, false, 1, &[Some(2), Some(2), None]));
        assert!(!decide_allowed(2, false, 1, &[Some(2), Some(2), Some(0)]));
    }

    #[test]
    fn only_a_downgrade_before_the_first_paged_blob_forbids_pages_again() {
        assert!(decide_allowed(2, true, 1, &[Some(2), Some(2), None]));
        assert!(!decide_allowed(2, true, 1, &[Some(2), Some(2), Some(0)]));
        assert!(decide_allowed(2, true, 2, &[Some(2), Some(2), Some(0)]));
    }
}
