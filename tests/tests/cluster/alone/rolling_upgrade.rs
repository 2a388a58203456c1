//! Goal: during a rolling upgrade of the masters, both versions serve together and clients see at most a pause.

use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use cairn_tests::binary::{cairn_binary, other_binary};
use cairn_tests::churn::Churn;
use cairn_tests::sample::sample_cases;
use cairn_tests::value_load::ValueLoad;
use cairn_tests::{COMMAND_DEADLINE, ClusterOptions, CommandOutput, DevCluster, wait};
use nix::sys::signal::Signal;

const CLIENTS: u64 = 4;
const WRITERS: u64 = 2;
const BLOB_BYTES: usize = 50_000;
/// Time allowed for service to resume after a restart or leader transfer.
const SERVICE_LIMIT: Duration = Duration::from_secs(5);
/// Number of responses to wait for between two steps.
const BETWEEN_CHANGES: usize = 100;

#[test]
#[ignore = "needs another release"]
fn rolling_upgrade_and_downgrade_keep_history_consistent() {
    let other = other_binary();
    let cluster = DevCluster::start(ClusterOptions::default().nodes(3).layout("2+1"));
    let load = ValueLoad::start(cluster.addresses(), CLIENTS);
    let churn = Churn::start(cluster.addresses(), WRITERS, BLOB_BYTES);
    load.warm_up();
    let up = cluster.master_names().into_iter().map(|name| (name, other.clone()));
    let back = cluster.master_names().into_iter().rev().map(|name| (name, cairn_binary()));
    for (name, program) in up.chain(back) {
        restart(&cluster, &load, &name, &program);
        // Each master must be able to lead, whichever version it runs.
        for id in sample_cases(1, &[1, 2, 3]) {
            lead(&cluster, &load, id);
        }
    }
    churn.wait_written(1);
    assert_eq!(churn.stop(), 0, "some writes or deletions failed");
    let ended = load.end();
    println!("{} responses; longest pause {:?}", ended.responses.count(), ended.responses.longest_gap());
    ended.check();
    cluster.run(&["fsck"]).expect_success();
}

/// Stops a master gracefully and restarts it with the binary `program`.
fn restart(cluster: &DevCluster, load: &ValueLoad, name: &str, program: &Path) {
    let stopped_at = Instant::now();
    let process = cluster.process(name);
    process.signal(Signal::SIGTERM);
    process.wait_for_exit(COMMAND_DEADLINE);
    let pause = load.wait_for_recovery(stopped_at, SERVICE_LIMIT);
    let mut start = Command::new(program);
    start.args(["dev", "start", name, "--dir"]).arg(cluster.dir());
    CommandOutput::run(&mut start, COMMAND_DEADLINE).expect_success();
    println!("{name} on {}: served again after {pause:?}", program.display());
    load.wait_for_responses(BETWEEN_CHANGES);
}

fn lead(cluster: &DevCluster, load: &ValueLoad, id: u64) {
    let begun = Instant::now();
    wait::until_true(&format!("master {id} is elected"), COMMAND_DEADLINE, || {
        cluster.run(&["master", "transfer-leader", &id.to_string()]).succeeded()
    });
    let pause = load.wait_for_recovery(Instant::now(), SERVICE_LIMIT);
    println!("master {id} was elected after {:?}; next response after {pause:?}", begun.elapsed());
    load.wait_for_responses(BETWEEN_CHANGES);
}
