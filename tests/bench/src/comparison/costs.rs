//! Resource usage of a benchmark row: CPU time, memory and disk writes, read from `/proc`.

use std::fs;
use std::time::Duration;

use cairn_tests::process::Process;
use serde::Serialize;

use super::io_counters::DeviceBytes;
use super::system_under_test::Daemon;
use crate::cpu_time;

/// The value for `/proc/<pid>/clear_refs` that resets the peak resident set size.
const RESET_PEAK_RSS: &str = "5";

/// Resource usage of one benchmark row.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize)]
pub struct ResourceUsage {
    /// CPU time of the daemons and of the benchmark process.
    pub processor_s: f64,
    /// Sum of the daemons' peak resident memory, or zero for a system without daemons.
    pub peak_mib: f64,
    /// Bytes written to disk per user byte. `None` for rows that do not write.
    pub written_per_byte: Option<f64>,
    /// Bytes that the block device wrote per user byte, including the file system's journal and background work after
    /// the row. `None` if they were not counted.
    pub device_written_per_byte: Option<f64>,
    /// Bytes that the block device read per user byte. `None` if they were not counted.
    pub device_read_per_byte: Option<f64>,
}

impl ResourceUsage {
    /// Records that the block device transferred `device_bytes` for `user_bytes` of user data.
    pub(super) fn set_device_bytes(&mut self, device_bytes: DeviceBytes, user_bytes: u64) {
        let per_byte = |bytes| (user_bytes > 0).then(|| count(bytes) / count(user_bytes));
        self.device_written_per_byte = per_byte(device_bytes.written);
        self.device_read_per_byte = per_byte(device_bytes.read);
    }
}

/// A measurement of resource usage from the start of a row to its end.
pub(super) struct UsageMeter {
    daemons: Vec<(Process, Duration, u64)>,
    own_time: Duration,
    own_written_bytes: u64,
}

impl UsageMeter {
    pub(super) fn start(daemons: &[Daemon]) -> Self {
        let processes = daemons.iter().map(|daemon| daemon.process);
        for process in processes.clone() {
            // If the reset fails, the peak covers the process's whole lifetime, which can only overestimate.
            fs::write(format!("/proc/{}/clear_refs", process.id()), RESET_PEAK_RSS).ok();
        }
        let counted = processes.map(|process| (process, cpu_time::of(&[process]), written_bytes(process).unwrap_or(0)));
        Self {
            daemons: counted.collect(),
            own_time: cpu_time::of_current_process(),
            own_written_bytes: own_written_bytes(),
        }
    }

    /// Returns the resource usage since `start`. `user_bytes` is the amount that the row wrote, if any.
    ///
    /// The benchmark's own writes count only for a system without daemons, because daemons write the same bytes again.
    pub(super) fn stop(self, user_bytes: Option<u64>) -> ResourceUsage {
        let mut time = cpu_time::of_current_process().saturating_sub(self.own_time);
        let (mut written, mut peak_kib) = (0, 0);
        for (process, time_before, written_before) in &self.daemons {
            time += cpu_time::of(&[*process]).saturating_sub(*time_before);
            written += written_bytes(*process).unwrap_or(0).saturating_sub(*written_before);
            peak_kib += peak_kib_of(*process).unwrap_or(0);
        }
        if self.daemons.is_empty() {
            written = own_written_bytes().saturating_sub(self.own_written_bytes);
        }
        let written_per_byte = user_bytes.filter(|bytes| *bytes > 0).map(|bytes| count(written) / count(bytes));
        ResourceUsage {
            processor_s: time.as_secs_f64(),
            peak_mib: count(peak_kib) / 1024.0,
            written_per_byte,
            ..ResourceUsage::default()
        }
    }
}

/// Converts a count to `f64`. The conversion is exact for the counts in a benchmark.
#[allow(clippy::cast_precision_loss, reason = "the byte and file counts of a row are far below 2^52")]
pub(super) fn count(number: u64) -> f64 {
    number as f64
}

fn own_written_bytes() -> u64 {
    written_bytes(Process::new(std::process::id())).unwrap_or(0)
}

/// Returns the bytes that `process` has written to storage. The kernel counts a page when it becomes dirty.
fn written_bytes(process: Process) -> Option<u64> {
    let io = fs::read_to_string(format!("/proc/{}/io", process.id())).ok()?;
    io.lines().find_map(|line| line.strip_prefix("write_bytes: "))?.parse().ok()
}

fn peak_kib_of(process: Process) -> Option<u64> {
    process.status_field("VmHWM:")?.strip_suffix("kB")?.trim().parse().ok()
}

#[cfg(test)]
mod tests {
    use super::{Daemon, DeviceBytes, ResourceUsage, UsageMeter};
    use cairn_tests::process::Process;
    use std::io::{BufRead, BufReader, Write};
    use std::process::{Command, Stdio};

    #[test]
    fn device_bytes_are_divided_by_user_bytes() {
        let (mut usage, device_bytes) = (ResourceUsage::default(), DeviceBytes { read: 50, written: 150 });
        usage.set_device_bytes(device_bytes, 0);
        assert_eq!(usage, ResourceUsage::default());
        usage.set_device_bytes(device_bytes, 100);
        assert_eq!((usage.device_written_per_byte, usage.device_read_per_byte), (Some(1.5), Some(0.5)));
    }

    #[test]
    fn usage_includes_daemons() {
        let directory = tempfile::tempdir().unwrap();
        let work = "read go; dd if=/dev/zero of=$0/file bs=1M count=8 conv=fsync; i=0; \
                    while [ $i -lt 20000 ]; do i=$((i+1)); done; echo done; read end";
        let mut child = Command::new("bash")
            .args(["-c", work, directory.path().to_str().unwrap()])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        let daemon = Daemon { name: "node-1".to_owned(), process: Process::new(child.id()) };
        let meter = UsageMeter::start(&[daemon]);
        let mut input = child.stdin.take().unwrap();
        input.write_all(b"go\n").unwrap();
        let mut line = String::new();
        BufReader::new(child.stdout.take().unwrap()).read_line(&mut line).unwrap();
        let costs = meter.stop(Some(8 << 20));
        drop(input);
        child.wait().unwrap();
        assert!(costs.processor_s > 0.0 && costs.peak_mib > 0.5, "{costs:?}");
        assert!(costs.written_per_byte.is_some(), "{costs:?}");
    }

    #[test]
    fn own_writes_count_if_there_are_no_daemons() {
        let mut file = tempfile::tempfile_in(cairn_tests::binary::profile_directory()).unwrap();
        let meter = UsageMeter::start(&[]);
        file.write_all(&vec![7; 8 << 20]).unwrap();
        file.sync_all().unwrap();
        let costs = meter.stop(Some(8 << 20));
        let written = costs.written_per_byte.unwrap();
        assert!(written >= 1.0, "{costs:?}");
        assert!(costs.peak_mib < f64::EPSILON, "{costs:?}");
        assert_eq!(UsageMeter::start(&[]).stop(None).written_per_byte, None);
    }
}
