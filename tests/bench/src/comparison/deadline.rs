use std::time::{Duration, Instant};

/// The time at which a benchmark row stops and reports the work done so far.
#[derive(Debug, Clone, Copy)]
pub(super) struct Deadline(Instant);

impl Deadline {
    pub(super) fn after(limit: Duration) -> Self {
        Self(Instant::now() + limit)
    }

    pub(super) fn has_passed(self) -> bool {
        Instant::now() >= self.0
    }
}
