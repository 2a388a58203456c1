//! Detection of a device's failure, also while the node is idle.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout, timeout_at};

use crate::device_set::OnlineDevice;
use crate::devices::{DeviceError, HANG_TIMEOUT, Probe, describe_hang};
use crate::disk_sleep::DiskSleep;
use crate::store::Store;

/// Interval between measurements of the free space while the device is in use or full, and between looks at a check
/// that is late.
const TICK: Duration = Duration::from_millis(250);
/// Interval between rounds. Each probes the disk, unless it may sleep, and measures the free space.
const ROUND_INTERVAL: Duration = Duration::from_secs(2);
/// Number of rounds for which a store may refuse writes although its disk has space. RocksDB retries some errors every
/// 5 s. Others, such as a log file that it could not create, end only when the store is opened again.
const REFUSING_ROUNDS_LIMIT: u32 = 5;

/// Checks the device until it fails or hangs, and returns the cause.
pub(super) async fn watch(device: &Arc<OnlineDevice>, probe: &Arc<Probe>, disk_sleep: Option<&DiskSleep>) -> String {
    let (mut activity, mut round_due) = (device.activity.subscribe(), Instant::now() + ROUND_INTERVAL);
    let (mut was_used, mut was_waiting, mut refusing_rounds) = (true, false, 0);
    loop {
        let is_busy = was_used || *activity.borrow() > 0 || device.refuses_writes().is_some();
        if is_busy || timeout_at(round_due, activity.changed()).await.is_ok() {
            sleep(TICK).await;
        }
        // The store caches its statistics for a tick, so another measurement follows the last operation.
        was_used = activity.has_changed().unwrap_or(false);
        let is_round = Instant::now() >= round_due;
        let mut round = None;
        if is_round {
            // The caches serve a request within microseconds, so a disk with operations in two rounds is in use.
            let is_waiting = *activity.borrow() > 0;
            let is_in_use = std::mem::replace(&mut was_waiting, is_waiting) && is_waiting;
            round = Some(Round { probe: Arc::clone(probe), disk_sleep: disk_sleep.cloned(), is_in_use });
        }
        match unless_hung(device, probe, check(device, round)).await {
            Err(cause) => return cause,
            Ok(Some(error)) if refusing_rounds == REFUSING_ROUNDS_LIMIT => {
                return format!("the store must be opened again, because it still refuses writes: {error}");
            }
            Ok(Some(_)) => refusing_rounds += 1,
            Ok(None) if is_round => refusing_rounds = 0,
            Ok(None) => {}
        }
        // The check is an operation itself.
        activity.mark_unchanged();
        if is_round {
            round_due = Instant::now() + ROUND_INTERVAL;
        }
    }
}

struct Round {
    probe: Arc<Probe>,
    disk_sleep: Option<DiskSleep>,
    is_in_use: bool,
}

impl Round {
    /// Probes the device, or only checks its mount if its disk may be asleep. Blocks on disk I/O.
    fn run(&self, device: &OnlineDevice) -> Result<(), DeviceError> {
        let disk_sleep = self.disk_sleep.as_ref().filter(|disk_sleep| disk_sleep.applies());
        device.set_may_sleep(disk_sleep.is_some());
        let is_wanted = device.take_probe_request() || self.is_in_use;
        if !is_wanted && disk_sleep.is_some_and(|disk_sleep| device.probe_age() < disk_sleep.probe_interval) {
            return self.probe.check_mount();
        }
        self.probe.check().map(|()| device.record_probe())
    }
}

/// Runs the round, if any, and measures the free space. Waits for each kind of the device's threads. A round returns
/// the result of [`Store::retry_writes`].
async fn check(device: &Arc<OnlineDevice>, round: Option<Round>) -> Result<Option<String>, String> {
    let is_round = round.is_some();
    if let Some(round) = round {
        let probed = Arc::clone(device);
        let checked = device.run_blocking(move |_| Ok(round.run(&probed))).await.map_err(|error| error.to_string())?;
        checked.map_err(|error| error.to_string())?;
    }
    // No other caller waits for a system record that is stuck in the writer thread.
    drop(device.system_record_lock.lock().await);
    let retry = device.run(|store| async move { if is_round { store.retry_writes().await } else { Ok(None) } });
    retry.await.map_err(|error| error.to_string())
}

async fn unless_hung<T>(
    device: &OnlineDevice,
    probe: &Probe,
    check: impl Future<Output = Result<T, String>>,
) -> Result<T, String> {
    let wake_time = if device.may_sleep() { DiskSleep::WAKE_TIME } else { Duration::ZERO };
    let (mut check, mut detector) = (pin!(check), HangDetector { wake_time, ..HangDetector::default() });
    loop {
        if let Ok(checked) = timeout(TICK, &mut check).await {
            device.set_stalled(false);
            return checked;
        }
        let progress =
            DiskProgress { store_syncs: device.in_memory(Store::syncs), disk_writes: probe.completed_writes() };
        match detector.tick(TICK, progress) {
            Verdict::Hung(waited) => return Err(describe_hang(waited)),
            verdict => device.set_stalled(verdict == Verdict::Stalled),
        }
    }
}

/// Time without progress after which new segments avoid a device.
const STALL_TIMEOUT: Duration = Duration::from_secs(1);
/// Time without a sync of the store after which a disk counts as hung although it completes other writes.
const STARVATION_TIMEOUT: Duration = Duration::from_mins(2);

/// Counters that advance while a disk works.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct DiskProgress {
    pub(super) store_syncs: u64,
    pub(super) disk_writes: Option<u64>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Verdict {
    Busy,
    Stalled,
    /// Holds the time without progress.
    Hung(Duration),
}

/// Distinguishes a busy disk from a hung one while a probe is outstanding. It adds up ticks instead of reading a
/// clock, so a pause of the whole process does not count.
#[derive(Debug, Default)]
pub(super) struct HangDetector {
    /// The time that a disk which may be asleep gets instead of [`HANG_TIMEOUT`].
    wake_time: Duration,
    seen: DiskProgress,
    without_sync: Duration,
    without_write: Duration,
}

impl HangDetector {
    pub(super) fn tick(&mut self, interval: Duration, progress: DiskProgress) -> Verdict {
        let has_synced = progress.store_syncs != self.seen.store_syncs;
        let has_written = has_synced || progress.disk_writes != self.seen.disk_writes;
        self.seen = progress;
        self.without_sync = if has_synced { Duration::ZERO } else { self.without_sync + interval };
        self.without_write = if has_written { Duration::ZERO } else { self.without_write + interval };
        if self.without_write >= HANG_TIMEOUT.max(self.wake_time) || self.without_sync >= STARVATION_TIMEOUT {
            Verdict::Hung(self.without_sync)
        } else if self.without_sync >= STALL_TIMEOUT {
            Verdict::Stalled
        } else {
            Verdict::Busy
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{DiskProgress, HangDetector, Verdict};

    /// Returns the second of the first hour in which the disk is declared hung.
    fn hung_at(progress: impl Fn(u64) -> DiskProgress) -> Option<u64> {
        let mut detector = HangDetector::default();
        (1..3_600).find(|second| matches!(detector.tick(Duration::from_secs(1), progress(*second)), Verdict::Hung(_)))
    }

    #[test]
    fn disk_without_progress_is_hung() {
        assert_eq!(hung_at(|_| DiskProgress::default()), Some(15));
        assert_eq!(hung_at(|second| DiskProgress { store_syncs: 0, disk_writes: Some(second.min(40)) }), Some(55));
    }

    #[test]
    fn sleeping_disk_is_hung_once_its_time_to_wake_has_passed() {
        let mut detector = HangDetector { wake_time: super::DiskSleep::WAKE_TIME, ..HangDetector::default() };
        let mut tick = |seconds| detector.tick(Duration::from_secs(seconds), DiskProgress::default());
        assert_eq!([tick(29), tick(1)], [Verdict::Stalled, Verdict::Hung(Duration::from_secs(30))]);
    }

    #[test]
    fn disk_with_slow_syncs_is_never_hung() {
        assert_eq!(hung_at(|second| DiskProgress { store_syncs: second / 14, disk_writes: None }), None);
        assert_eq!(hung_at(|second| DiskProgress { store_syncs: second / 100, disk_writes: Some(second) }), None);
    }

    #[test]
    fn writes_of_other_processes_only_delay_the_verdict() {
        assert_eq!(hung_at(|second| DiskProgress { store_syncs: 0, disk_writes: Some(second) }), Some(120));
    }
}
