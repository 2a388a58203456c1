use crate::ids::BlobId;

const NANOSECONDS_PER_MILLISECOND: u64 = 1_000_000;

/// A file's `ctime`: the time of its last commit, rename or attribute change, in nanoseconds since 1970.
///
/// The masters increase it with every change to the file, even if the clock goes back, so it also serves as a version.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct ChangeTime(pub u64);

impl ChangeTime {
    /// Returns the end of the millisecond `unix_ms`. Rounding up keeps it from preceding an `mtime` of the same moment.
    #[must_use]
    pub const fn at(unix_ms: u64) -> Self {
        Self(unix_ms.saturating_add(1).saturating_mul(NANOSECONDS_PER_MILLISECOND) - 1)
    }

    /// Returns a blob's commit time, taken from the timestamp in its id.
    #[must_use]
    pub fn of_blob(blob: BlobId) -> Self {
        // A version 7 UUID begins with 48 bits of milliseconds.
        Self::at(blob.as_bytes()[..6].iter().fold(0, |unix_ms, byte| unix_ms << 8 | u64::from(*byte)))
    }

    /// Returns this time, raised if necessary to be strictly later than `previous`.
    #[must_use]
    pub fn after(self, previous: Self) -> Self {
        self.max(Self(previous.0.saturating_add(1)))
    }
}

#[cfg(test)]
mod tests {
    use super::ChangeTime;
    use crate::ids::BlobId;

    #[test]
    fn change_time_advances_even_if_the_clock_does_not() {
        let previous = ChangeTime::at(2_000);
        assert_eq!(previous, ChangeTime(2_000_999_999));
        assert_eq!(ChangeTime::at(3_000).after(previous), ChangeTime::at(3_000));
        for unix_ms in [1_000, 2_000] {
            assert_eq!(ChangeTime::at(unix_ms).after(previous), ChangeTime(2_001_000_000));
        }
    }

    #[test]
    fn blob_id_gives_the_commit_time() {
        // The example UUID from RFC 9562.
        let blob: BlobId = "017f22e2-79b0-7cc3-98c4-dc0c0c07398f".parse().unwrap();
        assert_eq!(ChangeTime::of_blob(blob), ChangeTime::at(1_645_557_742_000));
    }
}
