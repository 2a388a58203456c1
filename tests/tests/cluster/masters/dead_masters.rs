//! Goal: without an elected master, commands fail quickly with an exit code that scripts can check.

use std::thread;
use std::time::Duration;

use cairn_tests::{ClusterOptions, CommandOutput, DevCluster, fuse, tools, wait, workload};

/// A command retries for 10 s; the rest is slack for a busy machine.
const LIMIT: Duration = Duration::from_secs(20);
/// On a mount, a listing fails within 10 s and any other request within 30 s. A request that starts after others have
/// timed out fails within 5 s.
const LISTING_LIMIT: Duration = Duration::from_secs(15);
const REQUEST_LIMIT: Duration = Duration::from_secs(45);

#[test]
#[ignore = "extends s42_queued_requests_time_out_while_a_transfer_continues"]
fn s42_mount_requests_fail_in_time_without_elected_master() {
    if !fuse::is_usable() {
        return;
    }
    let cluster = DevCluster::start(ClusterOptions::default().nodes(3).layout("2+1").mounted());
    let mount = cluster.mount_path();
    let run = |script: &str| tools::shell(&format!("export LC_ALL=C; {script}"), &mount, tools::BULK_DEADLINE);
    let within = |limit: Duration, finished: CommandOutput| assert!(finished.elapsed < limit, "{limit:?}: {finished}");
    run("seq 9 > f").expect_success();
    let victims = ["master-1", "master-2"];
    let processes = victims.map(|name| cluster.process(name).id().to_string()).join(" ");
    let waited = cluster.scratch_dir("elsewhere").join("waited");
    let inherits = format!(
        "exec 3> inherited; echo a >&3; kill -9 {processes}; SECONDS=0; /bin/true; echo $SECONDS > '{}'",
        waited.display()
    );
    thread::scope(|scope| {
        scope.spawn(|| run(&inherits).expect_success());
        let seconds = wait::until("a program that only inherited the open file exits", REQUEST_LIMIT, || {
            std::fs::read_to_string(&waited).ok()?.trim().parse::<u64>().ok()
        });
        assert!(seconds < 5, "the program waited for {seconds} s");
        // The remaining master takes a moment to notice the failure, and free space is cached for a second.
        for look in ["ls", "df ."] {
            let refused = wait::until("no master is elected", REQUEST_LIMIT, || {
                Some(run(look)).filter(|finished| !finished.succeeded())
            });
            within(LISTING_LIMIT, refused);
        }
        let changes = ["echo > a", "echo > b", "echo > f"].map(|change| scope.spawn(move || run(change)));
        let changes = changes.map(|change| change.join().unwrap());
        cluster.restart_daemons(&victims);
        for change in changes {
            within(REQUEST_LIMIT, change.expect_failure());
        }
    });
    assert_eq!(cluster.run(&["cat", "inherited"]).text(), "a\n");
    run("echo > a; cat f").expect_success();
}

#[test]
#[ignore = "extends commands_exit_with_6_without_cluster"]
fn commands_exit_with_6_if_all_masters_are_dead() {
    let cluster = DevCluster::start(ClusterOptions::small().masters(3));
    let file = workload::random_file(&cluster.scratch_dir("source"), "file", 100_000, 1);
    let path = file.path.to_str().unwrap();
    cluster.run(&["put", path, "file"]).expect_success();
    let masters = cluster.master_names();
    for master in &masters {
        cluster.kill(master);
    }
    let commands: [&[&str]; 8] = [
        &["ls"],
        &["get", "file", "-"],
        &["put", path, "other"],
        &["rm", "file"],
        &["stat", "file"],
        &["kv", "get", "key"],
        &["kv", "put", "key", "value"],
        &["status", "--json"],
    ];
    thread::scope(|scope| {
        for command in commands {
            scope.spawn(|| {
                let response = cluster.run(command).expect_code(6);
                assert!(response.elapsed < LIMIT, "the command took {:?}: {response}", response.elapsed);
                assert!(response.stdout.is_empty(), "errors should go to standard error: {response}");
                let output = &response.stderr;
                let tried = cluster.masters().split(',').all(|address| output.contains(address));
                assert!(tried, "the error does not list every address: {response}");
                assert!(output.contains("cairn dev"), "the error does not suggest a next step: {response}");
            });
        }
    });
    cluster.restart_daemons(&masters.iter().map(String::as_str).collect::<Vec<_>>());
    cluster.run(&["stat", "file"]).expect_success();
}
