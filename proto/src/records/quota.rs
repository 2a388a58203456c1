use bytesize::ByteSize;

use super::StampedEntry;
use crate::{Refusal, RefusalCause, wire};

/// An amount that counts against a quota, or a change of that amount.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Usage {
    /// The size of files without their holes.
    pub bytes: i64,
    /// The number of keys.
    pub keys: i64,
}

impl Usage {
    /// Returns the usage of one key, which is zero if the key has no entry.
    #[must_use]
    pub fn of(entry: Option<&StampedEntry>) -> Self {
        entry.map_or_else(Self::default, |stamped| Self { bytes: saturated(stamped.stored_bytes()), keys: 1 })
    }

    /// Returns the sum of two usages.
    #[must_use]
    pub const fn plus(self, other: Self) -> Self {
        Self { bytes: self.bytes.saturating_add(other.bytes), keys: self.keys.saturating_add(other.keys) }
    }

    /// Returns the difference of two usages.
    #[must_use]
    pub const fn minus(self, other: Self) -> Self {
        Self { bytes: self.bytes.saturating_sub(other.bytes), keys: self.keys.saturating_sub(other.keys) }
    }
}

impl wire::Quota {
    /// Returns the limits that apply now. A quota applies only once the existing keys are counted.
    #[must_use]
    pub fn active_limits(&self) -> wire::QuotaLimits {
        self.limits.filter(|_| self.counted).unwrap_or_default()
    }

    /// Fails if the usage would exceed a limit after `change`. A change that does not grow is always allowed.
    pub fn check(&self, change: Usage) -> Result<(), Refusal> {
        let exceeded = |used: u64, amount: i64, limit: Option<u64>| {
            limit.filter(|limit| amount > 0 && used.saturating_add_signed(amount) > *limit)
        };
        let (limits, size) = (self.active_limits(), |bytes: u64| ByteSize::b(bytes).display().iec());
        let why = if let Some(limit) = exceeded(self.used_keys, change.keys, limits.keys) {
            format!("the limit is {limit} keys, and {} exist", self.used_keys)
        } else if let Some(limit) = exceeded(self.used_bytes, change.bytes, limits.bytes) {
            let (used, needed) = (size(self.used_bytes), size(change.bytes.unsigned_abs()));
            format!("the limit is {}, {used} are used, and {needed} more are needed", size(limit))
        } else {
            return Ok(());
        };
        Err(RefusalCause::QuotaExceeded.refusal(&format!(" for prefix {:?}: {why}", self.prefix)))
    }
}

/// Converts a size or a limit to the signed type of the counters.
#[must_use]
pub fn saturated(amount: u64) -> i64 {
    i64::try_from(amount).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::{Usage, wire};

    #[test]
    fn only_growth_beyond_an_active_limit_is_refused() {
        let limits = Some(wire::QuotaLimits { bytes: Some(100), keys: Some(2) });
        let quota = wire::Quota { prefix: "a/".into(), limits, counted: true, used_bytes: 90, used_keys: 3 };
        assert_eq!(quota.check(Usage { bytes: 10, keys: 0 }), Ok(()));
        assert_eq!(quota.check(Usage { bytes: -1, keys: -1 }), Ok(()));
        for change in [Usage { bytes: 11, keys: -1 }, Usage { bytes: -5, keys: 1 }] {
            assert!(quota.check(change).unwrap_err().is_quota_exceeded());
            assert_eq!(wire::Quota { counted: false, ..quota.clone() }.check(change), Ok(()));
        }
    }
}
