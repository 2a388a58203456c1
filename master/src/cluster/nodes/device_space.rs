use cairn_proto::wire::Device;

/// The capacity and free space of one node's devices.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[allow(clippy::struct_field_names, reason = "names end in their unit")]
pub(super) struct DeviceSpace {
    /// Total capacity of all devices.
    pub(super) limit_bytes: u64,
    /// Total free space on all devices.
    pub(super) free_bytes: u64,
    /// The largest free space on a single device. A chunk must fit on one device.
    pub(super) largest_bytes: u64,
}

impl DeviceSpace {
    /// Computes the space on `devices` after subtracting the node's `reserved_bytes`.
    pub(super) fn of(devices: &[Device], reserved_bytes: u64) -> Self {
        let mut room = Self::default();
        for (device, reserved_bytes) in devices.iter().zip(shares(devices, reserved_bytes)) {
            let free_bytes = free(device).saturating_sub(reserved_bytes);
            room.limit_bytes = room.limit_bytes.saturating_add(device.limit_bytes);
            room.free_bytes = room.free_bytes.saturating_add(free_bytes);
            room.largest_bytes = room.largest_bytes.max(free_bytes);
        }
        room
    }
}

/// Sets each device's `reserved_bytes` to its share of the node's reservation.
pub(super) fn reserve(devices: &mut [Device], reserved_bytes: u64) {
    let shares: Vec<u64> = shares(devices, reserved_bytes).collect();
    for (device, share) in devices.iter_mut().zip(shares) {
        device.reserved_bytes = share;
    }
}

/// Splits a node's reservation among its devices in proportion to their free space, because the node chooses a chunk's
/// device by free space. The rounding remainder goes to the first device.
fn shares(devices: &[Device], reserved_bytes: u64) -> impl Iterator<Item = u64> {
    let all_free = devices.iter().map(|device| u128::from(free(device))).sum::<u128>().max(1);
    let part = move |device: &Device| {
        let part = u128::from(reserved_bytes) * u128::from(free(device)) / all_free;
        u64::try_from(part).expect("a share never exceeds the reservation")
    };
    let rest = reserved_bytes - devices.iter().map(part).sum::<u64>();
    let rests = std::iter::once(rest).chain(std::iter::repeat(0));
    devices.iter().map(part).zip(rests).map(|(part, rest)| part + rest)
}

fn free(device: &Device) -> u64 {
    device.limit_bytes.saturating_sub(device.used_bytes)
}

#[cfg(test)]
mod tests {
    use cairn_proto::wire::Device;
    use proptest::prelude::{any, prop_assert, prop_assert_eq, proptest};

    use super::{DeviceSpace, free, reserve};

    fn device((limit_bytes, used_bytes): (u64, u64)) -> Device {
        Device { limit_bytes, used_bytes, reserved_bytes: 7, ..Device::default() }
    }

    fn reserved(devices: &[(u64, u64)], bytes: u64) -> Vec<u64> {
        let mut devices: Vec<Device> = devices.iter().copied().map(device).collect();
        reserve(&mut devices, bytes);
        devices.iter().map(|device| device.reserved_bytes).collect()
    }

    #[test]
    fn reservation_is_split_in_proportion_to_free_space() {
        assert_eq!(reserved(&[(100, 40)], 20), [20]);
        assert_eq!(reserved(&[(100, 40), (100, 70), (50, 60)], 30), [20, 10, 0]);
        assert_eq!(reserved(&[(100, 100), (50, 50)], 8), [8, 0]);
        assert!(reserved(&[], 8).is_empty());
    }

    #[test]
    fn largest_free_space_is_computed_per_device() {
        let room = DeviceSpace::of(&[(100, 40), (100, 70)].map(device), 30);
        assert_eq!(room, DeviceSpace { limit_bytes: 200, free_bytes: 60, largest_bytes: 40 });
    }

    proptest! {
        #[test]
        fn shares_sum_to_reservation_and_fit_their_devices(
            devices in proptest::collection::vec((any::<u64>(), any::<u64>()), 1..9),
            bytes: u64,
        ) {
            let mut all: Vec<Device> = devices.into_iter().map(device).collect();
            reserve(&mut all, bytes);
            let sum: u128 = all.iter().map(|device| u128::from(device.reserved_bytes)).sum();
            prop_assert_eq!(sum, u128::from(bytes));
            let free_in_all: u128 = all.iter().map(|device| u128::from(free(device))).sum();
            if u128::from(bytes) <= free_in_all {
                // The first device gets the rounding remainder, which is less than one byte per device.
                let excess = all.iter().map(|device| device.reserved_bytes.saturating_sub(free(device))).max();
                prop_assert!(excess.unwrap_or(0) <= all.len() as u64);
            }
        }
    }
}
