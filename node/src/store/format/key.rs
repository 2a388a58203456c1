//! The store's key encoding. Keys have a fixed length and are big-endian, so their byte order matches their logical
//! order.

use cairn_codec::Layout;
use cairn_proto::ids::{SegmentId, SessionId};

const SEGMENT_BYTES: usize = 16;
const CELL_KEY_BYTES: usize = SEGMENT_BYTES + 4 + 4;

/// The key of a cell: segment, stripe and row. The chunk index is omitted because a node stores only one chunk per
/// segment.
pub(crate) type CellKey = [u8; CELL_KEY_BYTES];

/// The position of a cell within its chunk.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Position {
    /// The stripe index within the segment.
    pub stripe: u32,
    /// The row index within the stripe.
    pub row: u32,
}

impl Position {
    /// Returns the position of a segment's row.
    pub(crate) fn of_row(layout: &Layout, row: u64) -> Self {
        let position = layout.position(row);
        Self { stripe: position.stripe, row: position.row }
    }

    /// Returns the key of the cell at this position in `segment`.
    pub(crate) fn key(self, segment: SegmentId) -> CellKey {
        let mut key = [0; CELL_KEY_BYTES];
        key[..SEGMENT_BYTES].copy_from_slice(segment.as_bytes());
        key[SEGMENT_BYTES..SEGMENT_BYTES + 4].copy_from_slice(&self.stripe.to_be_bytes());
        key[SEGMENT_BYTES + 4..].copy_from_slice(&self.row.to_be_bytes());
        key
    }
}

/// The rows of a chunk from `first` to `last`, inclusive.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct RowSpan {
    pub(crate) first: Position,
    pub(crate) last: Position,
}

impl RowSpan {
    pub(crate) const ALL: Self =
        Self { first: Position { stripe: 0, row: 0 }, last: Position { stripe: u32::MAX, row: u32::MAX } };
}

/// Returns the lowest possible cell key of `segment`.
pub(crate) fn first_cell(segment: SegmentId) -> CellKey {
    Position { stripe: 0, row: 0 }.key(segment)
}

/// Returns the exclusive upper bound of the cell keys of `segment`.
pub(crate) fn end_of_cells(segment: SegmentId) -> Vec<u8> {
    let mut end = RowSpan::ALL.last.key(segment).to_vec();
    end.push(0);
    end
}

/// Extracts the segment id from a cell key.
pub(crate) fn segment_of(key: &[u8]) -> Option<SegmentId> {
    key.get(..SEGMENT_BYTES).and_then(|bytes| SegmentId::from_wire(bytes).ok())
}

/// Extracts the position from a cell key, which may have the prefix of a pack.
pub(crate) fn position_of(key: &[u8]) -> Option<Position> {
    let (stripe, row) = key.last_chunk::<CELL_KEY_BYTES>()?[SEGMENT_BYTES..].split_at(4);
    let number = |bytes: &[u8]| bytes.try_into().map(u32::from_be_bytes).ok();
    Some(Position { stripe: number(stripe)?, row: number(row)? })
}

/// Keys of the `chunks` column family. The first byte identifies the kind of key.
pub(crate) mod chunks {
    use super::{SEGMENT_BYTES, SegmentId, SessionId, segment_of};

    const RECORD: u8 = b'c';
    const OPEN: u8 = b'o';
    const SESSION: u8 = b's';
    const MEMBER: u8 = b'm';
    const LIVE_BYTES: u8 = b'p';
    const TOTALS: u8 = b't';
    const SESSION_BYTES: usize = 8;

    /// Returns the key of a sealed chunk's record.
    pub(crate) fn record(segment: SegmentId) -> Vec<u8> {
        [&[RECORD], segment.as_bytes().as_slice()].concat()
    }

    /// Returns the key of the marker for a segment that has cells but no record yet.
    pub(crate) fn open(segment: SegmentId) -> Vec<u8> {
        [&[OPEN], segment.as_bytes().as_slice()].concat()
    }

    /// Returns the key of a sealed segment in the per-session index.
    pub(crate) fn of_session(session: SessionId, segment: SegmentId) -> Vec<u8> {
        [&[SESSION], session.0.to_be_bytes().as_slice(), segment.as_bytes()].concat()
    }

    /// Returns the common prefix of all chunk record keys.
    pub(crate) fn record_prefix() -> Vec<u8> {
        vec![RECORD]
    }

    /// Returns the common prefix of all open-segment marker keys.
    pub(crate) fn open_prefix() -> Vec<u8> {
        vec![OPEN]
    }

    /// Returns the common prefix of the index keys of `session`.
    pub(crate) fn session_prefix(session: SessionId) -> Vec<u8> {
        [&[SESSION], session.0.to_be_bytes().as_slice()].concat()
    }

    /// Returns the key of a segment in the index of a pack's members.
    pub(crate) fn member(pack: SegmentId, segment: SegmentId) -> Vec<u8> {
        [member_prefix(pack).as_slice(), segment.as_bytes()].concat()
    }

    /// Returns the common prefix of the index keys of `pack`.
    pub(crate) fn member_prefix(pack: SegmentId) -> Vec<u8> {
        [&[MEMBER], pack.as_bytes().as_slice()].concat()
    }

    /// Returns the key of the size of a pack's members.
    pub(crate) fn live_bytes(pack: SegmentId) -> Vec<u8> {
        [&[LIVE_BYTES], pack.as_bytes().as_slice()].concat()
    }

    /// Returns the key of the store's totals.
    pub(crate) fn totals() -> Vec<u8> {
        vec![TOTALS]
    }

    /// Extracts the segment id from the key of a chunk record. Returns `None` for other keys.
    pub(crate) fn segment_of_record(key: &[u8]) -> Option<SegmentId> {
        segment_of(key.strip_prefix(&[RECORD])?)
    }

    /// Extracts the segment id from the key of a record, a marker or an index entry.
    pub(crate) fn segment(key: &[u8]) -> Option<SegmentId> {
        let known = match key.first()? {
            &RECORD | &OPEN => key.len() == 1 + SEGMENT_BYTES,
            &SESSION => key.len() == 1 + SESSION_BYTES + SEGMENT_BYTES,
            &MEMBER => key.len() == 1 + 2 * SEGMENT_BYTES,
            _ => false,
        };
        if known { segment_of(&key[key.len() - SEGMENT_BYTES..]) } else { None }
    }
}

#[cfg(test)]
mod tests {
    use cairn_proto::ids::{SegmentId, SessionId};

    use super::{Position, RowSpan, chunks, end_of_cells, first_cell, position_of, segment_of};

    #[test]
    fn keys_sort_as_segment_then_stripe_then_row() {
        let (earlier, later) = (SegmentId::from_bytes([1; 16]), SegmentId::from_bytes([2; 16]));
        let at = |stripe, row| Position { stripe, row };
        let keys = [
            at(0, 0).key(earlier),
            at(0, 255).key(earlier),
            at(0, 256).key(earlier),
            at(1, 0).key(earlier),
            RowSpan::ALL.last.key(earlier),
            first_cell(later),
        ];
        assert!(keys.is_sorted());
        assert!(end_of_cells(earlier).as_slice() > RowSpan::ALL.last.key(earlier).as_slice());
        assert!(end_of_cells(earlier).as_slice() < first_cell(later).as_slice());
        assert_eq!((segment_of(&keys[2]), position_of(&keys[2])), (Some(earlier), Some(at(0, 256))));
        assert_eq!(position_of(&keys[2][..23]), None);
    }

    #[test]
    fn segment_id_is_extracted_from_every_key_kind() {
        let id = SegmentId::generate();
        for key in [chunks::record(id), chunks::open(id), chunks::of_session(SessionId(7), id)] {
            assert_eq!(chunks::segment(&key), Some(id));
            assert_eq!(chunks::segment(&key[..key.len() - 1]), None);
        }
    }
}
