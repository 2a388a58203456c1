use std::collections::BTreeMap;

use cairn_codec::Layout;

use super::candidate::Candidate;
use super::spread::BestPlacement;

/// Returns the user bytes that fit on nodes with the given free space. Each segment uses one distinct node per chunk,
/// or all nodes if the layout allows the resulting holes.
///
/// With `t` bytes stored per chunk index, one node contributes at most `t`. The result is therefore the largest `t`
/// with `sum(min(free, t)) >= chunks * t`, times the number of data chunks. Balanced placement reaches this value.
/// It ignores the failure domains; see [`domain_limit`].
pub(crate) fn placeable_bytes(rooms: &[u64], layout: &Layout) -> u64 {
    let chunks = layout.chunks().min(rooms.len());
    if chunks < layout.chunks() - layout.most_holes() {
        return 0;
    }
    bytes_per_chunk(chunks, |per_chunk| contribution(rooms, per_chunk)).saturating_mul(layout.data() as u64)
}

/// The user bytes that fit without a poor spread.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct DomainLimit {
    pub bytes: u64,
    /// The failure domains that run out of space, such as `host c`.
    pub domains: Vec<String>,
}

/// Returns the limit that the failure domains put on the `room` of the nodes, if any of them may fail.
///
/// A domain that may hold `share` chunks of each segment contributes at most `share * t`.
pub(crate) fn domain_limit(nodes: &[Candidate], room: fn(&Candidate) -> u64, layout: &Layout) -> Option<DomainLimit> {
    let best = BestPlacement::of(nodes, layout.chunks(), layout.code());
    let of_level = |(level, shares): (usize, &Vec<usize>)| {
        let share = best.spare.checked_div(best.tolerance(level))?.max(*shares.iter().max()?) as u128;
        let mut domains: BTreeMap<_, Vec<u64>> = BTreeMap::new();
        for node in nodes {
            domains.entry(node.domain(level)).or_default().push(room(node));
        }
        let given = |rooms: &[u64], per_chunk: u64| contribution(rooms, per_chunk).min(share * u128::from(per_chunk));
        let per_chunk =
            bytes_per_chunk(shares.iter().sum(), |bytes| domains.values().map(|rooms| given(rooms, bytes)).sum());
        let more = per_chunk.saturating_add(1);
        domains.retain(|_, rooms| given(rooms, more) < share.min(rooms.len() as u128) * u128::from(more));
        let names = domains.keys().filter_map(|labels| labels.last()).map(|(key, value)| format!("{key} {value}"));
        Some(DomainLimit { bytes: per_chunk.saturating_mul(layout.data() as u64), domains: names.collect() })
    };
    best.shares.iter().enumerate().filter_map(of_level).min_by_key(|limit| limit.bytes)
}

fn contribution(rooms: &[u64], per_chunk: u64) -> u128 {
    rooms.iter().map(|&room| u128::from(room.min(per_chunk))).sum()
}

/// Returns the largest `t` with `given(t) >= chunks * t`. `given` must be concave.
fn bytes_per_chunk(chunks: usize, given: impl Fn(u64) -> u128) -> u64 {
    let fits = |per_chunk: u64| given(per_chunk) >= chunks as u128 * u128::from(per_chunk);
    let most = given(u64::MAX) / (chunks as u128).max(1);
    let (mut low, mut high) = (0, u64::try_from(most).unwrap_or(u64::MAX));
    while low < high {
        let middle = low + (high - low).div_ceil(2);
        if fits(middle) {
            low = middle;
        } else {
            high = middle - 1;
        }
    }
    low
}

#[cfg(test)]
mod tests {
    use super::placeable_bytes;
    use cairn_codec::Layout;
    use proptest::prelude::{prop_assert_eq, proptest};

    fn layout(data: u32, code: u32) -> Layout {
        Layout::new(data, code, 65536, 64 << 20).unwrap()
    }

    #[test]
    fn capacity_of_equal_nodes_excludes_code_chunks() {
        assert_eq!(placeable_bytes(&[600; 6], &layout(4, 2)), 2400);
        assert_eq!(placeable_bytes(&[600; 12], &layout(4, 2)), 4800);
    }

    #[test]
    fn smallest_node_limits_capacity_at_full_width() {
        assert_eq!(placeable_bytes(&[100, 600, 600, 600, 600, 600], &layout(4, 2)), 400);
    }

    #[test]
    fn capacity_tolerates_one_missing_node_but_not_two() {
        assert_eq!(placeable_bytes(&[600; 5], &layout(4, 2)), 2400);
        assert_eq!(placeable_bytes(&[600; 4], &layout(4, 2)), 0);
        assert_eq!(placeable_bytes(&[], &layout(1, 0)), 0);
    }

    /// Computes the reference result by placing one byte per chunk at a time on the emptiest nodes.
    fn placed_one_by_one(rooms: &[u64], layout: &Layout) -> u64 {
        let chunks = layout.chunks().min(rooms.len());
        let mut rooms = rooms.to_vec();
        let mut rows = 0;
        loop {
            rooms.sort_unstable_by(|a, b| b.cmp(a));
            if rooms.len() < chunks || rooms[..chunks].contains(&0) {
                return rows * layout.data() as u64;
            }
            rooms[..chunks].iter_mut().for_each(|room| *room -= 1);
            rows += 1;
        }
    }

    proptest! {
        #[test]
        fn placeable_bytes_match_placement_one_by_one(rooms in proptest::collection::vec(0u64..30, 3..9)) {
            let layout = layout(2, 2);
            prop_assert_eq!(placeable_bytes(&rooms, &layout), placed_one_by_one(&rooms, &layout));
        }
    }
}
