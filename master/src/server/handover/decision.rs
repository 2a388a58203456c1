//! The choice of a successor. One rule covers all reasons for a handover, so that none undoes another.

use cairn_proto::wire::DiskRoom;

/// A master is cut off if it misses at least one in this many of the nodes that the best master reaches.
const CUT_OFF_DIVISOR: usize = 5;

/// A voter that responds.
#[derive(Debug, Clone)]
pub(super) struct Candidate {
    pub(super) id: u64,
    /// Number of nodes that the master reaches.
    pub(super) reached: usize,
    /// The master's disk space; all zero if it has not been reported.
    pub(super) room: DiskRoom,
    /// Whether the master's clock differs from the cluster's date, or `None` if it has not been read.
    pub(super) has_wrong_clock: Option<bool>,
}

/// The master that should take over.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Successor {
    pub(super) id: u64,
    pub(super) reason: Reason,
}

/// The elected master's reason for a handover.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Reason {
    UnreachableNodes,
    LowSpace,
    WrongClock,
}

/// Returns a successor if the elected master `own` is cut off from nodes, or if its disk is nearly full and a majority
/// of the `voters` has space. A successor is neither cut off nor full. A wrong clock is the weakest reason, because
/// the cluster clock works without it.
pub(super) fn decide_successor(own: &Candidate, others: &[Candidate], voters: usize) -> Option<Successor> {
    let best = others.iter().chain([own]).filter(|it| !it.is_full()).map(|it| it.reached).max().unwrap_or(0);
    let eligible = others.iter().filter(|it| !it.is_full() && !it.is_cut_off(best));
    if own.is_cut_off(best) {
        let chosen = eligible.max_by_key(|it| (it.has_space(), it.reached, it.room.free_bytes))?;
        return Some(Successor { id: chosen.id, reason: Reason::UnreachableNodes });
    }
    let majority_has_space = others.iter().filter(|it| it.has_space()).count() * 2 > voters;
    if own.room.free_bytes >= own.room.warning_bytes || !majority_has_space {
        let better = eligible.filter(|it| it.has_wrong_clock == Some(false) && it.has_space());
        let chosen = better.max_by_key(|it| it.room.free_bytes).filter(|_| own.has_wrong_clock == Some(true))?;
        return Some(Successor { id: chosen.id, reason: Reason::WrongClock });
    }
    let chosen = eligible.filter(|it| it.has_space()).max_by_key(|it| it.room.free_bytes)?;
    Some(Successor { id: chosen.id, reason: Reason::LowSpace })
}

impl Candidate {
    fn is_cut_off(&self, best: usize) -> bool {
        self.reached < best && (best - self.reached) * CUT_OFF_DIVISOR >= best
    }

    /// Returns true if the master would refuse new metadata.
    fn is_full(&self) -> bool {
        self.room.free_bytes < self.room.floor_bytes
    }

    /// Returns true if free space is well above the warning threshold. The margin prevents handovers between disks that
    /// fill at the same rate.
    fn has_space(&self) -> bool {
        self.room.free_bytes > self.room.warning_bytes.saturating_add(self.room.floor_bytes)
    }
}

#[cfg(test)]
mod tests {
    use cairn_proto::wire::DiskRoom;
    use proptest::collection::vec;
    use proptest::prelude::proptest;

    use super::{Candidate, decide_successor};

    /// Returns the index of the successor of `elected`. Each master is given as its reached nodes and free space. A
    /// last digit of 9 there stands for a wrong clock.
    fn successor(elected: usize, masters: &[(usize, u64)]) -> Option<usize> {
        let room = |free_bytes| DiskRoom { free_bytes, floor_bytes: 64, warning_bytes: 128, ..DiskRoom::default() };
        let mut others: Vec<_> = (0..)
            .zip(masters)
            .map(|(id, &(reached, free))| Candidate {
                id,
                reached,
                room: room(free),
                has_wrong_clock: Some(free % 10 == 9),
            })
            .collect();
        let own = others.remove(elected);
        decide_successor(&own, &others, masters.len().max(3)).map(|chosen| chosen.id.try_into().unwrap())
    }

    #[test]
    fn handover_requires_a_master_that_reaches_clearly_more_nodes() {
        for (reached, expected) in [([4, 12, 8], Some(1)), ([8, 8, 12], Some(2)), ([11, 12, 12], None), ([0; 3], None)]
        {
            assert_eq!(successor(0, &reached.map(|nodes| (nodes, 500))), expected, "{reached:?}");
        }
        assert_eq!(successor(0, &[(0, 500), (12, 63)]), None);
    }

    #[test]
    fn handover_requires_low_space_and_majority_with_space() {
        for (free, expected) in [([128, 500, 500], None), ([127, 500, 501], Some(2)), ([127, 500, 191], None)] {
            assert_eq!(successor(0, &free.map(|bytes| (6, bytes))), expected, "{free:?}");
        }
        assert_eq!(successor(0, &[(6, 127), (6, 500)]), None);
        assert_eq!(successor(0, &[(6, 127), (6, 500), (2, 900)]), Some(1));
    }

    #[test]
    fn wrong_clock_needs_a_successor_with_a_right_clock_and_space() {
        for (free, expected) in [([509, 909, 500], Some(2)), ([509, 509, 127], None), ([127, 509, 500], Some(1))] {
            assert_eq!(successor(0, &free.map(|bytes| (6, bytes))), expected, "{free:?}");
        }
    }

    proptest! {
        #[test]
        fn handovers_end(masters in vec((0_usize..13, 0_u64..400), 3..6)) {
            let elected = std::iter::successors(Some(0), |elected| successor(*elected, &masters));
            assert!(elected.take(5).count() < 5);
        }
    }
}
