//! The kernel's byte counters of a block device and of the loopback interface.

use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use cairn_tests::fuse::notice;
use cairn_tests::wait;
use nix::sys::stat::{major, minor};

use super::system_error::SystemError;

/// Size of a sector in a block device's `stat` file, regardless of the hardware's sector size.
const SECTOR_BYTES: u64 = 512;
/// Indexes of the sector counts in a block device's `stat` file.
const READ_SECTORS_FIELD: usize = 2;
const WRITTEN_SECTORS_FIELD: usize = 6;
/// A device is idle if it transfers at most `IDLE_LIMIT_BYTES` in this time. The limit allows for logs and heartbeats.
const IDLE_PERIOD: Duration = Duration::from_millis(200);
const IDLE_LIMIT_BYTES: u64 = 512 << 10;
/// Timeout for background work such as compaction to finish.
const IDLE_TIMEOUT: Duration = Duration::from_mins(1);

/// The bytes that a block device has read and written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct DeviceBytes {
    pub(super) read: u64,
    pub(super) written: u64,
}

impl DeviceBytes {
    pub(super) fn since(self, earlier: Self) -> Self {
        Self { read: self.read.saturating_sub(earlier.read), written: self.written.saturating_sub(earlier.written) }
    }

    fn parse(stat: &str) -> Option<Self> {
        let bytes = |field| stat.split_whitespace().nth(field)?.parse::<u64>().ok()?.checked_mul(SECTOR_BYTES);
        Some(Self { read: bytes(READ_SECTORS_FIELD)?, written: bytes(WRITTEN_SECTORS_FIELD)? })
    }
}

/// The block device that stores the data of the measured systems.
#[derive(Debug)]
pub(super) struct BlockDevice {
    stat_file: PathBuf,
}

impl BlockDevice {
    /// Returns the device that stores `directory`, or `None` if the file system reports no block device, as tmpfs,
    /// overlayfs and Btrfs do.
    pub(super) fn of(directory: &Path) -> Result<Option<Self>, SystemError> {
        let failed = |error: io::Error| SystemError::failed(directory.display().to_string(), &error);
        let device = fs::metadata(directory).map_err(failed)?.dev();
        let stat_file = PathBuf::from(format!("/sys/dev/block/{}:{}/stat", major(device), minor(device)));
        Ok(stat_file.try_exists().map_err(failed)?.then_some(Self { stat_file }))
    }

    /// Flushes dirty pages, waits until the device is idle and returns its counters. Prints a notice and returns the
    /// current counters if the device is still busy after `IDLE_TIMEOUT`.
    pub(super) fn bytes_when_idle(&self) -> Result<DeviceBytes, SystemError> {
        let mut detector = IdleDetector::new(self.flushed_bytes()?, Instant::now());
        let idle = wait::within(IDLE_TIMEOUT, || match self.flushed_bytes() {
            Ok(bytes) => detector.is_idle(bytes, Instant::now()).then_some(Ok(bytes)),
            Err(error) => Some(Err(error)),
        });
        idle.unwrap_or_else(|| {
            notice("the disk did not become idle; its counters may include other programs or omit background work");
            self.flushed_bytes()
        })
    }

    /// Flushes first, because the counters do not show a compaction that has only filled the page cache so far.
    fn flushed_bytes(&self) -> Result<DeviceBytes, SystemError> {
        nix::unistd::sync();
        read_counter(&self.stat_file, DeviceBytes::parse)
    }
}

/// Detects an `IDLE_PERIOD` without significant transfers in a series of samples.
struct IdleDetector {
    period_start: Instant,
    bytes_at_start: DeviceBytes,
}

impl IdleDetector {
    fn new(bytes: DeviceBytes, now: Instant) -> Self {
        Self { period_start: now, bytes_at_start: bytes }
    }

    fn is_idle(&mut self, bytes: DeviceBytes, now: Instant) -> bool {
        let transferred = bytes.since(self.bytes_at_start);
        if transferred.read + transferred.written > IDLE_LIMIT_BYTES {
            *self = Self::new(bytes, now);
        }
        now - self.period_start >= IDLE_PERIOD
    }
}

/// Returns the bytes that passed the loopback interface in the network namespace of the process `pid`.
pub(super) fn loopback_bytes(pid: u32) -> Result<u64, SystemError> {
    let received = |text: &str| text.split_once(" lo:")?.1.split_whitespace().next()?.parse().ok();
    read_counter(Path::new(&format!("/proc/{pid}/net/dev")), received)
}

fn read_counter<T>(file: &Path, parse: impl FnOnce(&str) -> Option<T>) -> Result<T, SystemError> {
    let text = fs::read_to_string(file).map_err(|error| SystemError::failed(file.display().to_string(), &error))?;
    parse(&text).ok_or_else(|| SystemError::failed(format!("cannot parse {}", file.display()), &text))
}

#[cfg(test)]
mod tests {
    use super::{BlockDevice, DeviceBytes, IDLE_LIMIT_BYTES, IDLE_PERIOD, IdleDetector};
    use std::path::Path;
    use std::time::Instant;

    #[test]
    fn parses_read_and_written_sectors() {
        let stat = "     10     1     2000     5     20     2     6000     7     0     9     12\n";
        assert_eq!(DeviceBytes::parse(stat), Some(DeviceBytes { read: 1_024_000, written: 3_072_000 }));
        assert_eq!(DeviceBytes::parse("10 1 2000 5"), None);
    }

    #[test]
    fn file_system_without_block_device_has_no_counters() {
        assert!(BlockDevice::of(Path::new("/proc")).unwrap().is_none());
    }

    #[test]
    fn transfer_above_the_limit_restarts_the_idle_period() {
        let (start, bytes) = (Instant::now(), |read, written| DeviceBytes { read, written });
        let mut detector = IdleDetector::new(bytes(0, 0), start);
        assert!(!detector.is_idle(bytes(0, 0), start + IDLE_PERIOD / 2));
        assert!(!detector.is_idle(bytes(1, IDLE_LIMIT_BYTES), start + IDLE_PERIOD));
        assert!(detector.is_idle(bytes(1, 2 * IDLE_LIMIT_BYTES), start + 2 * IDLE_PERIOD));
    }
}
