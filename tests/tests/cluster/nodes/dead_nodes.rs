//! Goal: with six nodes, reads survive any two dead nodes and writes survive one. With two dead nodes, writes fail
//! immediately and the error names the nodes.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::time::{Duration, Instant};

use cairn_tests::sample::sample_cases;
use cairn_tests::scale::Scale;
use cairn_tests::{COMMAND_DEADLINE, ClusterOptions, DevCluster, fuse, tools, wait, workload};

/// Time allowed for `cairn status` to report a killed node as dead: 5 s plus a few heartbeats.
const KNOWN_DEAD_DEADLINE: Duration = Duration::from_secs(15);
/// Number of node pairs that the short run kills. Also the stride with which files are read for each pair.
const SOME_PAIRS: usize = 3;
/// Time within which a refused `open` must return.
const REFUSAL_LIMIT: Duration = Duration::from_secs(1);

fn pairs(names: &[String]) -> Vec<[&str; 2]> {
    let numbers = 0..names.len();
    let pairs = numbers.flat_map(|first| (first + 1..names.len()).map(move |second| (first, second)));
    pairs.map(|(first, second)| [names[first].as_str(), names[second].as_str()]).collect()
}

#[test]
fn files_stay_readable_with_any_two_nodes_dead() {
    if !fuse::is_usable() {
        return;
    }
    let scale = Scale::from_environment();
    let cluster = DevCluster::start(ClusterOptions::one_master().mounted());
    let (big, tree) = tools::copy_big_file_and_tree(&cluster, scale);

    let names = cluster.node_names();
    let pairs = pairs(&names);
    assert_eq!(pairs.len(), 15);
    let files: Vec<_> = tree.iter().chain([&big]).collect();
    for (number, pair) in sample_cases(SOME_PAIRS, &pairs).iter().enumerate() {
        for name in pair {
            cluster.kill(name);
        }
        // A new mount has nothing cached.
        let mount = cluster.mount(&format!("without-{}-{}", pair[0], pair[1]));
        // Each pair reads a different subset of the files; together the subsets cover all files.
        tools::assert_read_back(mount.path(), files.iter().copied().skip(number % SOME_PAIRS).step_by(SOME_PAIRS));
        drop(mount);
        cluster.restart_daemons(pair);
    }
}

#[test]
fn writes_succeed_with_one_of_six_nodes_dead() {
    if !fuse::is_usable() {
        return;
    }
    let cluster = DevCluster::start(ClusterOptions::one_master().mounted());
    let source = cluster.scratch_dir("source");
    let files: Vec<_> =
        (0..6).map(|n| workload::random_file(&source, &format!("file-{n}"), 1 << (10 + 3 * n), n)).collect();

    cluster.kill("node-4");
    // The masters have not detected the failure yet.
    tools::copy_all(&files[..3], &cluster.mount_path());
    cluster.wait_nodes(KNOWN_DEAD_DEADLINE, "dead", &["node-4"]);
    tools::copy_all(&files[3..], &cluster.mount_path());
    tools::assert_read_back(cluster.mount("second").path(), &files);

    cluster.restart_daemons(&["node-4"]);
    tools::assert_read_back(cluster.mount("third").path(), &files);
}

#[test]
fn fallocate_succeeds_under_a_master_that_never_heard_from_the_dead_node() {
    if !fuse::is_usable() {
        return;
    }
    tools::assert_installed("fallocate");
    let cluster = DevCluster::start(ClusterOptions::one_master().mounted());
    let master = cluster.elected();
    for name in ["node-4", &master] {
        cluster.dev_kill(name).expect_success();
    }
    cluster.dev_start(&master).expect_success();
    tools::shell("fallocate -l 1M file", &cluster.mount_path(), COMMAND_DEADLINE).expect_success();
}

#[test]
fn create_fails_immediately_with_two_of_six_nodes_dead() {
    if !fuse::is_usable() {
        return;
    }
    let cluster = DevCluster::start(ClusterOptions::one_master().mounted());
    let file = workload::random_file(&cluster.scratch_dir("source"), "file", 1 << 20, 1);
    tools::copy(&file.path, &cluster.mount_path()).expect_success();
    let dead = ["node-2", "node-5"];
    for name in dead {
        cluster.kill(name);
    }
    cluster.wait_nodes(KNOWN_DEAD_DEADLINE, "dead", &dead);

    let log_before = cluster.log("mount").len();
    let refusals = (0..3).map(|_| {
        let start = Instant::now();
        let error =
            File::create(cluster.mount_path().join("new")).expect_err("create should fail with two of six nodes dead");
        (start.elapsed(), error)
    });
    // Uses the fastest attempt, because the machine may be busy.
    let (took, error) = refusals.min_by_key(|(took, _)| *took).expect("there are three attempts");
    assert!(took < REFUSAL_LIMIT, "the open was refused only after {took:?}: {error}");
    assert_eq!(error.raw_os_error(), Some(nix::libc::EHOSTUNREACH), "{error}");
    let output = cluster.log("mount")[log_before..].to_owned();
    assert!(dead.iter().all(|name| output.contains(name)), "the mount's log does not name {dead:?}: {output}");

    let put = cluster.run(&["put", file.path.to_str().unwrap(), "other"]).expect_code(5);
    assert!(dead.iter().all(|name| put.stderr.contains(name)), "the error does not name {dead:?}: {put}");
    let other = cluster.run(&["stat", "other"]);
    assert_eq!(other.code(), Some(3), "a refused write should leave no key: {other}");
    tools::assert_read_back(&cluster.mount_path(), [&file]);

    cluster.restart_daemons(&dead);
    tools::copy(&file.path, &cluster.mount_path().join("new")).expect_success();
}

/// Copies of a file with many segments stand in for many files.
#[test]
#[ignore = "extends slow_count_is_marked_and_never_stands_in_for_other_nodes"]
fn status_of_a_large_cluster_shows_no_redundancy_from_before_a_failure() {
    const COPIES: u64 = 600;
    if !fuse::is_usable() {
        return;
    }
    let cluster = DevCluster::start(ClusterOptions::one_master());
    cluster.run(&["settings", "set", "--cell-size", "4KiB"]).expect_success();
    let mount = cluster.mount("writer");
    let file = File::create(mount.path().join("file")).unwrap();
    // `std::fs::copy` copies at most 1 GiB per call, and only a copy of the whole file shares its data.
    for segment in 0..500 {
        file.write_all_at(&[1; 16_384], segment << 21).unwrap();
        file.sync_all().unwrap();
    }
    drop(file);
    for copy in 0..COPIES {
        std::fs::copy(mount.path().join("file"), mount.path().join(copy.to_string())).unwrap();
    }
    wait::until_true("all files are counted", COMMAND_DEADLINE, || {
        cluster.status().redundancy.get("2") == Some(&(COPIES + 1))
    });

    let names = ["node-1", "node-2", "node-3"];
    for name in names {
        cluster.kill(name);
    }
    let lost = wait::until("the status shows the dead nodes and a count", COMMAND_DEADLINE, || {
        let status = cluster.status();
        status.redundancy.get("lost").copied().filter(|_| names.iter().all(|name| status.node(name).state == "dead"))
    });
    assert_eq!(lost, COPIES + 1);
}
