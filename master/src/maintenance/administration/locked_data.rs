//! Names the locked versions and snapshots that use certain segments.

use std::collections::BTreeSet;
use std::fmt;

use cairn_proto::ids::SegmentId;

use crate::metadata::blobs::Holders;
use crate::state::State;
use crate::state::cluster_clock::ClusterTime;
use crate::state::failure::{Failure, StateError};
use crate::state::history::Snapshots;

/// Maximum number of versions and snapshots that a message names.
const MAX_NAMES: usize = 8;

/// The first locked versions and snapshots that were found.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct LockedData {
    names: BTreeSet<String>,
    /// Whether a lock may have been missed, because the indexes are being built.
    pub is_incomplete: bool,
}

impl LockedData {
    pub(super) fn is_empty(&self) -> bool {
        self.names.is_empty()
    }

    /// Adds the locks on the blobs that use `segment`, unless enough are known.
    pub(super) fn add_users(
        &mut self,
        state: State<'_>,
        segment: SegmentId,
        now: &ClusterTime,
    ) -> Result<(), StateError> {
        self.is_incomplete |= !state.has_totals()?;
        if self.is_incomplete || self.names.len() > MAX_NAMES {
            return Ok(());
        }
        let snapshots = Snapshots::read(&state)?;
        for id in state.blobs_using(segment)? {
            let holders = match Holders::find(state, id) {
                Ok(Some(holders)) => holders,
                Ok(None) => continue,
                Err(Failure::State(error)) => return Err(error),
                Err(_) => {
                    self.is_incomplete = true;
                    break;
                }
            };
            let versions = holders.objects.iter().filter(|version| version.is_locked(now));
            let versions = versions.map(|it| format!("{:?} version {}", it.key.as_str(), it.version_id()));
            let locked = holders.snapshots(state, &snapshots)?.into_iter().filter(|it| it.lock_end(now).is_some());
            for name in locked.map(|snapshot| format!("snapshot {:?}", snapshot.name)).chain(versions) {
                if self.names.len() <= MAX_NAMES {
                    self.names.insert(name);
                }
            }
        }
        Ok(())
    }
}

impl fmt::Display for LockedData {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names: Vec<&str> = self.names.iter().take(MAX_NAMES).map(String::as_str).collect();
        write!(formatter, "{}{}", names.join(", "), if self.names.len() > MAX_NAMES { " and more" } else { "" })
    }
}
