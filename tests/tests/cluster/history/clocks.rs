//! Goal: one master's wrong clock shows in the health, erases no history, and selects no wrong state.

use std::fs;

use cairn_master::clock::{SystemClock, WallClock};
use cairn_tests::bare_cluster::{BareCluster, DaemonMode};
use cairn_tests::status::ClusterStatus;
use cairn_tests::{COMMAND_DEADLINE, CommandOutput, wait};

const YEAR_MS: i64 = 365 * 86_400_000;

fn start(masters: u64) -> BareCluster {
    let mut cluster = BareCluster::with_masters(masters, "1+0", DaemonMode::OffsetClock);
    // A successor needs three times this space, which must not depend on how full the test's disk is.
    for name in cluster.names() {
        cluster.configure(&name, "min_free_space", "16MiB");
    }
    cluster.add_node("node", DaemonMode::Cairn);
    cluster.start_all();
    cluster
}

/// Writes `text` to the key `file`. Returns a time at which that version is current, with a margin for network delays.
fn write(cluster: &BareCluster, text: &str) -> String {
    wait::until_true("the cluster is ready", COMMAND_DEADLINE, || cluster.run(&["ready"]).succeeded());
    fs::write(cluster.root().join("source"), text).unwrap();
    cluster.run(&["put", "source", "file"]).expect_success();
    let second = (SystemClock.unix_ms() + 500).div_ceil(1000);
    wait::until_true("the time has passed", COMMAND_DEADLINE, || SystemClock.unix_ms() > second * 1000 + 500);
    format!("@{second}")
}

/// Returns the elected master, if the health `reports` a wrong clock or does not, as expected.
fn elected(cluster: &BareCluster, reports: bool) -> Option<String> {
    let status = Some(cluster.run(&["status", "--json"])).filter(CommandOutput::succeeded)?;
    let name = status.json::<ClusterStatus>().elected()?.name.clone();
    (status.text().contains("clock_wrong") == reports).then_some(name)
}

#[test]
fn master_with_a_wrong_clock_hands_over_and_leaves_the_times_right() {
    let cluster = start(3);
    let mut times = vec![write(&cluster, "0")];
    for error_ms in [YEAR_MS, -100 * YEAR_MS] {
        let outlier = wait::until("all clocks are right", COMMAND_DEADLINE, || elected(&cluster, false));
        cluster.move_clock(&outlier, error_ms);
        times.push(write(&cluster, &times.len().to_string()));
        wait::until_true("another master reports the clock", COMMAND_DEADLINE, || {
            elected(&cluster, true).is_some_and(|name| name != outlier)
        });
        cluster.move_clock(&outlier, 0);
    }
    for (number, time) in times.iter().enumerate() {
        assert_eq!(cluster.run(&["cat", "file", "--at", time]).expect_success().text(), number.to_string());
    }
}

#[test]
fn single_master_that_starts_a_year_ahead_keeps_the_history() {
    let (mut cluster, mut times) = (start(1), Vec::new());
    for (text, next_error_ms) in [("before", YEAR_MS), ("during", 0)] {
        times.push(write(&cluster, text));
        cluster.kill("master-1");
        cluster.move_clock("master-1", next_error_ms);
        cluster.start("master-1");
    }
    let after = write(&cluster, "after");
    assert_eq!(cluster.run(&["cat", "file", "--at", &after]).expect_success().text(), "after");
    let refusal = cluster.run(&["cat", "file", "--at", &times[1]]).expect_failure().to_string();
    assert!(refusal.contains("ambiguous"), "{refusal}");
    // The range must include the first version. On a busy machine, it can begin even earlier.
    if !refusal.contains("from before the history begins") {
        let first = refusal.split(' ').find(|word| word.starts_with("point:")).unwrap();
        assert_eq!(cluster.run(&["cat", "file", "--at", first]).expect_success().text(), "before");
    }
}
