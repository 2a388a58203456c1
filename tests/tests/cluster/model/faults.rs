//! Elections, wrong clocks and brief shortages of space. None changes the model.

use std::time::Duration;

use cairn_tests::wait;
use nix::sys::statvfs::statvfs;
use serde_json::Value;

use super::step::MASTERS;
use super::subject::{DEADLINE, Subject};

/// The time that a fault lasts at least. It covers a heartbeat and several rounds of expiry.
const FAULT_TIME: Duration = Duration::from_secs(3);
/// Less than the reserve of any node.
const NODE_FREE_BYTES: u64 = 16 << 20;

fn has_problem(subject: &Subject, kinds: &[&str]) -> bool {
    let output = subject.cluster.run(&["status", "--json"]);
    !output.succeeded() || kinds.iter().any(|kind| output.json::<Value>()["health"].to_string().contains(kind))
}

/// Waits for [`FAULT_TIME`], in which the start of the history must not move from `oldest`.
fn assert_history_stays(subject: &Subject, oldest: &Value) {
    assert_eq!(wait::within(FAULT_TIME, || Some(history_start(subject)).filter(|start| start != oldest)), None);
}

fn history_start(subject: &Subject) -> Value {
    wait::until("a master is elected", DEADLINE, || {
        let output = subject.cluster.run(&["status", "--json"]);
        output.succeeded().then(|| output.json::<Value>()["history"]["oldest"].take())
    })
}

pub(super) fn elect(subject: &Subject) {
    let former = subject.cluster.elected();
    subject.cluster.dev_kill(&former).expect_success();
    assert_ne!(subject.cluster.elected(), former);
    subject.cluster.restart_daemons(&[&former]);
}

/// Transfers the leadership, which elects another master much sooner than a crash.
pub(super) fn hand_over(subject: &Subject) {
    let elected = subject.cluster.elected();
    let successor = if elected == MASTERS[0] { "2" } else { "1" };
    // A busy machine may elect the third master, or none in time.
    wait::until_true("another master is elected", DEADLINE, || {
        subject.cluster.run(&["master", "transfer-leader", successor]).succeeded()
    });
}

/// Shifts the clock of a daemon, or else of the commands.
pub(super) fn shift_clock(subject: &Subject, daemon: Option<&str>, seconds: i64) {
    let oldest = history_start(subject);
    subject.readings.shift_clock(daemon.map(|name| subject.cluster.process(name)), seconds);
    if seconds == 0 {
        wait::until_true("the clocks agree", DEADLINE, || !has_problem(subject, &["clock_wrong"]));
    } else if daemon.is_some_and(|name| name.starts_with("master")) {
        assert_history_stays(subject, &oldest);
    }
}

pub(super) fn run_short_of_space(subject: &Subject, daemon: &str) {
    let disk = statvfs(&subject.cluster.dir()).unwrap();
    let master_floor = (disk.blocks() * disk.fragment_size() / 20).clamp(64 << 20, 512 << 20);
    let free_bytes = if daemon.starts_with("master") { master_floor * 3 / 2 } else { NODE_FREE_BYTES };
    let (process, oldest) = (subject.cluster.process(daemon), history_start(subject));
    let is_short = || has_problem(subject, &["master_disk_low", "nodes_full", "nearly_full"]);
    subject.readings.set_free_bytes(process, Some(free_bytes));
    wait::until_true("the status shows the shortage", DEADLINE, is_short);
    assert_history_stays(subject, &oldest);
    subject.readings.set_free_bytes(process, None);
    wait::until_true("the shortage has ended", DEADLINE, || !is_short());
}
