//! Disks that need time to wake, emulated by a preloaded library.

use std::path::PathBuf;
use std::time::Duration;

use crate::preload::Preload;

/// The disks of the processes that preload [`Self::library`]. They are awake at first.
#[derive(Debug)]
pub struct SleepingDisks {
    preload: Preload,
    sleeps: u32,
}

impl SleepingDisks {
    /// Emulates disks that hold the `files` of a shell pattern, whose `*` also matches a slash.
    #[must_use]
    pub fn new(files: &str, wake_time: Duration) -> Self {
        let options = [format!("-DFILES=\"{files}\""), format!("-DWAKE_SECONDS={}", wake_time.as_secs())];
        Self { preload: Preload::compile(include_str!("sleeping_disks/spin_up.c"), &options), sleeps: 0 }
    }

    /// Returns the value for `LD_PRELOAD`.
    #[must_use]
    pub fn library(&self) -> PathBuf {
        self.preload.library()
    }

    /// Makes the next read or sync of each process wait for the wake time.
    pub fn spin_down(&mut self) {
        self.sleeps += 1;
        self.preload.mark("sleep", &self.sleeps.to_string());
    }
}
