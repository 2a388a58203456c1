//! Masters that are missing, behind or outdated, and their clocks.

use std::fs;

use cairn_tests::bare_cluster::{BareCluster, DaemonMode};
use cairn_tests::host_readings::HostReadings;
use cairn_tests::status::ClusterStatus;
use cairn_tests::value_load::ValueLoad;
use cairn_tests::{COMMAND_DEADLINE, wait};
use nix::sys::signal::Signal;
use serde_json::Value;

use super::daemons::{MASTERS, add_master, configure, follower, start, with_nodes};

const HOUR_MS: i64 = 3_600_000;

#[test]
fn lost_master_is_replaced() {
    let mut cluster = configure(2, "1+1");
    let operator = start(&mut cluster);
    let lost = follower(&cluster);
    cluster.kill(&lost);
    let advice = operator.wait_for_text("masters_down", &format!("masters: {lost};"));
    operator.follow(&advice, "cairn master remove", &[]);
    add_master(&mut cluster, &operator, &advice);
    operator.assert_healthy();
}

#[test]
fn expected_masters_are_added() {
    let mut cluster = with_nodes(BareCluster::with_masters(1, "1+1", DaemonMode::Cairn), 2);
    cluster.configure("master-1", "expected_masters", 3);
    let operator = start(&mut cluster);
    add_master(&mut cluster, &operator, &operator.wait_for_text("masters_joining", "have not joined yet: 2"));
    add_master(&mut cluster, &operator, &operator.wait_for("two_masters"));
    operator.assert_healthy();
}

#[test]
fn master_that_was_reverted_to_a_copy_is_replaced() {
    let mut cluster = configure(2, "1+1");
    let operator = start(&mut cluster);
    let reverted = follower(&cluster);
    cluster.kill(&reverted);
    operator.run(&format!("cp -a disk/{reverted} copy"));
    operator.wait_for("masters_down").says("start them");
    cluster.start(&reverted);
    operator.assert_healthy();

    operator.store("newer", 100, "");
    // The leader notices only the loss of entries that the follower has acknowledged.
    let indexes = || {
        let masters: Vec<Value> = cluster.run(&["master", "list", "--json"]).expect_success().json();
        masters.into_iter().map(|master| master["applied_index"].as_u64())
    };
    let stored = indexes().max().flatten().unwrap();
    wait::until_true("all masters have the file", COMMAND_DEADLINE, || indexes().all(|index| index >= Some(stored)));
    cluster.kill(&reverted);
    fs::remove_dir_all(cluster.data(&reverted)).unwrap();
    fs::rename(cluster.root().join("copy"), cluster.data(&reverted)).unwrap();
    cluster.start(&reverted);
    let advice = operator.wait_for("master_outdated");
    operator.follow(&advice, "cairn master remove", &[]);
    add_master(&mut cluster, &operator, &advice);
    operator.assert_healthy();
}

#[test]
fn master_without_space_for_a_snapshot_catches_up() {
    let readings = HostReadings::compile();
    let cluster = BareCluster::with_masters(3, "1+1", DaemonMode::Cairn).with_short_logs();
    let mut cluster = with_nodes(cluster.preloading(readings.library()), 2);
    let operator = start(&mut cluster);
    let behind = follower(&cluster);
    cluster.kill(&behind);
    let load = ValueLoad::start(cluster.addresses(), 1);
    load.wait_for_responses(1000);
    load.abandon();
    // The other masters are paused, so that they send no snapshot before the disk is full.
    let others = MASTERS.iter().filter_map(|name| cluster.process(name)).collect::<Vec<_>>();
    for master in &others {
        master.signal(Signal::SIGSTOP);
    }
    cluster.start(&behind);
    let process = cluster.process(&behind).unwrap();
    readings.set_free_bytes(process, Some(1));
    for master in &others {
        master.signal(Signal::SIGCONT);
    }
    operator.wait_for_text("master_behind", "add space");
    readings.set_free_bytes(process, None);
    operator.assert_healthy();
}

fn with_offset_clocks() -> BareCluster {
    with_nodes(BareCluster::with_masters(3, "1+1", DaemonMode::OffsetClock), 2)
}

#[test]
fn wrong_clock_is_synchronized() {
    let mut cluster = with_offset_clocks();
    let operator = start(&mut cluster);
    cluster.move_clock("master-2", HOUR_MS);
    operator.wait_for_text("clock_wrong", "master-2").says("synchronize all clocks");
    cluster.move_clock("master-2", 0);
    operator.assert_healthy();
}

#[test]
#[ignore = "extends wrong_clock_is_synchronized"]
fn clocks_that_jumped_together_are_synchronized() {
    let mut cluster = with_offset_clocks();
    let operator = start(&mut cluster);
    // At an election, a step forward would count as downtime. The elected master causes one if its clock is wrong
    // while another's still looks right, so its clock moves last.
    let move_clocks = |offset_ms| {
        let status: ClusterStatus = cluster.run(&["status", "--json"]).expect_success().json();
        let (elected, others): (Vec<_>, Vec<_>) = status.masters.iter().partition(|master| master.elected);
        for master in others {
            cluster.move_clock(&master.name, offset_ms);
            operator.wait_for_text("clock_wrong", &master.name);
        }
        cluster.move_clock(&elected[0].name, offset_ms);
    };
    move_clocks(-HOUR_MS);
    operator.wait_for("clock_stepped").says("if they are wrong, synchronize them");
    move_clocks(0);
    operator.assert_healthy();
}
