//! Detection of stalls of the test machine, so that the checker does not blame the cluster for them.

use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use super::client::Client;
use super::event::{Event, Fault};
use super::fault_plan::FaultKind;
use crate::wait;

const PROBE_PAUSE: Duration = Duration::from_millis(250);
/// Duration of one probe (a pause and a small synced write) that counts as a stall. Masters lose their lease at about
/// this delay.
const STALL_THRESHOLD: Duration = Duration::from_secs(2);

pub(super) fn record_stalls(client: &Client, directory: &Path, stop: &AtomicBool) {
    let file = tempfile::tempfile_in(directory).expect("cannot create the probe file");
    while !stop.load(Ordering::Acquire) {
        let start = client.clock().now();
        wait::pause(PROBE_PAUSE);
        file.write_all_at(b"probe", 0).and_then(|()| file.sync_data()).expect("cannot write the probe file");
        let span = client.clock().since(start);
        if span.duration() >= STALL_THRESHOLD {
            let stall = Fault { kind: FaultKind::MachineStall, target: String::new(), has_spare_nodes: false, span };
            client.record(&Event::Fault(stall));
        }
    }
}
