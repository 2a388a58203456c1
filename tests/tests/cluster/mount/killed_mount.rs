//! Goal: a mount killed in mid-copy leaves no key, and its space comes back.

use std::process::Command;
use std::time::{Duration, Instant};

use cairn_tests::scale::{FULL, Scale};
use cairn_tests::{ClusterOptions, CommandOutput, DevCluster, KeyWatcher, Machine, fuse, tools, wait, workload};
use nix::sys::signal::Signal;

/// The session timeout of `cairn dev`. The guard of a killed mount closes the session sooner.
const SESSION_TIMEOUT: Duration = Duration::from_secs(10);
/// What is left to the cluster after that, when the machine has no other work.
const SWEEP_LIMIT: Duration = Duration::from_secs(10);
/// The same when it has: masters may be elected anew meanwhile, and each gives the session its time once more.
const BUSY_SWEEP_LIMIT: Duration = Duration::from_mins(2);
/// A process is stopped, or has ended, and others hear of it.
const STOP_LIMIT: Duration = Duration::from_secs(20);
const LEFT_LIMIT_BYTES: u64 = 16 << 20;

fn lease_epoch(cluster: &DevCluster) -> u64 {
    wait::until("a master is elected", STOP_LIMIT, || {
        let leader = Some(cluster.run(&["master", "leader", "--json"])).filter(CommandOutput::succeeded)?;
        leader.json::<serde_json::Value>()["epoch"].as_u64()
    })
}

#[test]
fn s44_a_mount_that_died_is_cleared_by_the_next_at_the_same_place() {
    if !fuse::is_usable() {
        return;
    }
    let _machine = Machine::shared();
    let cluster = DevCluster::start(ClusterOptions::small());
    let kept = workload::random_file(&cluster.scratch_dir("source"), "kept", 1_000_000, 1);
    let mount = cluster.mount("second");
    tools::copy(&kept.path, mount.path()).expect_success();
    mount.process().kill();
    let dead = std::fs::read_dir(mount.path()).expect_err("nobody serves the directory");
    assert_eq!(dead.raw_os_error(), Some(nix::libc::ENOTCONN), "{dead}");

    let path = mount.path().to_str().unwrap();
    cluster.run(&["mount", path, "--daemon"]).expect_success();
    tools::assert_read_back(mount.path(), [&kept]);
    cluster.run(&["umount", path]).expect_success();
    assert!(!fuse::is_mounted(mount.path()), "two mounts were there, one above the other");
}

/// A thread of the mount then waits for the lock of the directory, which `touch` holds, who waits for the mount.
#[test]
fn programs_end_when_a_mount_dies_while_it_tells_the_kernel_of_a_change() {
    if !fuse::is_usable() {
        return;
    }
    let _machine = Machine::shared();
    let cluster = DevCluster::start(ClusterOptions::small());
    let source = cluster.scratch_dir("source");
    let files = ["gone", "kept"].map(|name| workload::random_file(&source, name, 1000, 1));
    let mount = cluster.mount("second");
    tools::copy_all(&files, mount.path());
    let (killed, told) = (mount.process(), KeyWatcher::start(&cluster, &[]));

    // What the mount hears of when it goes on: a name that is gone, and a new one that no master answers for. If the first
    // comes too early, it takes back the other name three seconds later, since no master tells it of changes.
    killed.signal(Signal::SIGSTOP);
    killed.wait_stopped(STOP_LIMIT);
    cluster.run(&["rm", "gone"]).expect_success();
    told.wait_lines(1, STOP_LIMIT);
    cluster.freeze("master-1");
    let mut touch = Command::new("touch").arg(mount.path().join("new")).spawn().expect("touch is there");
    wait::until_true("touch waits for the mount", STOP_LIMIT, || fuse::waiting_requests(mount.path()) > 0);
    killed.signal(Signal::SIGCONT);
    wait::until_true("the mount waits for touch", STOP_LIMIT, || killed.is_stuck_in_kernel());

    killed.signal(Signal::SIGKILL);
    let ended = wait::within(STOP_LIMIT, || touch.try_wait().expect("it is a child of the test"));
    cluster.thaw("master-1");
    if ended.is_none() {
        fuse::abort(mount.path());
    }
    assert!(ended.is_some_and(|status| !status.success()), "touch waited for a process that is dead");
    killed.wait_for_exit(STOP_LIMIT);
}

#[test]
fn a_mount_killed_in_mid_copy_leaves_no_key_and_gives_its_space_back() {
    if !fuse::is_usable() {
        return;
    }
    let _machine = Machine::exclusive_at_full_size();
    let cluster = DevCluster::start(ClusterOptions::default().mounted());
    let source = cluster.scratch_dir("source");
    let kept = workload::random_file(&source, "kept", 5_000_000, 1);
    tools::copy(&kept.path, &cluster.mount_path()).expect_success();
    let scale = Scale::from_environment();
    let (size, sweep_limit) = (scale.big_file_bytes, if scale == FULL { SWEEP_LIMIT } else { BUSY_SWEEP_LIMIT });
    let lost = workload::random_file(&source, "lost", size, 2);
    // Its write-back would hold up the masters' syncs on the same disk.
    std::fs::File::open(&lost.path).and_then(|file| file.sync_all()).unwrap();
    let (before, epoch) = (cluster.stored_bytes(), lease_epoch(&cluster));

    let (copy, killed_at) = std::thread::scope(|scope| {
        let copy = scope.spawn(|| {
            CommandOutput::run(Command::new("cp").arg(&lost.path).arg(cluster.mount_path()), tools::BULK_DEADLINE)
        });
        wait::until_true("a quarter is stored", tools::BULK_DEADLINE, || cluster.stored_bytes() > before + size / 4);
        cluster.kill("mount");
        (copy.join().expect("cp ends when its mount dies"), Instant::now())
    });
    let _ = copy.expect_failure();
    fuse::detach(&cluster.mount_path());
    let no_key = |when: &str| {
        let answer = cluster.run(&["stat", "lost"]);
        assert_eq!(answer.code(), Some(3), "{when}: {answer}");
    };
    no_key("right after the kill");

    let left = (SESSION_TIMEOUT + sweep_limit).saturating_sub(killed_at.elapsed());
    let back_within = |time| wait::within(time, || (cluster.stored_bytes() <= before + LEFT_LIMIT_BYTES).then_some(()));
    let back = back_within(left).or_else(|| {
        // Each election gives the session its full timeout again.
        let elections = u32::try_from(lease_epoch(&cluster) - epoch).unwrap();
        back_within(SESSION_TIMEOUT * elections)
    });
    let stored = cluster.stored_bytes();
    assert!(
        back.is_some(),
        "{before} bytes were stored before, {stored} are, {:?} after the kill",
        killed_at.elapsed()
    );
    no_key("after the sweep");
    tools::assert_get_matches(&cluster, &kept);
}
