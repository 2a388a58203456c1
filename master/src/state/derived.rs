//! Tracks whether the records that follow from other records are complete.
//!
//! Each elected master that maintains them stores its lease epoch in a marker. Epochs are consecutive, and one that
//! left no marker may have had an older master, which changes only the other records.

use crate::state::failure::StateError;
use crate::state::records::NumberRecord;
use crate::state::{State, encode, keys};
use crate::store::{Epoch, StoreSession};

/// A kind of derived records with its own marker.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Derived {
    /// The totals and the entries under `index/`.
    Totals,
    PartialUses,
    FileIndex,
}

impl Derived {
    fn marker(self) -> &'static [u8] {
        match self {
            Self::Totals => keys::TOTALS_STATE,
            Self::PartialUses => keys::USE_INDEX,
            Self::FileIndex => keys::FILE_INDEX,
        }
    }

    /// Returns the epoch in the marker. A damaged marker counts as absent, so that a build replaces it.
    fn marked_epoch(self, state: &State<'_>) -> Result<Option<u64>, StateError> {
        match state.number(self.marker()) {
            Err(StateError::Damaged(_)) => Ok(None),
            found => Ok(found?.map(|found| found.record)),
        }
    }

    /// Returns whether the records are complete in `epoch`.
    pub(crate) fn is_complete_in(self, state: &State<'_>, epoch: Epoch) -> Result<bool, StateError> {
        Ok(matches!(self.marked_epoch(state)?.and_then(|marked| epoch.0.checked_sub(marked)), Some(0 | 1)))
    }

    /// Returns whether the records are complete in the epoch of the stored lease. Pass a view: a session would conflict
    /// with each renewal of the lease.
    pub(crate) fn is_complete(self, state: &State<'_>) -> Result<bool, StateError> {
        state.lease()?.map_or(Ok(false), |lease| self.is_complete_in(state, Epoch(lease.epoch)))
    }

    /// Records that the records are complete in `epoch`.
    pub(crate) fn mark_complete(self, session: &mut StoreSession, epoch: Epoch) {
        session.put(self.marker(), encode(&NumberRecord { value: epoch.0 }));
    }

    /// Records that the master of `epoch` maintains the records, if they are complete. Returns whether they are.
    pub(crate) fn plan_renewal(self, session: &mut StoreSession, epoch: Epoch) -> Result<bool, StateError> {
        let is_complete = self.is_complete_in(&State(session), epoch)?;
        if is_complete && self.marked_epoch(&State(session))? != Some(epoch.0) {
            self.mark_complete(session, epoch);
        }
        Ok(is_complete)
    }
}
