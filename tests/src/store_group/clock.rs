use cairn_master::store::LogWriting;
use tempfile::TempDir;
use tokio::runtime::{Builder, Runtime};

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
