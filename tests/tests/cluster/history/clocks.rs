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
    passing_time()
}

/// Returns a whole second, and waits until it has passed.
fn passing_time() -> String {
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
    let mut cluster = start(1);
    write(&cluster, "before");
    cluster.kill("master-1");
    let downtime = passing_time();
    cluster.move_clock("master-1", YEAR_MS);
    cluster.start("master-1");
    let during = write(&cluster, "during");
    cluster.kill("master-1");
    cluster.move_clock("master-1", 0);
    cluster.start("master-1");
    let after = write(&cluster, "after");

    let read_at = |point: &str| cluster.run(&["cat", "file", "--at", point]);
    assert_eq!(read_at(&after).expect_success().text(), "after");
    let offered_versions = |time: &str| -> Vec<String> {
        let refusal = read_at(time).expect_failure().stderr;
        assert!(refusal.contains("ambiguous"), "{refusal}");
        let points = refusal.split([' ', ';']).filter(|word| word.starts_with("point:"));
        points.map(|point| read_at(point).expect_success().text()).collect()
    };
    // The master cannot know how long it was down, so its run with the wrong clock may have included this time.
    assert_eq!(offered_versions(&downtime), ["before", "during"]);
    // A time within that run may also be a reading of the wrong clock, and then means a year ago, which has no point.
    // The master places the run as late as possible, so only the end of this range is independent of timing.
    assert_eq!(offered_versions(&during).last().unwrap(), "during");
}
