//! The state formats, and the transitions between them.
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

/// A state format, named after the features that it adds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Format {
    /// Paged blobs.
    Pages = 2,
    /// History and quotas.
    History = 3,
    /// Directory commands, symbolic links, extended attributes and locks.
    FileTree = 4,
    /// S3 secrets, ETags and the conditions of a gateway's commits. A gateway serves no request without a secret, so
    /// the first secret raises the format.
    Objects = 5,
    /// Special files and refused versions. Its masters maintain the file index.
    FileIdentity = 6,
    /// Internal uploads and the reclamation of unused rows.
    Upkeep = 7,
    /// The settings of buckets, and public objects.
    Buckets = 8,
    /// Renames of directories in batches, and the backdated entries and versions that they leave.
    BatchedRenames = 9,
    /// Queues, to which an older master would add no files.
    Queues = 10,
}

/// Each format with the key that marks it as allowed. [`Format::History`] has none: its first use checks the masters'
/// reports instead.
const MARKERS: [(Format, &[u8]); 8] = [
    (Format::Pages, keys::ALLOWS_PAGES),
    (Format::FileTree, keys::ALLOWS_FILE_TREE),
    (Format::Objects, keys::ALLOWS_OBJECTS),
    (Format::FileIdentity, keys::ALLOWS_FILE_IDENTITY),
    (Format::Upkeep, keys::ALLOWS_UPKEEP),
    (Format::Buckets, keys::ALLOWS_BUCKETS),
    (Format::BatchedRenames, keys::ALLOWS_BATCHED_RENAMES),
    (Format::Queues, keys::ALLOWS_QUEUES),
];

impl Format {
    /// The format that adds the locks and schedules of snapshots, and the prefixes of named ones.
    pub(crate) const SNAPSHOT_RETENTION: Self = Self::BatchedRenames;
    /// The format that adds the versions of objects, whose data an older master would delete.
    pub(crate) const VERSIONING: Self = Self::BatchedRenames;
    /// The format that adds the setting `encryption`, which an older master would ignore and erase.
    pub(crate) const REQUIRED_ENCRYPTION: Self = Self::BatchedRenames;

    /// Returns whether the state has this format or a later one.
    pub(crate) fn is_reached(self, state: &State<'_>) -> Result<bool, StateError> {
        Ok(stored_cluster(state)?.0 >= self as u8)
    }

    /// Returns whether the format is marked as allowed.
    pub(crate) fn is_allowed(self, state: &State<'_>) -> Result<bool, StateError> {
        MARKERS.iter().find(|(format, _)| *format == self).map_or(Ok(false), |(_, marker)| state.exists(marker))
    }

    /// Returns whether every master has reported support for the format.
    pub(crate) fn is_supported_by(self, member_formats: &[Option<u32>]) -> bool {
        member_formats.iter().all(|format| format.is_some_and(|format| format >= self as u32))
    }

    /// Plans the use of a feature: raises the state to this format, or fails if that is not allowed. `feature` is the
    /// subject of the error message.
    pub(crate) fn plan_use(self, session: &mut StoreSession, feature: &str) -> Result<(), Failure> {
        self.raise(session, feature, false)
    }

    fn raise(self, session: &mut StoreSession, feature: &str, is_supported: bool) -> Result<(), Failure> {
        let (format, cluster) = stored_cluster(&State(session))?;
        if format >= self as u8 {
            return Ok(());
        }
        if !is_supported && !self.is_allowed(&State(session))? {
            let why = |verb| format!("{feature} {verb} support from all masters; start and upgrade them");
            return Err(Failure::from(match self {
                Self::Pages => Refusal::invalid(why("needs")),
                _ => Refusal::GroupRefused { why: why("need") },
            }));
        }
        session.put(CLUSTER_KEY, [&[self as u8], cluster.as_ref()].concat());
        Ok(())
    }
}

/// Like [`Format::plan_use`], for the format without a marker.
pub(crate) fn plan_use_of_history(session: &mut StoreSession, member_formats: &[Option<u32>]) -> Result<(), Failure> {
    Format::History.raise(session, "history, snapshots and quotas", Format::History.is_supported_by(member_formats))
}

/// Sets or removes each marker, according to the formats that the masters have reported.
pub(crate) async fn update_allowed_format(ledger: &Ledger) -> Result<(), Failure> {
    let formats = ledger.member_formats();
    let plan = |session: &mut StoreSession| {
        for (format, marker) in MARKERS {
            let state = State(session);
            let is_allowed = state.exists(marker)?;
            match (is_allowed, decide_allowed(format as u8, is_allowed, stored_cluster(&state)?.0, &formats)) {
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

/// Returns whether the cluster was upgraded, and has not reached state format 3. Its administrators then expect that
/// they can still downgrade it.
pub(crate) fn awaits_first_use(state: &State<'_>) -> Result<bool, StateError> {
    Ok(!is_new(state)? && !Format::History.is_reached(state)?)
}

/// Returns whether nodes may write packs, which release `48d3273` cannot read. A cluster that could return to that
/// release keeps the possibility until a node `needs_merges`.
pub(crate) fn allows_packs(state: &State<'_>, needs_merges: bool) -> Result<bool, StateError> {
    Ok(Format::Buckets.is_allowed(state)?
        && (needs_merges || Format::FileIdentity.is_reached(state)? || is_new(state)?))
}

/// Returns whether the cluster is known to have had only leaders later than `48d3273`.
fn is_new(state: &State<'_>) -> Result<bool, StateError> {
    let elections =
        state.message::<LineageRecord>(keys::LINEAGE)?.map(|found| found.record.elections).unwrap_or_default();
    // Release b327958 recorded no elections.
    Ok(elections.first().is_some_and(|first| first.epoch <= 1) && elections.iter().all(|one| one.records_gaps))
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
