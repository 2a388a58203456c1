use std::cmp::Reverse;

/// The capacity and usage of a device, used to place new segments.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct DeviceSpace<'a> {
    /// The device name.
    pub(super) device: &'a str,
    pub(super) limit_bytes: u64,
    /// The used space plus the space reserved for open segments.
    pub(super) taken_bytes: u64,
    pub(super) accepts_writes: bool,
    /// Whether the disk is late, and may be about to go offline.
    pub(super) is_stalled: bool,
}

/// Fixed-point scale for the free fraction of a device.
const FRACTION_SCALE: u128 = 1 << 32;

impl DeviceSpace<'_> {
    /// Returns the free fraction of the device's limit, scaled by `FRACTION_SCALE`.
    fn free_fraction(&self) -> u128 {
        let free_bytes = self.limit_bytes.saturating_sub(self.taken_bytes);
        u128::from(free_bytes) * FRACTION_SCALE / u128::from(self.limit_bytes.max(1))
    }
}

/// Returns the index of the device with the largest fraction of free space; ties go to the first name. A device that
/// refuses writes is chosen only if all devices refuse, so that the caller gets its error.
pub(super) fn choose(spaces: &[DeviceSpace<'_>]) -> usize {
    let rank = |space: &DeviceSpace<'_>| (space.accepts_writes, !space.is_stalled, space.free_fraction());
    let order = |index: &usize| (rank(&spaces[*index]), Reverse(spaces[*index].device));
    (0..spaces.len()).max_by_key(order).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::{Strategy, any, prop_assert, prop_assume, proptest};

    use super::{DeviceSpace, choose};

    const NAMES: [&str; 6] = ["a", "b", "c", "d", "e", "f"];

    fn space(device: &str, limit_bytes: u64, taken_bytes: u64) -> DeviceSpace<'_> {
        DeviceSpace { device, limit_bytes, taken_bytes, accepts_writes: true, is_stalled: false }
    }

    fn spaces() -> impl Strategy<Value = Vec<DeviceSpace<'static>>> {
        let usage = (1..1_000_000_u64, 0..1_200_000_u64, any::<bool>());
        proptest::collection::vec(usage, 1..=NAMES.len()).prop_map(|usage| {
            let spaces = NAMES.into_iter().zip(usage).map(|(device, (limit_bytes, taken_bytes, accepts_writes))| {
                DeviceSpace { device, limit_bytes, taken_bytes, accepts_writes, is_stalled: false }
            });
            spaces.collect()
        })
    }

    #[test]
    fn largest_free_fraction_wins_and_name_breaks_ties() {
        assert_eq!(choose(&[space("a", 100, 50), space("b", 1000, 400)]), 1);
        assert_eq!(choose(&[space("b", 100, 50), space("a", 1000, 500)]), 1);
        assert_eq!(choose(&[space("a", 0, 0), space("b", 10, 9)]), 1);
    }

    #[test]
    fn refusing_device_is_chosen_only_if_all_refuse() {
        let refusing = |space: DeviceSpace<'static>| DeviceSpace { accepts_writes: false, ..space };
        assert_eq!(choose(&[refusing(space("a", 100, 0)), space("b", 100, 99)]), 1);
        assert_eq!(choose(&[refusing(space("a", 100, 98)), refusing(space("b", 100, 99))]), 0);
    }

    #[test]
    fn stalled_device_is_chosen_only_if_the_others_refuse() {
        let stalled = DeviceSpace { is_stalled: true, ..space("a", 100, 0) };
        assert_eq!(choose(&[stalled, space("b", 100, 99)]), 1);
        assert_eq!(choose(&[stalled, DeviceSpace { accepts_writes: false, ..space("b", 100, 0) }]), 0);
    }

    proptest! {
        #[test]
        fn chosen_device_has_largest_free_fraction(spaces in spaces()) {
            let chosen = spaces[choose(&spaces)];
            prop_assume!(chosen.accepts_writes);
            for other in spaces.iter().filter(|space| space.accepts_writes) {
                prop_assert!(chosen.free_fraction() >= other.free_fraction());
            }
        }

        #[test]
        fn devices_of_any_sizes_fill_evenly(limits in proptest::collection::vec(100_000..1_000_000_u64, 2..6)) {
            let mut spaces: Vec<DeviceSpace<'_>> =
                NAMES.iter().zip(&limits).map(|(name, limit)| space(name, *limit, 0)).collect();
            let segment = 1_000;
            let total: u64 = limits.iter().sum();
            for _ in 0..total / 2 / segment {
                let chosen = choose(&spaces);
                spaces[chosen].taken_bytes += segment;
            }
            // No device is ahead of the others by more than one segment.
            let filled = |space: &DeviceSpace<'_>, bytes: u64|
                u128::from(bytes) * u128::from(total) / u128::from(space.limit_bytes);
            let least = spaces.iter().map(|space| filled(space, space.taken_bytes)).min().unwrap();
            for space in &spaces {
                prop_assert!(filled(space, space.taken_bytes.saturating_sub(segment)) <= least);
            }
        }
    }
}
