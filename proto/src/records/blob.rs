use std::ops::Range;

use bytes::Bytes;

use super::{Key, digest};
use crate::ids::{BlobId, SegmentId, SessionId};
use crate::{Refusal, wire};

/// Maximum number of extents in a blob's own record. A blob with more extents stores them in [`super::ExtentPage`]s.
pub const EXTENTS_LIMIT: usize = 64;

/// The value of [`Extent::segment`] in a hole.
const NO_SEGMENT: SegmentId = SegmentId::from_bytes([0; 16]);

/// A range of whole rows in a segment, or a hole. Only the last row of a blob may be partial.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Extent {
    /// The segment that contains the rows. All zero in a hole.
    pub segment: SegmentId,
    /// Index of the first row within the segment.
    pub first_row: u64,
    /// Number of rows.
    pub rows: u64,
    /// Number of user bytes in the extent.
    pub length_bytes: u64,
}

impl Extent {
    /// Creates a hole: rows that read as zeros and are not stored.
    #[must_use]
    pub const fn hole(rows: u64, length_bytes: u64) -> Self {
        Self { segment: NO_SEGMENT, first_row: 0, rows, length_bytes }
    }

    /// Returns whether the extent is a hole.
    #[must_use]
    pub fn is_hole(&self) -> bool {
        self.segment == NO_SEGMENT
    }

    /// Returns the distinct segments that `extents` refer to, in order of their ids.
    pub fn segments_of<'a>(extents: impl IntoIterator<Item = &'a Self>) -> Vec<SegmentId> {
        let stored = extents.into_iter().filter(|extent| !extent.is_hole());
        let mut segments: Vec<SegmentId> = stored.map(|extent| extent.segment).collect();
        segments.sort_unstable();
        segments.dedup();
        segments
    }

    /// Returns the byte ranges of a blob that are not holes, in order. Neighbouring extents form one range.
    #[must_use]
    pub fn data_ranges(extents: &[Self]) -> Vec<Range<u64>> {
        let (mut ranges, mut start) = (Vec::<Range<u64>>::new(), 0);
        for extent in extents {
            let end = start + extent.length_bytes;
            match ranges.last_mut() {
                _ if extent.is_hole() => {}
                Some(last) if last.end == start => last.end = end,
                _ => ranges.push(start..end),
            }
            start = end;
        }
        ranges
    }
}

/// The lifecycle state of a blob.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BlobState {
    /// A key points at the blob.
    Live,
    /// The blob is marked as deleted and awaits garbage collection.
    Deleted {
        /// Log index of the deletion.
        index: u64,
        /// Deletion time in milliseconds since 1970, for display.
        at_ms: u64,
    },
}

/// The metadata record of a blob: an immutable sequence of bytes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Blob {
    /// The blob's id.
    pub id: BlobId,
    /// A number assigned by the master and never reused.
    pub serial: u64,
    /// The key under which the blob was committed.
    pub key: Key,
    /// The blob's size in bytes.
    pub size_bytes: u64,
    /// The extents that hold the blob's bytes, in order. Empty if the blob is empty or is one hole.
    pub extents: Vec<Extent>,
    /// Sum of the digests of the rows that are not holes.
    pub digest: [u8; 32],
    /// Whether the blob is live or deleted.
    pub state: BlobState,
    /// Creation time in milliseconds since 1970, for display.
    pub created_at_ms: u64,
    /// Signal that killed the writer before it closed the file; 0 when none did.
    pub writer_killed_by_signal: u32,
    /// The session that committed the blob; 0 if not recorded.
    pub session: SessionId,
}

impl TryFrom<wire::Extent> for Extent {
    type Error = Refusal;

    fn try_from(extent: wire::Extent) -> Result<Self, Refusal> {
        if extent.rows == 0 || extent.length_bytes == 0 {
            return Err(Refusal::invalid("an extent must have at least one row and one byte"));
        }
        Ok(Self {
            segment: SegmentId::from_wire_opt(&extent.segment)?.unwrap_or(NO_SEGMENT),
            first_row: extent.first_row,
            rows: extent.rows,
            length_bytes: extent.length_bytes,
        })
    }
}

impl From<&Extent> for wire::Extent {
    fn from(extent: &Extent) -> Self {
        Self {
            segment: if extent.is_hole() { Bytes::new() } else { extent.segment.to_wire() },
            first_row: extent.first_row,
            rows: extent.rows,
            length_bytes: extent.length_bytes,
        }
    }
}

impl TryFrom<wire::Blob> for Blob {
    type Error = Refusal;

    fn try_from(blob: wire::Blob) -> Result<Self, Refusal> {
        let state = match blob.state() {
            wire::BlobState::Live => BlobState::Live,
            wire::BlobState::Deleted => BlobState::Deleted { index: blob.deleted_index, at_ms: blob.deleted_at_ms },
            wire::BlobState::Unspecified => return Err(super::missing("blob state")),
        };
        Ok(Self {
            id: BlobId::from_wire(&blob.id)?,
            serial: blob.serial,
            key: blob.key.try_into()?,
            size_bytes: blob.size_bytes,
            extents: blob.extents.into_iter().map(Extent::try_from).collect::<Result<_, _>>()?,
            digest: digest("blob digest", &blob.digest)?,
            state,
            created_at_ms: blob.created_at_ms,
            writer_killed_by_signal: blob.writer_killed_by_signal,
            session: SessionId(blob.session),
        })
    }
}

impl From<&Blob> for wire::Blob {
    fn from(blob: &Blob) -> Self {
        let (state, deleted_index, deleted_at_ms) = match blob.state {
            BlobState::Live => (wire::BlobState::Live, 0, 0),
            BlobState::Deleted { index, at_ms } => (wire::BlobState::Deleted, index, at_ms),
        };
        Self {
            id: blob.id.to_wire(),
            serial: blob.serial,
            key: blob.key.as_str().to_owned(),
            size_bytes: blob.size_bytes,
            extents: blob.extents.iter().map(wire::Extent::from).collect(),
            digest: Bytes::copy_from_slice(&blob.digest),
            state: state.into(),
            created_at_ms: blob.created_at_ms,
            deleted_at_ms,
            deleted_index,
            writer_killed_by_signal: blob.writer_killed_by_signal,
            session: blob.session.0,
            ..Self::default()
        }
    }
}
