//! Goal: one slow or unreachable node of eight delays clients only until it is noticed.

use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use cairn_tests::host_cluster::{FIRST_NODE_PORT, HostCluster};
use cairn_tests::hosts::Hosts;
use cairn_tests::status::KeyStatus;
use cairn_tests::{ForegroundDaemon, fuse, tools, wait, workload};

use crate::advice::Operator;

/// The faulty node, which is the only daemon on its host.
const NODE: &str = "node-1";
const HOST: usize = 1;
const NODES: usize = 8;
const SLOW_BYTES_PER_SECOND: u64 = 1_000_000;
const DEADLINE: Duration = Duration::from_mins(1);
/// If placement ignored the fault, this many files would all miss the node once in 65,536 runs.
const FILES: usize = 8;

/// Starts a cluster with one host for each node, and creates the local file `source`.
fn start() -> Option<HostCluster> {
    start_with_masters_on(&[NODES])
}

fn start_with_masters_on(hosts: &[usize]) -> Option<HostCluster> {
    if !fuse::is_usable() || !Hosts::is_supported() {
        return None;
    }
    let mut cluster = HostCluster::new(NODES);
    cluster.start_masters(hosts, "history = '0s'\n[timing]\ncollection_grace = '1s'");
    for host in 1..=NODES {
        cluster.add_node(host, "");
    }
    cluster.wait_ready();
    fs::write(cluster.dir().join("source"), workload::random_bytes(1, 512 << 10)).unwrap();
    Some(cluster)
}

/// Returns the index of the faulty node's chunk of `key`. Asserts that no chunk is missing.
fn chunk_on_node(cluster: &HostCluster, key: &str) -> Option<u32> {
    let status: KeyStatus = cluster.run(&["stat", "--json", key]).expect_success().json();
    assert!(status.chunks.iter().all(|chunk| chunk.state == "ok"), "{status:?}");
    status.chunks.iter().find(|chunk| chunk.node.as_deref() == Some(NODE)).map(|chunk| chunk.index)
}

fn put(cluster: &HostCluster, key: &str) -> Option<u32> {
    cluster.run(&["put", "source", key]).expect_success();
    chunk_on_node(cluster, key)
}

fn is_named_as_slow(cluster: &HostCluster) -> bool {
    let status: serde_json::Value = cluster.run(&["status", "--json"]).expect_success().json();
    let mut problems = status["health"]["problems"].as_array().unwrap().iter().map(ToString::to_string);
    problems.any(|problem| problem.contains("slow_nodes") && problem.contains(NODE))
}

fn assert_named_and_avoided(cluster: &HostCluster) {
    wait::until_true_polling_slowly("the health names the node", DEADLINE, || {
        put(cluster, "load");
        is_named_as_slow(cluster)
    });
    for _ in 0..FILES {
        assert_eq!(put(cluster, "load"), None);
        assert!(is_named_as_slow(cluster));
    }
}

fn assert_used_again(cluster: &HostCluster) {
    wait::until_true_polling_slowly("the idle node has recovered", DEADLINE, || !is_named_as_slow(cluster));
    wait::until("the node gets a chunk", DEADLINE, || put(cluster, "load"));
}

fn delay_syncs(cluster: &HostCluster) -> ForegroundDaemon {
    tools::assert_installed("strace");
    let node = cluster.process(NODE).id().to_string();
    let arguments =
        ["-f", "-e", "trace=fsync,fdatasync", "-e", "inject=fsync,fdatasync:delay_enter=200000", "-p", &node];
    let tracer = ForegroundDaemon::spawn(Path::new("strace"), &arguments, &cluster.dir().join("strace.log"));
    wait::until_true("strace is attached", DEADLINE, || tracer.read_log().contains("attached"));
    tracer
}

#[test]
#[ignore = "extends node_with_slow_syncs_is_avoided_until_it_recovers"]
fn node_with_a_slow_link_is_avoided_by_writers_and_readers_until_it_recovers() {
    const LARGE_BYTES: u64 = 8 << 20;
    let Some(cluster) = start() else { return };
    let large = workload::random_file(cluster.dir(), "large", LARGE_BYTES, 2);
    wait::until_true("the node has a data chunk", DEADLINE, || {
        cluster.run(&["put", "large", "large"]).expect_success();
        chunk_on_node(&cluster, "large").is_some_and(|index| index < 4)
    });
    cluster.hosts().limit_rate(HOST, &[FIRST_NODE_PORT], SLOW_BYTES_PER_SECOND);
    assert_named_and_avoided(&cluster);

    let mut sent = [(); FILES].map(|()| {
        let before = cluster.hosts().traffic(HOST).sent_bytes;
        assert!(cluster.run(&["get", "large", "-"]).expect_success().stdout == fs::read(&large.path).unwrap());
        cluster.hosts().traffic(HOST).sent_bytes - before
    });
    // The median, because a reader does turn to the slow node when a busy machine delays the others.
    sent.sort_unstable();
    assert!(sent[FILES / 2] < LARGE_BYTES / 32, "the slow node sent {sent:?} bytes");

    cluster.hosts().remove_rate_limits(HOST);
    assert_used_again(&cluster);
}

#[test]
fn node_with_slow_syncs_is_avoided_until_it_recovers() {
    let Some(cluster) = start_with_masters_on(&[NODES - 2, NODES - 1, NODES]) else { return };
    let operator = Operator::local(cluster.cairn_on(cluster.client_host(), &[]));
    operator.store_files();
    let tracer = delay_syncs(&cluster);
    assert_named_and_avoided(&cluster);
    operator.wait_for("slow_nodes").says("check their disks");
    drop(tracer);
    assert_used_again(&cluster);
    operator.assert_healthy();
}

#[test]
#[ignore = "extends paused_node_delays_copies_by_at_most_six_seconds"]
fn client_waits_only_once_for_a_node_that_it_cannot_reach() {
    /// Longer than a client avoids a failed node that responds to pings.
    const OBSERVED: Duration = Duration::from_secs(13);
    let Some(cluster) = start() else { return };
    let mount = cluster.mount("mount", &[]);
    let write = || drop(tools::copy(&cluster.dir().join("source"), mount.path()).expect_success());
    cluster.hosts().cut(cluster.client_host(), HOST);
    wait::until_true("a write fails on the node", DEADLINE, || {
        write();
        mount.read_log().contains("node failed during a write")
    });
    let start = Instant::now();
    wait::until_true("the observation ends", DEADLINE, || {
        write();
        assert_eq!(chunk_on_node(&cluster, "source"), None);
        start.elapsed() > OBSERVED
    });
    assert_eq!(mount.read_log().matches("node failed during a write").count(), 1);
    assert!(!is_named_as_slow(&cluster));

    cluster.hosts().remove_cuts();
    wait::until("the node gets a chunk", DEADLINE, || {
        write();
        chunk_on_node(&cluster, "source")
    });
}

/// Writes files of 4 MiB through a mount for `period`, and returns the rate in MiB/s.
fn write_rate(mount: &Path, period: Duration) -> f64 {
    let (contents, start, mut files) = (workload::random_bytes(3, 4 << 20), Instant::now(), 0);
    while start.elapsed() < period {
        fs::write(mount.join("load"), &contents).unwrap();
        files += 1;
    }
    f64::from(4 * files) / start.elapsed().as_secs_f64()
}

/// Prints and checks the write rate between 20 and 30 s after `slow_down`, relative to the rate before.
fn measure_recovery<T>(fault: &str, slow_down: impl FnOnce(&HostCluster) -> T) {
    const PERIOD: Duration = Duration::from_secs(10);
    let Some(cluster) = start() else { return };
    let mount = cluster.mount("mount", &[]);
    let normal = write_rate(mount.path(), PERIOD);
    let (_fault, start) = (slow_down(&cluster), Instant::now());
    let [first, second, third] =
        [1, 2, 3].map(|periods| write_rate(mount.path(), (PERIOD * periods).saturating_sub(start.elapsed())));
    let ratio = third / normal;
    fuse::notice(&format!(
        "{fault}: {normal:.0} MiB/s before, then {first:.0}, {second:.0} and {third:.0} MiB/s for 10 s each; ratio {ratio:.2}"
    ));
    assert!(ratio >= 0.7 && is_named_as_slow(&cluster));
}

#[test]
#[ignore = "full size"]
fn write_rate_recovers_within_30_seconds() {
    measure_recovery("link of 1 MB/s", |cluster| {
        cluster.hosts().limit_rate(HOST, &[FIRST_NODE_PORT], SLOW_BYTES_PER_SECOND);
    });
    measure_recovery("syncs of 200 ms", delay_syncs);
}
