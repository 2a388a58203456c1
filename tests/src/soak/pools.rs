//! Keeps the workers' files moving between two pools, and confines some files of its own to one of them.

use std::collections::VecDeque;
use std::fs;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use super::client::{Environment, run_cairn};
use super::finding::{Finding, FindingKind};
use super::open_files;
use super::testbed::{RECOVERY_TIMEOUT, Testbed, await_recovery, poll};
use super::tree::TREE_PREFIX;
use crate::pool_audit::PoolAudit;
use crate::workload::random_bytes;
use crate::{CommandOutput, wait};

/// Number of nodes in the pool. It keeps two code chunks while one drains.
pub(super) const NODES: usize = 4;
const POOL: &str = "fast";
const ROUND_PAUSE: Duration = Duration::from_secs(3);
const PREFIXES: [&str; 2] = ["s3://", TREE_PREFIX];
/// The arguments of the rules. The empty list removes one.
const RULES: [&[&str]; 4] = [&["--pool", POOL], &["--pool", POOL, "--for", "5s"], &["--pool", "default"], &[]];
/// Inline without the rule, less than a row, and many rows.
const LENGTHS: [usize; 3] = [100, 50_000, 1_500_000];
/// Number of confined files that exist at once.
const FILES_LIMIT: usize = 16;

/// Creates the pool, and confines the keys of the mount with open files to it.
pub(super) fn create(testbed: &Testbed) {
    let nodes = testbed.cluster.node_names();
    let nodes = nodes.iter().rev().take(NODES).map(String::as_str);
    testbed.command(&["node", "set-pool", POOL, "--yes"].into_iter().chain(nodes).collect::<Vec<_>>());
    testbed.command(&["placement", "set", open_files::PREFIX, "--pool", POOL, "--only"]);
}

/// Changes a rule, writes a confined file and audits all blobs in each round, until `stop` is set. Returns a line for
/// the report, and the findings.
pub(super) fn keep_changing_rules(environment: &Environment, seed: u64, stop: &AtomicBool) -> (String, Vec<Finding>) {
    let (clock, mut random, mut files) = (environment.clock, StdRng::seed_from_u64(seed), VecDeque::new());
    let (start, source) = (clock.now(), environment.directory.join("confined-file"));
    let run = |arguments: &[&str]| run_cairn(&environment.masters, None, arguments);
    let (mut findings, mut changes, mut writes, mut audits) = (Vec::new(), 0, 0, 0);
    let mut report = |kind, subject: &str, expected: &str, seen| {
        findings.push(Finding::new(kind, subject, clock.since(start), expected, seen));
    };
    let check_and_remove = |(key, bytes): &(String, Vec<u8>)| {
        let read = poll(RECOVERY_TIMEOUT, || {
            Some(run(&["cat", key])).filter(CommandOutput::succeeded).ok_or("no file".into())
        });
        await_recovery(|| {
            Some(run(&["rm", "-f", key])).filter(CommandOutput::succeeded).ok_or("cannot remove a file".into())
        });
        read.and_then(|read| if read.stdout == *bytes { Ok(()) } else { Err("other bytes".to_owned()) })
    };
    let mut is_stopped = false;
    while !is_stopped {
        // A fault may fail any of these commands.
        let (prefix, rule) =
            (PREFIXES[random.random_range(0..PREFIXES.len())], RULES[random.random_range(0..RULES.len())]);
        let verb = if rule.is_empty() { "remove" } else { "set" };
        changes += usize::from(run(&[&["placement", verb, prefix], rule].concat()).succeeded());
        let length = *LENGTHS.choose(&mut random).expect("there are lengths");
        let (key, bytes) = (format!("{}confined-{writes}", open_files::PREFIX), random_bytes(random.random(), length));
        fs::write(&source, &bytes).expect("cannot write to the run directory");
        if run(&["put", &source.to_string_lossy(), &key]).succeeded() {
            files.push_back((key, bytes));
            writes += 1;
        }
        if let Ok(audit) = PoolAudit::read(&environment.masters) {
            audits += 1;
            if let Err(seen) = audit.check_borders() {
                report(FindingKind::WrongPool, "pools", "each segment in one pool, and confined files in theirs", seen);
            }
        }
        is_stopped = wait::within(ROUND_PAUSE, || stop.load(Ordering::Acquire).then_some(())).is_some();
        for file in files.drain(..if is_stopped { files.len() } else { files.len().saturating_sub(FILES_LIMIT) }) {
            if let Err(seen) = check_and_remove(&file) {
                report(FindingKind::LostWrite, &file.0, "the acknowledged bytes", seen);
            }
        }
    }
    if let Err(seen) = poll(RECOVERY_TIMEOUT, || PoolAudit::read(&environment.masters)?.check_settled()) {
        report(FindingKind::WrongPool, "pools", "every file in the pool of its rule", seen);
    }
    (format!("\npools: {changes} changes of rules, {writes} confined files, {audits} audits"), findings)
}
