//! Admission of writes, and the space that a nearly full store grants to its open segments.

use std::sync::Arc;

use cairn_codec::Frame;

use super::AdmittedWrite;
use crate::store::writing::open_segment::OpenSegment;
use crate::store::{Store, StoreError, Target};

impl Store {
    /// Keeps from `needed` to `wanted` bytes for the target's next cells. Returns its grant, which does not grow if less
    /// than `needed` is left. `may_open` is called as in [`Self::put`].
    pub(crate) async fn grant(
        &self,
        target: &Target,
        (needed, wanted): (u64, u64),
        may_open: impl FnOnce() -> Result<(), StoreError>,
    ) -> Result<u64, StoreError> {
        self.drop_replaced_chunk(target).await?;
        let segment = self.open_segment(target, may_open)?;
        let own = &segment.reservation;
        self.space.grant((needed, wanted), self.context.pending_bytes(), &self.segments.reservations, own)?;
        if own.granted_bytes() < needed {
            self.expedite_reclaim();
        }
        Ok(own.granted_bytes())
    }

    /// Returns the free space that is not granted to other segments.
    pub(crate) fn free_bytes_for(&self, target: &Target) -> Result<u64, StoreError> {
        let (usage, open) = (self.usage()?, self.find_open(target)?);
        let granted = self.segments.reservations.granted_to_others(open.as_ref().map(|open| &open.reservation));
        Ok(usage.limit_bytes.saturating_sub(usage.used_bytes + granted))
    }

    /// Accounts for `frames`, which use up the grant of `target`. Fails if they lack space.
    pub(crate) fn admit_write(&self, target: &Target, frames: &[Frame]) -> Result<AdmittedWrite<'_>, StoreError> {
        let bytes = frames.iter().map(|frame| frame.bytes().len() as u64).sum();
        let open = self.find_open(target)?;
        let (all, own) = (&self.segments.reservations, open.as_ref().map(|open| &open.reservation));
        self.space.admit_write(bytes, self.context.pending_bytes(), all, own).inspect_err(|_| self.expedite_reclaim())
    }

    fn find_open(&self, target: &Target) -> Result<Option<Arc<OpenSegment>>, StoreError> {
        self.segments.find(target.segment, target.transaction, target.chunk_index)
    }
}
