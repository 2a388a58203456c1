//! Detection of a device's failure, also while the node is idle.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{sleep, timeout};

use super::hang_detector::{DiskProgress, HangDetector, Verdict};
use crate::device_set::OnlineDevice;
use crate::devices::{Probe, describe_hang};
use crate::store::Store;

/// Interval between measurements of the free space, and between looks at a check that is late.
const TICK: Duration = Duration::from_millis(250);
/// Number of measurements from one probe to the next.
const TICKS_PER_PROBE: u32 = 8;

/// Checks the device until it fails or hangs, and returns the cause.
pub(super) async fn watch(device: &Arc<OnlineDevice>, probe: &Arc<Probe>) -> String {
    loop {
        for tick in 1..=TICKS_PER_PROBE {
            sleep(TICK).await;
            let check = check(device, (tick == TICKS_PER_PROBE).then(|| Arc::clone(probe)));
            if let Err(cause) = unless_hung(device, probe, check).await {
                return cause;
            }
        }
    }
}

/// Measures the free space and runs the probe, if any. Waits for each kind of the device's threads.
async fn check(device: &Arc<OnlineDevice>, probe: Option<Arc<Probe>>) -> Result<(), String> {
    if let Some(probe) = probe {
        let checked = device.run_blocking(move |_| Ok(probe.check())).await.map_err(|error| error.to_string())?;
        checked.map_err(|error| error.to_string())?;
    }
    // No other caller waits for a system record that is stuck in the writer thread.
    drop(device.system_record_lock.lock().await);
    device.run(|_| std::future::ready(Ok(()))).await.map_err(|error| error.to_string())
}

async fn unless_hung(
    device: &OnlineDevice,
    probe: &Probe,
    check: impl Future<Output = Result<(), String>>,
) -> Result<(), String> {
    let (mut check, mut detector) = (pin!(check), HangDetector::default());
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
