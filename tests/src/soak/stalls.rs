//! Records the times at which the machine itself stalls, so that the judge does not blame the cluster for them.

use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use super::client::Client;
use super::event::{Event, Fault};
use super::fault_plan::FaultKind;
use crate::wait;

const PROBE_PAUSE: Duration = Duration::from_millis(250);
/// A pause plus one small synchronous write that take this long are a stall. Masters lose their lease at about this delay.
const STALL: Duration = Duration::from_secs(2);

pub(super) fn record_stalls(client: &Client, directory: &Path, stop: &AtomicBool) {
    let file = tempfile::tempfile_in(directory).expect("the run's directory is writable");
    while !stop.load(Ordering::Acquire) {
        let start = client.clock().now();
        wait::pause(PROBE_PAUSE);
        file.write_all_at(b"probe", 0).and_then(|()| file.sync_data()).expect("the run's directory is writable");
        let span = client.clock().since(start);
        if span.duration() >= STALL {
            client.record(&Event::Fault(Fault { kind: FaultKind::MachineStall, target: String::new(), span }));
        }
    }
}
