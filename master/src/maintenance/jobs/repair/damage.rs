use cairn_proto::records::{Chunk, ChunkPlace, Segment};

use crate::cluster::nodes::PlaceState;
use crate::cluster::scheduler::Topology;

/// With this many spare chunks or fewer, a repair does not wait for a dead node to return.
const URGENT_SPARE: i64 = 0;

/// The kinds of work for a segment, most urgent first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Work {
    /// A chunk is missing or damaged.
    Repair,
    /// A chunk moves off a draining or fuller node.
    Move,
    /// A chunk moves to another failure domain. This ranks below a drain, because it can wait indefinitely for space.
    Spread,
    /// A chunk is on an offline device that may return.
    Wait,
}

/// The chunks of a segment that have to be rebuilt or moved.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[allow(clippy::struct_excessive_bools, reason = "the flags occur in combination")]
pub(super) struct Damage {
    /// Number of further chunks that the segment can lose. Negative if the segment is already unreadable.
    pub(super) spare: i64,
    /// Indexes of the chunks to rebuild now, in ascending order.
    pub(super) due: Vec<usize>,
    /// Total size of the chunks in `due`.
    pub(super) due_bytes: u64,
    /// Indexes of the readable chunks to move, in ascending order.
    pub(super) leaving: Vec<usize>,
    /// Total size of the chunks in `leaving`.
    pub(super) leaving_bytes: u64,
    /// Whether an empty chunk is recorded on a draining node.
    pub(super) has_empty_chunk_to_unassign: bool,
    /// Whether the segment only needs a better spread over failure domains.
    pub(super) is_poorly_spread: bool,
    /// Whether an attempt has found no node for the next chunk.
    pub(super) lacks_target: bool,
    /// Whether the segment only waits for an offline device.
    pub(super) awaits_device: bool,
}

impl Damage {
    /// Assesses a segment. Returns `None` if no chunk is missing or on a draining node.
    ///
    /// A missing chunk is due if it has no node or its place is gone. A chunk on a dead node that may return is due
    /// only if the segment has no spare chunk, because most nodes do return. A chunk on a stopped node waits even
    /// then, as long as the segment is readable. So `due` can be empty although chunks are missing.
    pub(super) fn of(segment: &Segment, place_state: impl Fn(ChunkPlace) -> PlaceState) -> Option<Self> {
        let place_states: Vec<Option<PlaceState>> = segment
            .chunks
            .iter()
            .map(|chunk| (chunk.cells > 0).then(|| chunk.place.map_or(PlaceState::Gone, &place_state)))
            .collect();
        let there = place_states.iter().filter(|place_state| place_state.is_none_or(PlaceState::is_readable)).count();
        let leaving: Vec<usize> =
            (0..place_states.len()).filter(|chunk| place_states[*chunk] == Some(PlaceState::Leaving)).collect();
        let has_empty_chunk_to_unassign = empty_chunks_on_draining_nodes(segment, &place_state).next().is_some();
        if there == segment.chunks.len() && leaving.is_empty() && !has_empty_chunk_to_unassign {
            return None;
        }
        let spare = i64::try_from(there).unwrap_or(i64::MAX) - i64::from(segment.layout.data);
        let is_due = |place_state: Option<PlaceState>| match place_state {
            None | Some(PlaceState::Present | PlaceState::Leaving) => false,
            Some(PlaceState::Stopped) => spare < 0,
            Some(PlaceState::Away) => spare <= URGENT_SPARE,
            Some(PlaceState::Gone) => true,
        };
        let due: Vec<usize> = (0..place_states.len()).filter(|chunk| is_due(place_states[*chunk])).collect();
        let bytes = |chunks: &[usize]| chunks.iter().map(|chunk| segment.chunks[*chunk].length_bytes).sum();
        let (due_bytes, leaving_bytes) = (bytes(&due), bytes(&leaving));
        Some(Self { spare, due, due_bytes, leaving, leaving_bytes, has_empty_chunk_to_unassign, ..Self::default() })
    }

    /// Like [`Self::of`], but also assesses the spread of a segment that needs no other work.
    pub(super) fn with_spread(
        segment: &Segment,
        place_state: impl Fn(ChunkPlace) -> PlaceState,
        topology: &Topology,
    ) -> Option<Self> {
        let damage = Self::of(segment, place_state);
        if damage.as_ref().is_some_and(Self::has_work) {
            return damage;
        }
        let Some(chunk) = topology.crowded_chunk(segment) else { return damage };
        Some(Self {
            spare: damage.map_or(i64::from(segment.layout.code), |damage| damage.spare),
            leaving: vec![chunk],
            leaving_bytes: segment.chunks[chunk].length_bytes,
            is_poorly_spread: true,
            ..Self::default()
        })
    }

    /// Returns the most urgent kind of work.
    pub(super) fn work(&self) -> Work {
        if self.awaits_device {
            Work::Wait
        } else if self.is_poorly_spread {
            Work::Spread
        } else if self.is_move() {
            Work::Move
        } else {
            Work::Repair
        }
    }

    /// Returns true if there is work to do, other than waiting for a node to return.
    pub(super) fn has_work(&self) -> bool {
        !self.due.is_empty() || !self.leaving.is_empty() || self.has_empty_chunk_to_unassign
    }

    /// Returns the next chunk to rebuild or move. Missing chunks come first, provided that enough chunks remain to
    /// rebuild them.
    pub(super) fn next(&self) -> Option<usize> {
        let missing = if self.spare >= 0 { self.due.first() } else { None };
        missing.or_else(|| self.leaving.first()).copied()
    }

    /// Returns true if `chunk` still has to be rebuilt or moved, and that is possible.
    pub(super) fn needs_rebuild(&self, chunk: usize) -> bool {
        (self.spare >= 0 && self.due.contains(&chunk)) || self.leaving.contains(&chunk)
    }

    /// Returns true if the only work is to move chunks.
    fn is_move(&self) -> bool {
        self.due.is_empty() && (!self.leaving.is_empty() || self.has_empty_chunk_to_unassign)
    }
}

/// Returns the indexes of the empty chunks that are recorded on draining nodes.
pub(super) fn empty_chunks_on_draining_nodes<'a>(
    segment: &'a Segment,
    place_state: &'a impl Fn(ChunkPlace) -> PlaceState,
) -> impl Iterator<Item = usize> + 'a {
    let is_idle =
        |chunk: &Chunk| chunk.cells == 0 && chunk.place.is_some_and(|place| place_state(place) == PlaceState::Leaving);
    segment.chunks.iter().enumerate().filter(move |(_, chunk)| is_idle(chunk)).map(|(index, _)| index)
}

#[cfg(test)]
mod tests {
    use cairn_proto::ids::{IncarnationId, NodeId, SegmentId, SessionId, TransactionId};
    use cairn_proto::records::{Chunk, ChunkPlace, Segment};
    use cairn_proto::wire;

    use super::Damage;
    use crate::cluster::nodes::PlaceState::{Away, Gone, Leaving, Present};

    /// Builds a 4+2 segment from `(node, has_cells)` pairs. A node of `None` is a hole.
    fn segment(chunks: [(Option<u8>, bool); 6]) -> Segment {
        let chunk = |(node, has_cells): (Option<u8>, bool)| Chunk {
            place: node.map(|number| ChunkPlace {
                node: NodeId::from_bytes([number; 16]),
                incarnation: IncarnationId::from_bytes([1; 16]),
            }),
            cells: u64::from(has_cells),
            length_bytes: if has_cells { 10 } else { 0 },
            ..Chunk::default()
        };
        Segment {
            id: SegmentId::generate(),
            layout: wire::Layout { data: 4, code: 2, ..wire::Layout::default() },
            length_bytes: 1,
            chunks: chunks.map(chunk).to_vec(),
            contents: None,
            uses: 1,
            version: 1,
            transaction: TransactionId { session: SessionId(1), sequence: 1 },
        }
    }

    fn whole() -> Segment {
        segment([1, 2, 3, 4, 5, 6].map(|number| (Some(number), true)))
    }

    /// Returns the expected damage for `spare` spare chunks and the 10-byte chunks in `due`.
    fn missing(spare: i64, due: &[usize]) -> Damage {
        Damage { spare, due: due.to_vec(), due_bytes: 10 * due.len() as u64, ..Damage::default() }
    }

    fn damage(segment: &Segment, away: &[u8], gone: &[u8]) -> Option<Damage> {
        Damage::of(segment, |place| match place.node.as_bytes()[0] {
            number if away.contains(&number) => Away,
            number if gone.contains(&number) => Gone,
            _ => Present,
        })
    }

    #[test]
    fn segment_with_all_chunks_present_has_no_damage() {
        assert_eq!(damage(&whole(), &[], &[]), None);
        let small =
            segment([(Some(1), true), (None, false), (None, false), (None, false), (Some(5), true), (Some(6), true)]);
        assert_eq!(damage(&small, &[], &[9]), None);
    }

    #[test]
    fn holes_and_lost_chunks_are_due_immediately() {
        let hole = segment([
            (Some(1), true),
            (None, true),
            (Some(3), true),
            (Some(4), true),
            (Some(5), true),
            (Some(6), true),
        ]);
        assert_eq!(damage(&hole, &[], &[]), Some(missing(1, &[1])));
        assert_eq!(damage(&whole(), &[], &[3, 5]), Some(missing(0, &[2, 4])));
    }

    #[test]
    fn repair_waits_for_dead_node_while_a_spare_chunk_remains() {
        let away = damage(&whole(), &[2], &[]).unwrap();
        assert_eq!((&away, away.next(), away.has_work()), (&missing(1, &[]), None, false));
        assert_eq!(damage(&whole(), &[2, 3], &[]), Some(missing(0, &[1, 2])));
        assert_eq!(damage(&whole(), &[2], &[5]), Some(missing(0, &[1, 4])));
        let mut wide = whole();
        wide.layout.data = 3;
        assert_eq!(
            damage(&wide, &[2], &[6]),
            Some(missing(1, &[5])),
            "a chunk whose place is gone should be due immediately"
        );
    }

    #[test]
    fn segment_with_too_few_chunks_has_no_repair_step() {
        let lost = damage(&whole(), &[1], &[2, 3]).unwrap();
        assert_eq!(lost.spare, -1);
        assert_eq!(lost.next(), None);
    }

    #[test]
    fn draining_chunk_is_readable_and_moves_after_missing_chunks() {
        let leaving = |segment: &Segment, leaving: &[u8], gone: &[u8]| {
            Damage::of(segment, |place| match place.node.as_bytes()[0] {
                number if leaving.contains(&number) => Leaving,
                number if gone.contains(&number) => Gone,
                _ => Present,
            })
        };
        let moved = leaving(&whole(), &[3], &[]).unwrap();
        assert_eq!((moved.spare, moved.next(), moved.is_move(), moved.leaving_bytes), (2, Some(2), true, 10));
        let both = leaving(&whole(), &[3], &[5]).unwrap();
        assert_eq!((both.spare, both.next(), both.is_move()), (1, Some(4), false));
        assert!(both.needs_rebuild(2) && both.needs_rebuild(4) && !both.needs_rebuild(0));
        let lost = leaving(&whole(), &[3], &[1, 2, 5]).unwrap();
        assert_eq!(
            (lost.spare, lost.next(), lost.needs_rebuild(0)),
            (-1, Some(2), false),
            "a draining chunk can be copied although the segment is unreadable"
        );
    }

    #[test]
    fn empty_chunk_on_draining_node_counts_as_a_move() {
        let small = segment([
            (Some(1), true),
            (Some(2), false),
            (None, false),
            (None, false),
            (Some(5), true),
            (Some(6), true),
        ]);
        let place_state = |place: ChunkPlace| if place.node.as_bytes()[0] == 2 { Leaving } else { Present };
        let idle = Damage::of(&small, place_state).unwrap();
        assert_eq!((idle.next(), idle.is_move(), idle.has_empty_chunk_to_unassign), (None, true, true));
    }
}
