//! Goal: repeatedly killing two of five masters only pauses clients, and loses no acknowledged change.

use std::time::{Duration, Instant};

use cairn_tests::scale::Scale;
use cairn_tests::value_load::ValueLoad;
use cairn_tests::{ClusterOptions, DevCluster, Process};
use nix::sys::signal::Signal;
use rand::RngExt;
use rand::seq::IndexedRandom;

const CLIENTS: u64 = 8;
/// Time allowed for service to resume after a kill.
const SERVICE_LIMIT: Duration = Duration::from_secs(5);
/// Time allowed for a process to exit after `SIGKILL`.
const END_DEADLINE: Duration = Duration::from_secs(20);

#[test]
fn history_is_consistent_while_two_of_five_masters_are_killed() {
    let cluster = DevCluster::start(ClusterOptions::default().masters(5).nodes(1).layout("1+0"));
    let load = ValueLoad::start(cluster.addresses(), CLIENTS);
    load.warm_up();
    let end = Instant::now() + Scale::from_environment().kill_masters;
    let mut pauses = Vec::new();
    while Instant::now() < end {
        // The first round includes the elected master; later rounds choose at random.
        let elected = pauses.is_empty().then(|| cluster.elected());
        let victims = two_masters(&cluster, elected);
        load.responses().require_load(Duration::from_secs(1));
        pauses.push(kill(&cluster, &load, &victims));
        for victim in &victims {
            cluster.dev_start(victim).expect_success();
        }
        load.wait_for_responses(rand::rng().random_range(300..900));
    }
    let ended = load.end();
    println!("{} responses; {} rounds of kills; pauses {pauses:?}", ended.responses.count(), pauses.len());
    ended.check();
    assert!(ended.responses.longest_gap() < SERVICE_LIMIT, "no response for {:?}", ended.responses.longest_gap());
}

fn two_masters(cluster: &DevCluster, first: Option<String>) -> Vec<String> {
    let names = cluster.master_names();
    let mut chosen: Vec<String> = names.sample(&mut rand::rng(), 2).cloned().collect();
    if let Some(first) = first.filter(|first| !chosen.contains(first)) {
        chosen[0] = first;
    }
    chosen
}

/// Kills the `victims` simultaneously and returns the time until clients are served again.
#[track_caller]
fn kill(cluster: &DevCluster, load: &ValueLoad, victims: &[String]) -> Duration {
    let processes: Vec<Process> = victims.iter().map(|victim| cluster.process(victim)).collect();
    let killed_at = Instant::now();
    for process in &processes {
        process.signal(Signal::SIGKILL);
    }
    for process in &processes {
        process.wait_for_exit(END_DEADLINE);
    }
    load.wait_for_recovery(killed_at, SERVICE_LIMIT)
}
