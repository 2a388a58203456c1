//! Goal: no request of an administrator destroys a version under compliance retention.
//!
//! `compliance/requests.txt` lists the requests. Each is sent at a current and a noncurrent version, on nodes and
//! inline. At the end nothing else refers to their data, and they must outlast its collection.

mod connection;
mod foreign_copy;
mod rpcs;
mod table;
mod vault;

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use cairn_proto::wire::{self, PATHS};
use cairn_tests::{COMMAND_DEADLINE, fuse, wait};

use crate::model::coverage::changing_operations;
use vault::{MASTER, Vault};

const MOUNT_SOURCE: &str = include_str!("../../../../fs/mount/src/fuse/adapter.rs");
const YEAR_SECONDS: i64 = 365 * 86_400;
/// Less than the reserve of any master or node.
const FULL_DISK_FREE_BYTES: u64 = 16 << 20;
/// Long enough for a few requests to arrive before it ends.
const BRIEF_RETENTION: Duration = Duration::from_secs(5);

/// Returns the FUSE operations that the mount implements.
fn mount_operations() -> impl Iterator<Item = &'static str> {
    let (_, methods) = MOUNT_SOURCE.split_once("impl Filesystem for Adapter {").expect("the adapter has moved");
    let lines = methods.lines().take_while(|line| *line != "}");
    lines.filter_map(|line| line.strip_prefix("    fn ")?.split('(').next())
}

#[test]
fn every_operation_is_sent_or_exempt() {
    let mut offered = changing_operations();
    offered.extend(PATHS.iter().map(|path| path.trim_start_matches("/cairn.v1.").to_owned()));
    offered.extend(mount_operations().map(|name| format!("fuse {name}")));
    let listed: BTreeSet<String> = table::rows().iter().flat_map(table::Row::operations).map(str::to_owned).collect();
    assert_eq!(&offered - &listed, BTreeSet::new(), "add these operations to requests.txt");
    assert_eq!(&listed - &offered, BTreeSet::new(), "the product does not have these operations");
}

#[test]
fn version_survives_every_request() {
    if fuse::is_usable() {
        send_all(&mut Vault::start(), true);
    }
}

#[test]
fn version_survives_a_clock_that_is_a_year_ahead() {
    if !fuse::is_usable() {
        return;
    }
    let mut vault = Vault::start();
    // After a restart, the cluster's date follows the clock immediately. The commands get that clock too.
    vault.cluster.dev_kill(MASTER).expect_success();
    vault.readings.shift_clock(None, YEAR_SECONDS);
    vault.cluster.restart_daemons(&[MASTER]);
    wait::until_true("the date is past the retention", COMMAND_DEADLINE, || vault.date_ms() > vault.until_ms);
    // By the date, this extends the retention. It must not shorten the time that the masters still have to run.
    for target in vault.targets.iter().filter(|target| target.is_current) {
        let until_ms = vault.date_ms() + u64::try_from(BRIEF_RETENTION.as_millis()).unwrap();
        let retention = wire::Retention { mode: wire::RetentionMode::Compliance.into(), until_ms };
        rpcs::retain(&vault.connection, target, retention).unwrap();
    }
    let extended = Instant::now();
    wait::until_true("the new date has passed", COMMAND_DEADLINE, || extended.elapsed() > BRIEF_RETENTION);
    send_all(&mut vault, false);
}

#[test]
#[ignore = "extends version_survives_every_request"]
fn version_survives_a_full_cluster() {
    if !fuse::is_usable() {
        return;
    }
    let mut vault = Vault::start();
    for daemon in [vault.cluster.master_names(), vault.cluster.node_names()].concat() {
        vault.readings.set_free_bytes(vault.cluster.process(&daemon), Some(FULL_DISK_FREE_BYTES));
    }
    wait::until_true("masters and nodes are full", COMMAND_DEADLINE, || {
        let status = vault.cluster.run(&["status", "--json"]).text();
        status.contains("\"masters_full\"") && status.contains("\"nodes_full\"")
    });
    send_all(&mut vault, false);
}

/// Sends all requests. Unless the cluster `is_sound`, any of them may fail.
fn send_all(vault: &mut Vault, is_sound: bool) {
    let rows = table::rows().into_iter().filter(|row| !row.is_exemption());
    let (last, first): (Vec<_>, Vec<_>) = rows.partition(table::Row::needs_dead_node);
    let mut surprises = Vec::new();
    for row in first {
        surprises.extend(row.send(vault, is_sound));
        vault.destroy_other_versions();
        vault.check_versions();
    }
    vault.collect_everything_else();
    let nodes = vault.cluster.node_names();
    let nodes: Vec<&str> = nodes.iter().map(String::as_str).collect();
    for node in &nodes {
        vault.cluster.dev_kill(node).expect_success();
    }
    vault.cluster.wait_nodes(COMMAND_DEADLINE, "dead", &nodes);
    for row in last {
        surprises.extend(row.send(vault, is_sound));
    }
    vault.cluster.restart_daemons(&nodes);
    vault.check_stored_data();
    assert!(surprises.is_empty(), "unexpected results:\n{}", surprises.join("\n"));
}
