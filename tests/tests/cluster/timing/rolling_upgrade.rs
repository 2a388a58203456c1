//! Goal: while masters are restarted one at a time on another version, both versions serve together, and clients notice a
//! pause at most. `CAIRN_OTHER` names the program of the other version; without it that is this one again.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use cairn_tests::binary::cairn_binary;
use cairn_tests::churn::Churn;
use cairn_tests::sample::sample_cases;
use cairn_tests::value_load::ValueLoad;
use cairn_tests::{COMMAND_DEADLINE, ClusterOptions, CommandOutput, DevCluster, Machine, wait};
use nix::sys::signal::Signal;

const CLIENTS: u64 = 4;
const WRITERS: u64 = 2;
const BLOB_BYTES: usize = 50_000;
/// From a change to the answer of a request that was sent after it.
const SERVICE_LIMIT: Duration = Duration::from_secs(5);
/// Requests answered between two changes.
const BETWEEN_CHANGES: usize = 100;

#[test]
#[ignore = "full size"]
fn masters_restarted_one_at_a_time_on_another_version_and_back_lose_and_double_nothing() {
    let _machine = Machine::exclusive();
    let other = std::env::var_os("CAIRN_OTHER").map_or_else(cairn_binary, PathBuf::from);
    let cluster = DevCluster::start(ClusterOptions::default().nodes(3).layout("2+1"));
    let load = ValueLoad::start(cluster.addresses(), CLIENTS);
    let churn = Churn::start(cluster.addresses(), WRITERS, BLOB_BYTES);
    load.warm_up();
    let up = cluster.master_names().into_iter().map(|name| (name, other.clone()));
    let back = cluster.master_names().into_iter().rev().map(|name| (name, cairn_binary()));
    for (name, program) in up.chain(back) {
        restart(&cluster, &load, &name, &program);
        // Whatever its version, each master serves while the others follow.
        for id in sample_cases(1, &[1, 2, 3]) {
            lead(&cluster, &load, id);
        }
    }
    churn.wait_written(1);
    assert_eq!(churn.stop(), 0, "blobs were not written or not deleted");
    let ended = load.end();
    println!("{} answers; longest pause {:?}", ended.responses.count(), ended.responses.longest_gap());
    ended.check();
    cluster.run(&["fsck"]).expect_success();
}

/// Stops a master in order, and starts it again by this program.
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
    println!("master {id} leads after {:?}; next answer after {pause:?}", begun.elapsed());
    load.wait_for_responses(BETWEEN_CHANGES);
}
