//! The records from which the unused rows of segments are found and freed.
//!
//! A *user* of a segment is a blob or an extent page that lists it. Only users of a small part are indexed, because any
//! other user rules a trim out. The ledger derives the index with the totals. It is never trusted to be complete: it is
//! compared with the use counts.

use bytes::Bytes;
use cairn_proto::ids::{BlobId, PageId, SegmentId};
use cairn_proto::records::{Extent, RowSet, Segment, Trim, checked_layout};

use crate::state::failure::StateError;
use crate::state::records::TrimRecord;
use crate::state::{State, damaged, encode, keys};
use crate::store::StoreSession;

/// The id of a blob or of an extent page.
pub(crate) type UserId = [u8; 16];

/// Returns whether freeing all but `used_bytes` of `held_bytes` justifies reading the chunks and moving the rest.
pub(crate) fn is_worth_trimming(used_bytes: u64, held_bytes: u64) -> bool {
    used_bytes.saturating_mul(3) <= held_bytes.saturating_mul(2)
}

/// Returns whether the segment has more than one row on nodes.
pub(crate) fn can_be_trimmed(segment: &Segment) -> bool {
    segment.chunks.first().is_some_and(|chunk| chunk.cells > 1)
}

/// Returns the user bytes in `rows` of a segment.
pub(crate) fn bytes_in(rows: &RowSet, segment: &Segment) -> Result<u64, StateError> {
    let layout = checked_layout(&segment.layout).map_err(|error| damaged(&keys::segment(segment.id), &error))?;
    Ok(rows.bytes(&layout, segment.length_bytes))
}

/// Returns whether a user with `extents` belongs in the segment's index.
pub(crate) fn is_partial_use(segment: &Segment, extents: &[Extent]) -> Result<bool, StateError> {
    Ok(can_be_trimmed(segment)
        && is_worth_trimming(bytes_in(&RowSet::used_by(extents, segment.id), segment)?, segment.length_bytes))
}

impl State<'_> {
    /// Returns a segment's trim, and whether all its nodes have applied it.
    pub(crate) fn trim_progress(&self, segment: &Segment) -> Result<Option<(Trim, bool)>, StateError> {
        if !can_be_trimmed(segment) {
            return Ok(None);
        }
        let key = keys::trim(segment.id);
        let Some(found) = self.message::<TrimRecord>(&key)? else { return Ok(None) };
        let trim = Trim::try_from(found.record.trim.unwrap_or_default()).map_err(|error| damaged(&key, &error))?;
        Ok(Some((trim, found.record.is_applied)))
    }

    /// Returns a segment's trim, or `None` if the segment is whole.
    pub(crate) fn trim(&self, segment: &Segment) -> Result<Option<Trim>, StateError> {
        Ok(self.trim_progress(segment)?.map(|(trim, _)| trim))
    }

    /// Returns whether `extents` refer to a trimmed row of the segment.
    pub(crate) fn lacks_rows(&self, segment: &Segment, extents: &[Extent]) -> Result<bool, StateError> {
        Ok(self.trim(segment)?.is_some_and(|trim| !trim.rows.includes(&RowSet::used_by(extents, segment.id))))
    }

    /// Like [`Self::lacks_rows`], but cheap for committed extents, which can lack rows only after a rollback.
    pub(crate) fn has_lost_rows(&self, segment: &Segment, extents: &[Extent]) -> Result<bool, StateError> {
        Ok(can_be_trimmed(segment)
            && self.exists(&keys::found_trim(segment.id))?
            && self.lacks_rows(segment, extents)?)
    }

    /// Returns the user bytes in the rows that are not trimmed.
    pub(crate) fn held_bytes(&self, segment: &Segment) -> Result<u64, StateError> {
        self.trim(segment)?.map_or(Ok(segment.length_bytes), |trim| bytes_in(&trim.rows, segment))
    }

    /// Returns the segment with the sizes that its chunks have on the nodes. The result must not be stored.
    pub(crate) fn with_held_sizes(&self, mut segment: Segment) -> Result<Segment, StateError> {
        let kept = self.trim(&segment)?.map_or_default(|trim| trim.chunks);
        for (chunk, kept) in segment.chunks.iter_mut().zip(kept) {
            chunk.length_bytes = kept.length_bytes;
        }
        Ok(segment)
    }

    /// Returns the extents in a user's own record, or none if it does not exist.
    pub(crate) fn extents_of_user(&self, user: UserId) -> Result<Vec<Extent>, StateError> {
        let page = PageId::from_bytes(user);
        if self.exists(&keys::page_extents(page))? {
            return Ok(self.extent_page(page)?.extents().to_vec());
        }
        Ok(self.blob(BlobId::from_bytes(user))?.map_or_default(|found| found.record.blob.extents))
    }
}

/// Returns the segment of an index entry, if the entry is a partial use.
pub(super) fn partly_used_segment(entry: &[u8]) -> Option<SegmentId> {
    entry.strip_prefix(keys::PARTIAL_USES)?.first_chunk().copied().map(SegmentId::from_bytes)
}

/// Has a segment examined after one of its users was dropped. If that was the last one, deletes the records of its trim
/// instead. The caller must change a use count of the segment in the same command.
pub(crate) fn release_rows(session: &mut StoreSession, segment: &Segment, was_last: bool) -> Result<(), StateError> {
    if !can_be_trimmed(segment) {
        return Ok(());
    }
    if !was_last {
        request_trim(session, segment.id);
        return Ok(());
    }
    for key in [keys::trim, keys::found_trim, keys::trim_request].map(|key| key(segment.id)) {
        if State(session).exists(&key)? {
            session.delete(key);
        }
    }
    Ok(())
}

/// Has the trim job examine a segment.
pub(crate) fn request_trim(session: &mut StoreSession, segment: SegmentId) {
    session.put(keys::trim_request(segment), Bytes::new());
}

/// Records a trim, and has the segment examined again.
pub(crate) fn put_trim(session: &mut StoreSession, segment: SegmentId, trim: &Trim, is_applied: bool) {
    session.put(keys::trim(segment), encode(&TrimRecord { trim: Some(trim.into()), is_applied }));
    request_trim(session, segment);
}

/// Reconciles the record with the trim that a node has `found` on its chunk. A node that keeps more rows must apply the
/// trim again. A node keeps fewer only if the metadata was rolled back, and its trim is then recorded. Returns false if
/// each keeps rows that the other lacks.
pub(crate) fn reconcile_trim(
    session: &mut StoreSession,
    segment: &Segment,
    found: Option<&Trim>,
) -> Result<bool, StateError> {
    let recorded = State(session).trim(segment)?;
    match (recorded.as_ref(), found) {
        (recorded, found) if recorded == found => {}
        (Some(recorded), found) if found.is_none_or(|found| found.rows.includes(&recorded.rows)) => {
            put_trim(session, segment.id, recorded, false);
        }
        (recorded, Some(found)) if recorded.is_none_or(|recorded| recorded.rows.includes(&found.rows)) => {
            put_trim(session, segment.id, found, false);
            session.put(keys::found_trim(segment.id), Bytes::new());
        }
        _ => return Ok(false),
    }
    Ok(true)
}
