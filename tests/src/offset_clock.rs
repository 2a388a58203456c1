//! A wall clock that a test can shift while the process under test is running.

use std::fs;
use std::path::{Path, PathBuf};

use cairn_master::clock::{Clock, SystemClock, WallClock};
use tokio::time::Instant;

/// The system clock with a wall clock offset, in milliseconds, that is read from a file on every call.
#[derive(Debug, Clone)]
pub struct OffsetClock {
    offset: PathBuf,
}

impl OffsetClock {
    /// Creates a clock that reads its offset from the file `offset`, which must exist.
    #[must_use]
    pub fn new(offset: PathBuf) -> Self {
        Self { offset }
    }

    /// Atomically sets the offset of every clock that reads the file `offset`.
    ///
    /// # Panics
    /// Panics if the file cannot be written.
    pub fn set(offset: &Path, milliseconds: i64) {
        let new = offset.with_extension("new");
        fs::write(&new, milliseconds.to_string()).expect("failed to write to the test directory");
        fs::rename(&new, offset).expect("failed to write to the test directory");
    }

    fn offset_ms(&self) -> i64 {
        let text = fs::read_to_string(&self.offset).expect("failed to read the clock offset file");
        text.parse().expect("the clock offset file does not contain a number")
    }
}

impl WallClock for OffsetClock {
    fn unix_ms(&self) -> u64 {
        SystemClock.unix_ms().saturating_add_signed(self.offset_ms())
    }
}

impl Clock for OffsetClock {
    fn now(&self) -> Instant {
        SystemClock.now()
    }
}

#[cfg(test)]
mod tests {
    use cairn_master::clock::{SystemClock, WallClock};

    use super::OffsetClock;

    const HOUR_MS: u64 = 3_600_000;

    #[test]
    fn clock_follows_the_offset_file() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("offset");
        let clock = OffsetClock::new(file.clone());
        let before = SystemClock.unix_ms();
        OffsetClock::set(&file, 3_600_000);
        assert!(clock.unix_ms() >= before + HOUR_MS);
        OffsetClock::set(&file, -3_600_000);
        assert!(clock.unix_ms() <= SystemClock.unix_ms() - HOUR_MS);
    }
}
