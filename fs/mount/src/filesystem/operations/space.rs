//! The figures of `statfs`: the cluster's capacity, narrowed by the quotas that cover the mount.

use cairn_proto::wire::Quota;

use crate::filesystem::store::Capacity;

/// The size and usage of a mount, in logical bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Space {
    pub(crate) total_bytes: u64,
    /// The part of `total_bytes` that is not used.
    pub(crate) unused_bytes: u64,
    /// The bytes that can be written, which is less if the cluster has less free space than the quota.
    pub(crate) available_bytes: u64,
    pub(crate) keys: u64,
    /// The number of keys that can be added, if a quota limits it.
    pub(crate) available_keys: Option<u64>,
}

impl Space {
    /// Uses the quota with the fewest bytes left, and the one with the fewest keys left.
    pub(super) fn of(cluster: Capacity, quotas: &[Quota]) -> Self {
        let bytes_left =
            |quota: &Quota| quota.active_limits().bytes.map(|limit| (limit.saturating_sub(quota.used_bytes), limit));
        let keys_left =
            |quota: &Quota| Some((quota.active_limits().keys?.saturating_sub(quota.used_keys), quota.used_keys));
        let (unused_bytes, total_bytes) =
            quotas.iter().filter_map(bytes_left).min().unwrap_or((cluster.free_bytes, cluster.total_bytes));
        let tightest = quotas.iter().filter_map(keys_left).min();
        let keys =
            tightest.map(|(_, used)| used).or(quotas.last().filter(|quota| quota.counted).map(|quota| quota.used_keys));
        Self {
            total_bytes,
            unused_bytes,
            available_bytes: unused_bytes.min(cluster.free_bytes),
            keys: keys.unwrap_or(cluster.keys),
            available_keys: tightest.map(|(left, _)| left),
        }
    }
}

#[cfg(test)]
mod tests {
    use cairn_proto::wire::{Quota, QuotaLimits};

    use super::{Capacity, Space};

    fn quota(bytes: Option<u64>, keys: Option<u64>, used: u64) -> Quota {
        Quota {
            limits: Some(QuotaLimits { bytes, keys }),
            counted: true,
            used_bytes: used,
            used_keys: used,
            ..Quota::default()
        }
    }

    #[test]
    fn s71_quota_is_shown_even_if_the_cluster_has_less_space() {
        let of = |quotas: &[Quota]| {
            let space = Space::of(Capacity { total_bytes: 100, free_bytes: 60, keys: 40 }, quotas);
            ([space.total_bytes, space.unused_bytes, space.available_bytes, space.keys], space.available_keys)
        };
        assert_eq!(of(&[]), ([100, 60, 60, 40], None));
        assert_eq!(of(&[quota(Some(1000), None, 5)]), ([1000, 995, 60, 5], None));
        assert_eq!(of(&[quota(Some(30), Some(50), 28), quota(Some(20), None, 5)]), ([30, 2, 2, 28], Some(22)));
    }
}
