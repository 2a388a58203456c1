//! The checks that run after the load: the final state of every key, `fsck --deep`, the queue, and space reclamation.

use std::collections::BTreeSet;
use std::{fs, thread};

use serde::Deserialize;

use super::checker::CATCH_UP_LIMIT;
use super::client::{Client, Recorded};
use super::event::{Access, Place};
use super::finding::{Finding, FindingKind};
use super::gateway::MAX_PAGE_KEYS;
use super::host_loss::check_health;
use super::testbed::{RECOVERY_TIMEOUT, Testbed, poll};
use super::tree::split;
use super::tree_client::TreeClient;
use super::{open_files, queue, reader, tenant_client};
use crate::disk_usage::allocated_bytes;
use crate::status::ListedNode;
use crate::wait;

/// Maximum disk usage of a node without chunks.
const EMPTY_NODE_BYTES: u64 = 16 << 20;
/// Maximum number of `fsck` problems printed in a finding.
const MAX_PRINTED_PROBLEMS: usize = 5;

/// The checked fields of the output of `cairn fsck --json`.
#[derive(Debug, Deserialize)]
struct Fsck {
    problems: Vec<serde_json::Value>,
    blobs: u64,
    segments: u64,
    garbage_chunks: u64,
    pending_repairs: u64,
}

/// The output of `cairn snapshot list --json`.
#[derive(Debug, Deserialize)]
struct SnapshotList {
    snapshots: Vec<ListedSnapshot>,
}

#[derive(Debug, Deserialize)]
struct ListedSnapshot {
    name: String,
}

/// Records the final reads in the history, and returns the findings of the other checks.
pub(super) fn run(testbed: &Testbed, client: &Client, has_queue: bool) -> Vec<Finding> {
    let mut findings = Vec::new();
    let mut check = |kind, expected: &str, probe: &dyn Fn() -> Result<(), String>| {
        let start = client.clock().now();
        if let Err(seen) = probe() {
            findings.push(Finding::new(kind, "cluster", client.clock().since(start), expected, seen));
        }
    };
    // Errors are already in the history. Continue, so that one error does not hide others.
    let roots = thread::scope(|scope| {
        let roots = scope.spawn(|| observe_trees(client));
        let _: Recorded = read_everything(client);
        roots.join().expect("the observation of the trees panicked")
    });
    if testbed.cluster.reference().is_some() {
        check(FindingKind::NoRecovery, "a healthy cluster", &|| poll(RECOVERY_TIMEOUT, || check_health(testbed)));
    }
    check(FindingKind::FsckProblem, "no problem and no pending repair in `fsck --deep`", &|| {
        poll(RECOVERY_TIMEOUT, || check_fsck(testbed, &[]))?;
        check_fsck(testbed, &["--deep"]).map(drop)
    });
    let unprocessed = if has_queue { queue::check(testbed, client) } else { Vec::new() };
    // The status omits a deleted version, which stays for as long as its killed mount has a session.
    open_files::discard_unfinished_versions(testbed);
    thread::scope(|scope| {
        for mount in Place::MOUNTS {
            let roots = &roots;
            scope.spawn(move || remove_trees(client, mount, roots));
        }
        let _: Recorded = tenant_client::delete_all(client);
        let _: Recorded = delete_everything(client);
    });
    drop_history(testbed);
    // Keep the mounts running: space must be reclaimed without unmounting.
    check(FindingKind::LeakedSpace, "empty nodes after all keys, versions and snapshots were deleted", &|| {
        poll(RECOVERY_TIMEOUT, || check_empty(testbed))
    });
    [findings, unprocessed].concat()
}

fn sync_directories(client: &Client) {
    for mount in Place::MOUNTS {
        let _: Recorded = client.sync_directory(mount);
    }
}

fn read_everything(client: &Client) -> Recorded {
    sync_directories(client);
    let catch_up_deadline = client.clock().now() + CATCH_UP_LIMIT;
    let _: Recorded = read_objects(client);
    for place in [Place::CommandLine, Place::MountA, Place::MountB] {
        for key in client.list(place)? {
            let _: Recorded = reader::read(client, place, &key);
        }
        // After this pause, the mounts must return only the final versions.
        wait::pause(client.clock().now().until(catch_up_deadline));
    }
    Ok(())
}

fn read_objects(client: &Client) -> Recorded {
    let Some(gateway) = client.gateway() else { return Ok(()) };
    for key in gateway.list(MAX_PAGE_KEYS)? {
        let _: Recorded = gateway.get(&key);
    }
    Ok(())
}

fn delete_everything(client: &Client) -> Recorded {
    for (key, place) in client.list(Place::CommandLine)?.iter().zip(Place::WITH_ALL_KEYS.into_iter().cycle()) {
        let _: Recorded = client.delete(place, key, false);
    }
    sync_directories(client);
    client.list(Place::CommandLine)?;
    let Some(gateway) = client.gateway() else { return Ok(()) };
    gateway.delete_bucket()?;
    gateway.delete_orphaned_parts()
}

/// Observes all trees once the mounts must show their final states, and returns their roots.
fn observe_trees(client: &Client) -> BTreeSet<String> {
    let trees = TreeClient::new(client, String::new());
    wait::pause(CATCH_UP_LIMIT);
    let paths = Place::WITH_ALL_KEYS.into_iter().flat_map(|place| trees.observe(place)).flatten();
    paths.filter(|path| split(path).0.is_empty()).collect()
}

/// Removes trees through `mount`. Each mount has its own share of them.
fn remove_trees(client: &Client, mount: Place, roots: &BTreeSet<String>) -> Recorded {
    for root in roots.iter().skip(mount as usize).step_by(Place::MOUNTS.len()) {
        let target = client.with_directories().target(mount, root, Access::Write)?;
        target.call("rm -r", || fs::remove_dir_all(target.path()))?;
    }
    Ok(())
}

/// Turns the history off before it deletes the snapshots, so that expiry must return to the versions that they hold.
fn drop_history(testbed: &Testbed) {
    testbed.command(&["settings", "set", "--history", "off"]);
    for snapshot in testbed.query::<SnapshotList>(&["snapshot", "list"]).snapshots {
        testbed.command(&["snapshot", "delete", &snapshot.name, "--yes"]);
    }
}

fn check_fsck(testbed: &Testbed, options: &[&str]) -> Result<Fsck, String> {
    let finished = testbed.run(&[&["fsck", "--json"], options].concat());
    let mut report: Fsck = serde_json::from_slice(&finished.stdout).map_err(|_| finished.to_string())?;
    if finished.succeeded() && report.pending_repairs == 0 {
        return Ok(report);
    }
    let count = report.problems.len();
    report.problems.truncate(MAX_PRINTED_PROBLEMS);
    let problems = serde_json::Value::from(report.problems);
    Err(format!("pending repairs: {}, problems: {count}: {problems}", report.pending_repairs))
}

fn check_empty(testbed: &Testbed) -> Result<(), String> {
    let nodes: Vec<ListedNode> = testbed.query(&["node", "list"]);
    let usage = |node: &ListedNode| {
        let (name, chunks) = (&node.name, node.stored_chunks);
        let disk_bytes = allocated_bytes(&testbed.cluster.data(name));
        (chunks > 0 || disk_bytes > EMPTY_NODE_BYTES)
            .then(|| format!("{name} is not empty (chunks: {chunks}, bytes on disk: {disk_bytes})"))
    };
    let used: Vec<String> = nodes.iter().filter_map(usage).collect();
    if !used.is_empty() {
        return Err(used.join("; "));
    }
    let report = check_fsck(testbed, &[])?;
    let Fsck { blobs, segments, garbage_chunks, .. } = report;
    if blobs + segments + garbage_chunks == 0 {
        return Ok(());
    }
    Err(format!("metadata remains (blobs: {blobs}, segments: {segments}, garbage chunks: {garbage_chunks})"))
}
