//! The checks after the load: the final state of every key, `fsck --deep`, and the return of all space.

use serde::Deserialize;

use super::client::{Client, Recorded};
use super::event::Place;
use super::finding::{Finding, FindingKind};
use super::judge::CATCH_UP_LIMIT;
use super::reader;
use super::testbed::{RECOVERY_LIMIT, Testbed, poll};
use crate::disk_usage::allocated_bytes;
use crate::status::ListedNode;
use crate::{Finished, wait};

/// Disk space that a node without chunks may use.
const EMPTY_NODE_BYTES: u64 = 16 << 20;
/// Problems of `fsck` that a finding shows.
const SHOWN_PROBLEMS: usize = 5;

/// The part of `cairn fsck --json` that is checked.
#[derive(Debug, Deserialize)]
struct Fsck {
    problems: Vec<serde_json::Value>,
    blobs: u64,
    segments: u64,
    garbage_chunks: u64,
    pending_repairs: u64,
}

/// Records the final reads for the judge, and returns the findings of the other checks.
pub(super) fn run(testbed: &Testbed, client: &Client) -> Vec<Finding> {
    let mut findings = Vec::new();
    let mut check = |kind, expected: &str, probe: &dyn Fn() -> Result<(), String>| {
        let start = client.clock().now();
        if let Err(seen) = probe() {
            findings.push(Finding::new(kind, "cluster", client.clock().since(start), expected, seen));
        }
    };
    // The history has the errors of calls. The checks continue, so that one error does not hide others.
    let _: Recorded = read_everything(client);
    check(FindingKind::FsckProblem, "no problem and no pending repair in `fsck --deep`", &|| {
        poll(RECOVERY_LIMIT, || consistent(testbed, &[]))?;
        consistent(testbed, &["--deep"]).map(drop)
    });
    let _: Recorded = delete_everything(client);
    // The mounts still run, since they must not need to end for space to return.
    check(FindingKind::LeakedSpace, "empty nodes after all keys were deleted", &|| {
        poll(RECOVERY_LIMIT, || empty(testbed))
    });
    findings
}

fn sync_directories(client: &Client) {
    for mount in Place::MOUNTS {
        let _: Recorded = client.sync_directory(mount);
    }
}

fn read_everything(client: &Client) -> Recorded {
    sync_directories(client);
    let caught_up = client.clock().now() + CATCH_UP_LIMIT;
    for place in [Place::CommandLine, Place::MountA, Place::MountB] {
        for key in client.list(place)? {
            let _: Recorded = reader::read(client, place, &key);
        }
        // From then on, the mounts may return only the final versions.
        wait::pause(client.clock().now().until(caught_up));
    }
    Ok(())
}

fn delete_everything(client: &Client) -> Recorded {
    for (key, place) in client.list(Place::CommandLine)?.iter().zip(Place::ALL.into_iter().cycle()) {
        let _: Recorded = client.delete(place, key, false);
    }
    sync_directories(client);
    client.list(Place::CommandLine).map(drop)
}

fn consistent(testbed: &Testbed, options: &[&str]) -> Result<Fsck, String> {
    let finished = Finished::of(&mut testbed.cluster.cairn(&[&["fsck", "--json"], options].concat()), RECOVERY_LIMIT);
    let mut report: Fsck = serde_json::from_slice(&finished.stdout).map_err(|_| finished.to_string())?;
    if finished.succeeded() && report.pending_repairs == 0 {
        return Ok(report);
    }
    let count = report.problems.len();
    report.problems.truncate(SHOWN_PROBLEMS);
    let problems = serde_json::Value::from(report.problems);
    Err(format!("{} pending repairs and {count} problems: {problems}", report.pending_repairs))
}

fn empty(testbed: &Testbed) -> Result<(), String> {
    let nodes: Vec<ListedNode> = testbed.query(&["node", "list"]);
    let usage = |node: &ListedNode| {
        let (name, chunks) = (&node.name, node.stored_chunks);
        let disk_bytes = allocated_bytes(&testbed.cluster.data(name));
        (chunks > 0 || disk_bytes > EMPTY_NODE_BYTES)
            .then(|| format!("{name} has {chunks} chunks and {disk_bytes} bytes on disk"))
    };
    let used: Vec<String> = nodes.iter().filter_map(usage).collect();
    if !used.is_empty() {
        return Err(used.join("; "));
    }
    let report = consistent(testbed, &[])?;
    if report.blobs + report.segments + report.garbage_chunks == 0 { Ok(()) } else { Err(format!("{report:?}")) }
}
