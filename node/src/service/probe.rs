//! The speed probe, with which the elected master compares the links and disks of its nodes.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cairn_proto::{Refusal, wire};
use tokio::time::{Instant, timeout};

use crate::device_set::DeviceSet;
use crate::store::Durability;

const RECORD: &str = "probe";
/// Maximum wait for the sync. The response must arrive before the master's timeout, which would blame the link.
const SYNC_WAIT_LIMIT: Duration = Duration::from_secs(1);

/// Measures a synced write to every device, and returns its duration with the request's payload. Omits the
/// write if a disk may be asleep: the probe must neither wake it, nor count its waking as slowness.
pub(super) async fn respond(devices: &Arc<DeviceSet>, echo: Bytes) -> Result<wire::GetStatsResponse, Refusal> {
    let start = Instant::now();
    let is_sync_skipped = !devices.online().iter().all(|device| device.is_awake());
    if !is_sync_skipped
        && let Ok(written) =
            timeout(SYNC_WAIT_LIMIT, devices.put_system_record(RECORD, Bytes::new(), Durability::Synced)).await
    {
        written?;
    }
    let sync_micros = u64::try_from(start.elapsed().as_micros()).unwrap_or(u64::MAX);
    Ok(wire::GetStatsResponse {
        probe: Some(wire::ProbeResult { echo, sync_micros, is_sync_skipped }),
        ..Default::default()
    })
}
