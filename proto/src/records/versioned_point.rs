//! The past state that consists of object versions.

/// No log reaches this index.
const FIRST_INDEX: u64 = 1 << 62;

/// The state in which each object has the version that was current at one time. It needs no history, and takes the place
/// of a log index in requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[doc(hidden)]
pub struct VersionedPoint {
    /// Milliseconds since 1970, by the cluster's date.
    pub at_ms: u64,
}

impl VersionedPoint {
    /// Returns `None` if `index` is a log index.
    #[must_use]
    pub fn of_index(index: u64) -> Option<Self> {
        index.checked_sub(FIRST_INDEX).filter(|at_ms| *at_ms < FIRST_INDEX).map(|at_ms| Self { at_ms })
    }

    #[must_use]
    pub fn index(self) -> u64 {
        FIRST_INDEX + self.at_ms.min(FIRST_INDEX - 1)
    }
}
