//! Waits for the state that spreads in the background: deferred changes, heartbeats, replication and watches.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use serde_json::Value;

use super::{COMMAND_DEADLINE, DevCluster};
use crate::scale::sized;
use crate::status::DaemonStatus;
use crate::{fuse, http, wait};

/// A node's first heartbeat may have begun before the wait, and the third shows that the master has the second's
/// response. A probe of the node's speed counts as a heartbeat, so one more is awaited.
const NODE_HEARTBEATS: u64 = 4;
/// The master repeats a long count only after 100 times its duration, which is seconds in some tests at full size.
const FULL_COUNT_DEADLINE: Duration = Duration::from_mins(10);

impl DevCluster {
    /// Waits until all running masters, nodes and writable mounts have seen the current state, and the status shows it.
    /// Does not wait for background jobs; see [`Self::wait_clean`].
    ///
    /// Each mount leaves one empty, deleted file in the history.
    ///
    /// # Panics
    /// Panics if a daemon is paused, or a mount cannot create a file.
    #[track_caller]
    pub fn settle(&self) {
        let mounts = fuse::mounts_below(self.root());
        let flushed = mounts.iter().enumerate().map(|(number, mount)| flush(mount, number));
        let markers: Vec<_> = flushed.filter_map(|marker| marker.expect("failed to flush a mount")).collect();
        let (since, daemons) = (Instant::now(), self.daemons());
        let running = |kind| daemons.iter().filter(move |daemon| daemon.pid.is_some() && daemon.name.starts_with(kind));
        let goals: Vec<_> = running("node-").map(|node| (node, heartbeats(node) + NODE_HEARTBEATS)).collect();
        let index = running("master-").map(applied_index).max();
        wait::until_true("all masters have applied the log", COMMAND_DEADLINE, || {
            running("master-").map(applied_index).min() >= index
        });
        wait::until_true_polling_slowly("all nodes have reported", COMMAND_DEADLINE, || {
            goals.iter().all(|(node, goal)| heartbeats(node) >= *goal)
        });
        wait::until_true("all mounts have reported", COMMAND_DEADLINE, || self.have_reported(&mounts, since));
        wait::until_true("the status has current counts", sized(COMMAND_DEADLINE, FULL_COUNT_DEADLINE), || {
            self.run(&["status", "--json"]).expect_success().json::<Value>()["counts_age_s"].is_null()
        });
        for marker in markers {
            // The holder of a new lock sees all earlier changes (S78).
            marker.lock_shared().expect("failed to lock a file");
        }
    }

    /// Returns true if the sessions of `mounts` have sent a heartbeat after `since`.
    fn have_reported(&self, mounts: &[PathBuf], since: Instant) -> bool {
        let waited_s = since.elapsed().as_secs();
        let list: Value = self.run(&["client", "list", "--json"]).expect_success().json();
        let clients = list["clients"].as_array().expect("`clients` is an array").iter();
        clients
            .filter(|client| mounts.iter().any(|mount| client["purpose"] == format!("mount {}", mount.display())))
            .all(|client| client["last_contact_seconds"].as_u64().expect("the time is a number") < waited_s)
    }
}

/// Stores a mount's deferred changes. Returns a deleted file to lock, or `None` if the mount is read-only.
fn flush(mount: &Path, number: usize) -> io::Result<Option<File>> {
    let path = mount.join(format!(".settle-{number}"));
    match File::create(&path) {
        Err(error) if error.kind() == ErrorKind::ReadOnlyFilesystem => return Ok(None),
        created => created?.sync_all()?,
    }
    let marker = File::open(&path)?;
    fs::remove_file(&path)?;
    File::open(mount)?.sync_all()?;
    Ok(Some(marker))
}

fn heartbeats(node: &DaemonStatus) -> u64 {
    sum_metric(node, "cairn_request_duration_seconds_count", "GetStats")
}

fn applied_index(master: &DaemonStatus) -> u64 {
    sum_metric(master, "cairn_raft_applied_index", "")
}

/// Returns the sum of the samples of the metric `name` that contain `label`.
fn sum_metric(daemon: &DaemonStatus, name: &str, label: &str) -> u64 {
    let metrics =
        wait::until("the daemon serves its metrics", COMMAND_DEADLINE, || http::get(&daemon.http, "/metrics"));
    let samples = metrics.body.lines().filter(|line| line.starts_with(name) && line.contains(label));
    let value = |line: &str| line.rsplit_once(' ')?.1.parse::<u64>().ok();
    samples.map(|line| value(line).expect("the sample is an integer")).sum()
}
