//! A queue of all files. Its workers are killed continuously, which excuses no missed file.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::process::ExitStatusExt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use ring::digest::{SHA256, digest};
use serde_json::Value;

use super::client::{Client, Environment, cairn_command};
use super::finding::{Finding, FindingKind};
use super::gateway::is_internal_key;
use super::testbed::{RECOVERY_TIMEOUT, Testbed, poll};
use crate::status::ListedKey;
use crate::{ForegroundDaemon, wait};

const NAME: &str = "soak";
/// The file in the run directory that has the digest of the input and the key of each completed command.
const PROCESSED: &str = "queue-processed.txt";
/// The key that the workers' command leaves out of [`PROCESSED`], as if the queue had missed it.
pub(super) const PLANTED_KEY: &str = "planted-unprocessed";
/// Appends to the file `$0`, unless the key is `$1`. The pause makes it likely that a kill interrupts a command.
const COMMAND: &str =
    r#"sum=$(sha256sum) && sleep 0.1 && { [ "$CAIRN_KEY" = "$1" ] || echo "${sum%% *} $CAIRN_KEY" >> "$0"; }"#;
/// The time between two kills, in milliseconds.
const KILL_PAUSE_MILLIS: std::ops::Range<u64> = 2000..10_000;

pub(super) fn create(testbed: &Testbed) {
    testbed.command(&["queue", "create", NAME, "*", "--attempts", "3", "--retry-delay", "1s"]);
}

/// Runs two workers, and replaces one after each pause, until `stop` is set. Returns a line for the report.
pub(super) fn keep_killing_workers(environment: &Environment, seed: u64, stop: &AtomicBool) -> String {
    let (mut random, mut kills) = (StdRng::seed_from_u64(seed), 0);
    let mut workers = [0, 1].map(|number| start_worker(environment, number));
    loop {
        let pause = Duration::from_millis(random.random_range(KILL_PAUSE_MILLIS));
        let is_stopped = wait::within(pause, || stop.load(Ordering::Acquire).then_some(())).is_some();
        // An interrupted run kills its children, and a new worker would outlive it.
        if is_stopped || workers.iter_mut().any(|worker| worker.exit_status().is_some_and(|it| it.signal().is_some())) {
            return format!(
                "\nqueue: {} commands completed, {kills} workers killed",
                processed(environment).lines().count()
            );
        }
        let number = random.random_range(0..workers.len());
        workers[number] = start_worker(environment, number);
        kills += 1;
    }
}

/// Starts a worker. It exits if it cannot reach the masters at its start.
fn start_worker(environment: &Environment, number: usize) -> ForegroundDaemon {
    let mut command = cairn_command(&environment.masters, environment.access_key.as_deref());
    command.args(["queue", "run", NAME, "--jobs", "4", "--", "sh", "-c", COMMAND]);
    command.arg(environment.directory.join(PROCESSED)).arg(PLANTED_KEY);
    ForegroundDaemon::spawn_command(&mut command, &environment.directory.join(format!("queue-worker-{number}.log")))
}

fn processed(environment: &Environment) -> String {
    fs::read_to_string(environment.directory.join(PROCESSED)).unwrap_or_default()
}

/// Waits until the queue is empty, and returns a finding for each file whose contents no command has completed.
pub(super) fn check(testbed: &Testbed, client: &Client) -> Vec<Finding> {
    let start = client.clock().now();
    let finding = |subject: &str, expected: &str, seen: String| {
        Finding::new(FindingKind::UnprocessedFile, subject, client.clock().since(start), expected, seen)
    };
    let emptied = poll(RECOVERY_TIMEOUT, || {
        // A fault may have used up the attempts of a file.
        testbed.command(&["queue", "retry", NAME]);
        let shown: Value = testbed.query(&["queue", "show", NAME]);
        if shown["waiting"] == 0 && shown["failed"] == 0 { Ok(()) } else { Err(shown.to_string()) }
    });
    if let Err(seen) = emptied {
        return vec![finding("queue", "an empty queue", seen)];
    }
    let (processed, mut findings) = (processed(client.environment()), Vec::new());
    let processed: BTreeSet<&str> = processed.lines().collect();
    let listed: Vec<ListedKey> = testbed.command(&["ls", "--json"]).json_lines();
    for ListedKey { key, .. } in listed.iter().filter(|it| !it.key.ends_with('/') && !is_internal_key(&it.key)) {
        let sum = digest(&SHA256, &testbed.command(&["cat", key]).stdout);
        let sum: Vec<String> = sum.as_ref().iter().map(|byte| format!("{byte:02x}")).collect();
        let line = format!("{} {key}", sum.concat());
        if !processed.contains(line.as_str()) {
            findings.push(finding(key, "a command for the final contents", format!("{PROCESSED} lacks \"{line}\"")));
        }
    }
    findings
}
