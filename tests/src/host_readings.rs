//! A wrong wall clock or little free space for single processes of the unmodified program.

use std::path::PathBuf;

use crate::preload::Preload;
use crate::process::Process;

/// An injector of readings. It must outlive the processes that preload its [library](Self::library).
#[derive(Debug)]
pub struct HostReadings(Preload);

impl HostReadings {
    /// Compiles the library.
    #[must_use]
    pub fn compile() -> Self {
        Self(Preload::compile(include_str!("host_readings/readings.c"), &[]))
    }

    /// Returns the library that a process needs in `LD_PRELOAD`.
    #[must_use]
    pub fn library(&self) -> PathBuf {
        self.0.library()
    }

    /// Sets the offset of the wall clock of `process`, or else of all processes that start later.
    pub fn shift_clock(&self, process: Option<Process>, seconds: i64) {
        self.0.mark(&format!("clock-{}", process.map_or(0, Process::id)), &seconds.to_string());
    }

    /// Sets the free space that `process` finds on every disk, or returns to the true value. No write fails.
    pub fn set_free_bytes(&self, process: Process, bytes: Option<u64>) {
        self.0.mark(&format!("free-{}", process.id()), &bytes.map_or(0, |bytes| bytes.max(1)).to_string());
    }
}
