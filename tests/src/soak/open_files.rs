//! A further mount that is killed again and again while it has open files. Their older writes must survive.

use std::fs::File;
use std::io::{self, Write};
use std::path::Path;
use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::Value;

use super::client::{EXIT_NOT_FOUND, Environment, run_cairn};
use super::clock::Time;
use super::finding::{Finding, FindingKind};
use super::testbed::{Testbed, await_recovery};
use super::worker::CELL_BYTES;
use crate::{CommandOutput, Mount, wait};

/// The prefix of the mount's keys, which the workers ignore.
pub(super) const PREFIX: &str = "open-files/";
pub(super) const MOUNT_NAME: &str = "mount-open-files";
/// The age at which a write must survive. Only time in which the cluster accepts writes counts.
const SAFE_AGE: Duration = Duration::from_secs(35);
/// The age of the first write at the kill, in seconds.
const LIFETIME_SECONDS: std::ops::Range<u64> = 37..75;
const WRITE_PAUSE: Duration = Duration::from_millis(250);
/// A step that takes longer shows that the cluster did not accept writes.
const STEP_LIMIT: Duration = Duration::from_millis(1500);
/// The contents that the output replaces. Readers must still get them after the kill.
const EARLIER: &[u8] = b"earlier\n";
const LINE_BYTES: usize = 5000;

/// The results of all rounds.
#[derive(Default)]
pub(super) struct Kills {
    pub(super) findings: Vec<Finding>,
    count: usize,
    due_writes: usize,
}

impl Kills {
    pub(super) fn summary(&self) -> String {
        format!("\nopen files: {} mounts killed, {} writes had to survive", self.count, self.due_writes)
    }
}

/// Writes a log and an output, kills their mount and checks them, until `end`.
pub(super) fn keep_killing_mounts(environment: &Environment, seed: u64, end: Time) -> Kills {
    let (mut random, mut kills, clock) = (StdRng::seed_from_u64(seed), Kills::default(), environment.clock);
    while clock.now() + SAFE_AGE < end {
        let (start, lifetime) = (clock.now(), Duration::from_secs(random.random_range(LIFETIME_SECONDS)));
        let mount = start_mount(environment);
        let mut files = await_recovery(|| open_files(mount.path()).map_err(|error| error.to_string()));
        let (mut accepted, mut written_at) = (Duration::ZERO, Vec::new());
        while accepted < lifetime && clock.now() < end {
            let (step, line) = (clock.now(), line(written_at.len()));
            if files.iter_mut().try_for_each(|file| file.write_all(&line)).is_err() {
                break;
            }
            let is_accepted = probe(mount.path()).is_ok();
            wait::pause(WRITE_PAUSE);
            let elapsed = clock.since(step).duration();
            accepted += if is_accepted && elapsed < STEP_LIMIT { elapsed } else { Duration::ZERO };
            written_at.push(accepted);
        }
        mount.process().kill();
        drop((files, mount));
        let due = written_at.iter().filter(|at| **at + SAFE_AGE < accepted).count();
        for (name, is_log) in [("log", true), ("output", false)] {
            let key = format!("{PREFIX}{name}");
            if let Err((kind, seen)) = check(environment, &key, is_log, due) {
                let expected = format!("{due} of {} lines, and no part as the file (S91, S113)", written_at.len());
                kills.findings.push(Finding::new(kind, &key, clock.since(start), &expected, seen));
            }
        }
        for key in ["log", "output", "probe"].map(|name| format!("{PREFIX}{name}")) {
            if let Some(at) = unfinished_version(environment, &key) {
                command(environment, &["versions", &key, "--discard", &at, "--yes"]);
            }
            command(environment, &["rm", &key]);
        }
        (kills.count, kills.due_writes) = (kills.count + 1, kills.due_writes + 2 * due);
    }
    kills
}

/// Discards the unfinished versions that the faults of the other mounts have left.
pub(super) fn discard_unfinished_versions(testbed: &Testbed) {
    let status: Value = testbed.query(&["status"]);
    for saved in status["unfinished_versions"]["first"].as_array().into_iter().flatten() {
        let [key, at] = ["key", "at"].map(|field| saved[field].as_str().expect("the field is a string"));
        testbed.command(&["versions", key, "--discard", at, "--yes"]);
    }
}

fn start_mount(environment: &Environment) -> Mount {
    let path = environment.directory.join(MOUNT_NAME);
    // A fault may have stopped the masters.
    let mut options = vec!["--prefix", PREFIX, "-o", "connect=later"];
    if let Some(file) = &environment.access_key {
        options.extend(["--access-key", file.to_str().expect("the path is valid UTF-8")]);
    }
    Mount::start(&path, &environment.masters, &options, &path.with_extension("log"))
}

fn open_files(mount: &Path) -> io::Result<[File; 2]> {
    let mut earlier = File::create(mount.join("output"))?;
    earlier.write_all(EARLIER).and_then(|()| earlier.sync_all())?;
    drop(earlier);
    Ok([File::options().create(true).append(true).open(mount.join("log"))?, File::create(mount.join("output"))?])
}

/// Commits a file that needs the masters and the nodes.
fn probe(mount: &Path) -> io::Result<()> {
    let mut file = File::create(mount.join("probe"))?;
    file.write_all(&vec![1; CELL_BYTES])?;
    file.sync_all()
}

fn line(number: usize) -> Vec<u8> {
    format!("{number:>width$}\n", width = LINE_BYTES - 1).into_bytes()
}

/// Fails unless the file or one of its unfinished versions has the first `due` lines.
fn check(environment: &Environment, key: &str, is_log: bool, due: usize) -> Result<(), (FindingKind, String)> {
    let mut found = command(environment, &["cat", key]).stdout;
    if !is_log && std::mem::take(&mut found) != EARLIER {
        return Err((FindingKind::Fragment, "the open file has replaced the earlier one".to_owned()));
    }
    if let Some(at) = unfinished_version(environment, key) {
        found = command(environment, &["cat", key, "--at", &at]).stdout;
    }
    let lines = found.chunks(LINE_BYTES).zip(0..).take_while(|(found, number)| *found == line(*number)).count();
    if lines < due { Err((FindingKind::LostWrite, format!("{lines} lines"))) } else { Ok(()) }
}

/// Returns the value for `--at` that selects the unfinished version of `key`.
fn unfinished_version(environment: &Environment, key: &str) -> Option<String> {
    let versions: Vec<Value> = command(environment, &["versions", key, "--json"]).json_lines();
    let saved = versions.iter().find(|version| version["end"] == "unfinished")?;
    Some(saved["at"].as_str().expect("`at` is a string").to_owned())
}

/// Repeats a command until it succeeds or finds no key.
fn command(environment: &Environment, arguments: &[&str]) -> CommandOutput {
    await_recovery(|| {
        let finished = run_cairn(&environment.masters, environment.access_key.as_deref(), arguments);
        if finished.succeeded() || finished.code() == Some(EXIT_NOT_FOUND) {
            Ok(finished)
        } else {
            Err(finished.to_string())
        }
    })
}
