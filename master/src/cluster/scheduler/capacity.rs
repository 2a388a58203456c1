use cairn_codec::Layout;

/// Returns the user bytes that fit on nodes with the given free space. Each segment uses one distinct node per chunk,
/// or all nodes if the layout allows the resulting holes.
///
/// With `t` bytes stored per chunk index, one node contributes at most `t`. The result is therefore the largest `t`
/// with `sum(min(free, t)) >= chunks * t`, times the number of data chunks. Balanced placement reaches this value;
/// uneven failure domains can strand some of the space.
pub(crate) fn placeable_bytes(rooms: &[u64], layout: &Layout) -> u64 {
    let chunks = layout.chunks().min(rooms.len());
    if chunks < layout.chunks() - layout.most_holes() {
        return 0;
    }
    let given = |per_chunk: u64| -> u128 { rooms.iter().map(|&room| u128::from(room.min(per_chunk))).sum() };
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
    low.saturating_mul(layout.data() as u64)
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
