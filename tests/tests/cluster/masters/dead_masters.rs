//! Goal: a command that no master can answer says so soon, and scripts can tell.

use std::thread;
use std::time::Duration;

use cairn_tests::{ClusterOptions, CommandOutput, DevCluster, Machine, fuse, tools, wait, workload};

/// A command tries for 10 s; the rest is for a machine that has other work too.
const LIMIT: Duration = Duration::from_secs(20);
/// On a mount a listing takes 10 s at most, a request 30 s, and one that begins when others have waited so long 5 s.
const LISTING_LIMIT: Duration = Duration::from_secs(15);
const REQUEST_LIMIT: Duration = Duration::from_secs(45);

#[test]
fn s42_without_an_elected_master_programs_on_a_mount_wait_no_longer_than_is_said() {
    if !fuse::is_usable() {
        return;
    }
    let _machine = Machine::shared();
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
        scope.spawn(|| run(&inherits));
        let seconds = wait::until("a program ends that has the file open and wrote nothing", REQUEST_LIMIT, || {
            std::fs::read_to_string(&waited).ok()?.trim().parse::<u64>().ok()
        });
        assert!(seconds < 5, "it waited for {seconds} s");
        // At first the master that is left knows nothing of it, and room is known for a second.
        for look in ["ls", "df ."] {
            let refused = wait::until("no master is elected", REQUEST_LIMIT, || {
                Some(run(look)).filter(|finished| !finished.succeeded())
            });
            within(LISTING_LIMIT, refused);
        }
        for change in ["echo > a", "echo > b", "echo > f"] {
            scope.spawn(|| within(REQUEST_LIMIT, run(change).expect_failure()));
        }
    });
    cluster.restart_daemons(&victims);
    run("echo > a; cat f").expect_success();
}

#[test]
fn with_all_masters_dead_every_command_ends_soon_with_6_and_says_what_it_tried() {
    let _machine = Machine::exclusive_at_full_size();
    let cluster = DevCluster::start(ClusterOptions::default());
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
                let answer = cluster.run(command).expect_code(6);
                assert!(answer.elapsed < LIMIT, "took {:?}: {answer}", answer.elapsed);
                assert!(answer.stdout.is_empty(), "messages go to standard error: {answer}");
                let said = &answer.stderr;
                let tried = cluster.masters().split(',').all(|address| said.contains(address));
                assert!(tried, "not all addresses are named: {answer}");
                assert!(said.contains("cairn dev"), "the next step is not named: {answer}");
            });
        }
    });
    cluster.restart_daemons(&masters.iter().map(String::as_str).collect::<Vec<_>>());
    cluster.run(&["stat", "file"]).expect_success();
}
