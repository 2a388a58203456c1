//! The transition from state format 1 to format 2, which adds paged blobs.
//!
//! A master that knows only format 1 would delete segments that extent pages still use. So paged blobs are *allowed*
//! once every master has reported support for them, and the first such commit raises the format of the state, which
//! older masters refuse. Until that commit, masters can still be downgraded.

use bytes::Bytes;
use cairn_proto::Refusal;

use crate::state::failure::{Failure, StateError};
use crate::state::ledger::Ledger;
use crate::state::{State, damaged, keys};
use crate::store::{CLUSTER_KEY, StoreSession};

/// The state format that has paged blobs.
const PAGED_FORMAT: u8 = 2;

/// Returns whether clients may commit paged blobs.
pub(crate) fn allows_pages(state: &State<'_>) -> Result<bool, StateError> {
    state.exists(keys::ALLOWS_PAGES)
}

/// Allows or forbids paged blobs, according to the state formats that the masters have reported.
pub(crate) async fn update_allowed_format(ledger: &Ledger) -> Result<(), Failure> {
    let formats = ledger.member_formats();
    let plan = |session: &mut StoreSession| {
        let state = State(session);
        let is_allowed = allows_pages(&state)?;
        match (is_allowed, decide_allowed(is_allowed, stored_cluster(&state)?.0, &formats)) {
            (false, true) => session.put(keys::ALLOWS_PAGES, Bytes::new()),
            (true, false) => session.delete(keys::ALLOWS_PAGES),
            _ => {}
        }
        Ok(())
    };
    ledger.transact(plan).await.map(drop)
}

/// Decides whether paged blobs are allowed. A master that has not reported since the election changes nothing, so that
/// its failure does not affect writers.
fn decide_allowed(is_allowed: bool, state_format: u8, member_formats: &[Option<u32>]) -> bool {
    let supports = |format: &Option<u32>| format.map_or(is_allowed, |format| format >= PAGED_FORMAT.into());
    state_format >= PAGED_FORMAT || member_formats.iter().all(supports)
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
        assert!(decide_allowed(false, 1, &[Some(2), Some(2), Some(3)]));
        assert!(!decide_allowed(false, 1, &[Some(2), Some(2), None]));
        assert!(!decide_allowed(false, 1, &[Some(2), Some(2), Some(0)]));
    }

    #[test]
    fn only_a_downgrade_before_the_first_paged_blob_forbids_pages_again() {
        assert!(decide_allowed(true, 1, &[Some(2), Some(2), None]));
        assert!(!decide_allowed(true, 1, &[Some(2), Some(2), Some(0)]));
        assert!(decide_allowed(true, 2, &[Some(2), Some(2), Some(0)]));
    }
}
