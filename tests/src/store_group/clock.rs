use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use cairn_master::clock::{Clock, SystemClock, WallClock};
use cairn_master::store::LogWriting;
use tempfile::TempDir;
use tokio::runtime::{Builder, Runtime};
use tokio::time::Instant;

use crate::binary::clusters_directory;

/// Number of worker threads per master when running in real time.
const WORKERS: usize = 2;

/// The time source of a group of masters.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GroupClock {
    /// Real time.
    Real,
    /// Simulated time, which advances when all tasks are idle. The data is on a tmpfs if possible, since no power cuts
    /// are simulated.
    Simulated,
}

impl GroupClock {
    /// Creates a runtime for one master.
    pub(crate) fn runtime(self) -> Runtime {
        let built = match self {
            Self::Real => Builder::new_multi_thread().worker_threads(WORKERS).enable_all().build(),
            Self::Simulated => Builder::new_current_thread().enable_all().start_paused(true).build(),
        };
        built.expect("failed to create a runtime")
    }

    pub(super) fn log_writing(self) -> LogWriting {
        match self {
            Self::Real => LogWriting::Thread,
            Self::Simulated => LogWriting::Inline,
        }
    }

    pub(super) fn create_directory(self) -> TempDir {
        let mut builder = tempfile::Builder::new();
        let created = match self {
            Self::Real => builder.prefix("group-").tempdir_in(clusters_directory()),
            Self::Simulated if std::path::Path::new("/dev/shm").is_dir() => {
                builder.prefix("group-").tempdir_in("/dev/shm")
            }
            Self::Simulated => builder.prefix("group-").tempdir(),
        };
        created.expect("failed to create a directory")
    }
}

/// The date of a simulation. The real one would seem to stand still, so that masters would hand over because of a wrong
/// clock, depending on the speed of this machine.
#[derive(Debug)]
pub(crate) struct SimulatedDate(AtomicU64);

impl SimulatedDate {
    pub(super) fn starting_now() -> Arc<Self> {
        Arc::new(Self(SystemClock.unix_ms().into()))
    }

    pub(crate) fn advance_ms(&self, time_ms: u64) {
        self.0.fetch_add(time_ms, Ordering::Relaxed);
    }
}

impl WallClock for SimulatedDate {
    fn unix_ms(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

impl Clock for SimulatedDate {
    fn now(&self) -> Instant {
        Instant::now()
    }
}
