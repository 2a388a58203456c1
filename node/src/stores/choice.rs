use std::cmp::Reverse;

/// The capacity and usage of a device, used to place new segments.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Room<'a> {
    /// The device name.
    pub(super) device: &'a str,
    pub(super) limit_bytes: u64,
    /// The used space plus the space reserved for open segments.
    pub(super) taken_bytes: u64,
    pub(super) takes_writes: bool,
}

/// Fixed-point scale for the free fraction of a device.
const STEPS: u128 = 1 << 32;

impl Room<'_> {
    /// Returns the free fraction of the device's limit, scaled by `STEPS`.
    fn free_part(&self) -> u128 {
        let free_bytes = self.limit_bytes.saturating_sub(self.taken_bytes);
        u128::from(free_bytes) * STEPS / u128::from(self.limit_bytes.max(1))
    }
}

/// Returns the index of the device with the largest fraction of free space; ties go to the first name. A device that
/// refuses writes is chosen only if all devices refuse, so that the caller gets its error.
pub(super) fn choose(rooms: &[Room<'_>]) -> usize {
    let rank = |room: &Room<'_>| (room.takes_writes, room.free_part());
    let order = |index: &usize| (rank(&rooms[*index]), Reverse(rooms[*index].device));
    (0..rooms.len()).max_by_key(order).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::{Strategy, any, prop_assert, prop_assume, proptest};

    use super::{Room, choose};

    const NAMES: [&str; 6] = ["a", "b", "c", "d", "e", "f"];

    fn room(device: &str, limit_bytes: u64, taken_bytes: u64) -> Room<'_> {
        Room { device, limit_bytes, taken_bytes, takes_writes: true }
    }

    fn rooms() -> impl Strategy<Value = Vec<Room<'static>>> {
        let figures = (1..1_000_000_u64, 0..1_200_000_u64, any::<bool>());
        proptest::collection::vec(figures, 1..=NAMES.len()).prop_map(|figures| {
            let rooms = NAMES.into_iter().zip(figures).map(|(device, (limit_bytes, taken_bytes, takes_writes))| Room {
                device,
                limit_bytes,
                taken_bytes,
                takes_writes,
            });
            rooms.collect()
        })
    }

    #[test]
    fn the_largest_free_part_wins_and_of_equal_ones_the_first_by_name() {
        assert_eq!(choose(&[room("a", 100, 50), room("b", 1000, 400)]), 1);
        assert_eq!(choose(&[room("b", 100, 50), room("a", 1000, 500)]), 1);
        assert_eq!(choose(&[room("a", 0, 0), room("b", 10, 9)]), 1);
    }

    #[test]
    fn one_that_refuses_is_taken_when_all_do() {
        let refusing = |room: Room<'static>| Room { takes_writes: false, ..room };
        assert_eq!(choose(&[refusing(room("a", 100, 0)), room("b", 100, 99)]), 1);
        assert_eq!(choose(&[refusing(room("a", 100, 98)), refusing(room("b", 100, 99))]), 0);
    }

    proptest! {
        #[test]
        fn no_device_that_takes_writes_has_a_larger_part_free(rooms in rooms()) {
            let chosen = rooms[choose(&rooms)];
            prop_assume!(chosen.takes_writes);
            for other in rooms.iter().filter(|room| room.takes_writes) {
                prop_assert!(chosen.free_part() >= other.free_part());
            }
        }

        #[test]
        fn devices_of_any_sizes_fill_evenly(limits in proptest::collection::vec(100_000..1_000_000_u64, 2..6)) {
            let mut rooms: Vec<Room<'_>> = NAMES.iter().zip(&limits).map(|(name, limit)| room(name, *limit, 0)).collect();
            let segment = 1_000;
            let total: u64 = limits.iter().sum();
            for _ in 0..total / 2 / segment {
                let chosen = choose(&rooms);
                rooms[chosen].taken_bytes += segment;
            }
            // No device is ahead of the others by more than one segment.
            let filled = |room: &Room<'_>, bytes: u64| u128::from(bytes) * u128::from(total) / u128::from(room.limit_bytes);
            let least = rooms.iter().map(|room| filled(room, room.taken_bytes)).min().unwrap();
            for room in &rooms {
                prop_assert!(filled(room, room.taken_bytes.saturating_sub(segment)) <= least);
            }
        }
    }
}
