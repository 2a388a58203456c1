//! The setting that lets idle disks spin down. `DESIGN.md` describes what a node then does differently.

use std::path::PathBuf;
use std::time::Duration;

/// Lets the disks of a node sleep while no request needs them.
#[doc(hidden)]
#[derive(Debug, Clone)]
pub struct DiskSleep {
    /// Time without a sync after which a disk is probed, which wakes it.
    pub probe_interval: Duration,
    /// A path whose existence keeps the disks from sleeping, such as the directory of a master on the same disk.
    pub unless_exists: Option<PathBuf>,
}

impl DiskSleep {
    /// The default of `probe_interval`. It costs a disk 730 starts a year.
    pub const PROBE_INTERVAL: Duration = Duration::from_hours(12);
    /// Time that a disk may take to wake. After that, it counts as hung.
    pub const WAKE_TIME: Duration = Duration::from_secs(30);

    /// Returns true if the disks may sleep now. A disk on which the path cannot be looked up needs a probe. Blocks on
    /// disk I/O unless the kernel has cached the path.
    pub(crate) fn applies(&self) -> bool {
        self.unless_exists.as_ref().is_none_or(|path| matches!(path.try_exists(), Ok(false)))
    }
}
