//! Goal: a mount that is killed during a copy leaves no key, and the space it used is freed.

use std::process::Command;
use std::time::{Duration, Instant};

use cairn_tests::scale::{FULL, Scale};
use cairn_tests::{ClusterOptions, CommandOutput, DevCluster, KeyWatcher, fuse, tools, wait, workload};
use nix::sys::signal::Signal;

/// The session timeout of `cairn dev`. The guard of a killed mount closes the session sooner.
const SESSION_TIMEOUT: Duration = Duration::from_secs(10);
/// Time allowed for garbage collection after the session ends, on an idle machine.
const SWEEP_LIMIT: Duration = Duration::from_secs(10);
/// Time allowed for garbage collection on a busy machine, where each new election restarts the session timeout.
const BUSY_SWEEP_LIMIT: Duration = Duration::from_mins(2);
/// Time allowed for a process to stop or exit, and for other processes to notice.
const STOP_LIMIT: Duration = Duration::from_secs(20);
const LEFTOVER_LIMIT_BYTES: u64 = 16 << 20;

fn lease_epoch(cluster: &DevCluster) -> u64 {
    wait::until("a master is elected", STOP_LIMIT, || {
        let leader = Some(cluster.run(&["master", "leader", "--json"])).filter(CommandOutput::succeeded)?;
        leader.json::<serde_json::Value>()["epoch"].as_u64()
    })
}

#[test]
fn s44_new_mount_replaces_dead_mount() {
    if !fuse::is_usable() {
        return;
    }
    let cluster = DevCluster::start(ClusterOptions::small());
    let kept = workload::random_file(&cluster.scratch_dir("source"), "kept", 1_000_000, 1);
    let mount = cluster.mount("second");
    tools::copy(&kept.path, mount.path()).expect_success();
    mount.process().kill();
    let dead = std::fs::read_dir(mount.path()).expect_err("listing a dead mount should fail");
    assert_eq!(dead.raw_os_error(), Some(nix::libc::ENOTCONN), "{dead}");

    let path = mount.path().to_str().unwrap();
    cluster.run(&["mount", path, "--daemon"]).expect_success();
    tools::assert_read_back(mount.path(), [&kept]);
    cluster.run(&["umount", path]).expect_success();
    assert!(!fuse::is_mounted(mount.path()), "the new mount was stacked on the dead one");
}

/// During the invalidation, a mount thread waits for the directory lock. `touch` holds that lock and waits for the
/// mount.
#[test]
fn programs_exit_if_mount_dies_during_invalidation() {
    if !fuse::is_usable() {
        return;
    }
    let cluster = DevCluster::start(ClusterOptions::small());
    let source = cluster.scratch_dir("source");
    let files = ["gone", "kept"].map(|name| workload::random_file(&source, name, 1000, 1));
    let mount = cluster.mount("second");
    tools::copy_all(&files, mount.path());
    let (killed, watcher) = (mount.process(), KeyWatcher::start(&cluster, &[]));

    // When the mount resumes, it receives a deletion and a create request that the frozen master cannot serve. If it
    // handles the deletion too early, it invalidates the other name three seconds later, because its watch is down.
    killed.signal(Signal::SIGSTOP);
    killed.wait_stopped(STOP_LIMIT);
    cluster.run(&["rm", "gone"]).expect_success();
    watcher.wait_lines(1, STOP_LIMIT);
    cluster.freeze("master-1");
    let mut touch = Command::new("touch").arg(mount.path().join("new")).spawn().expect("cannot start touch");
    wait::until_true("touch waits for the mount", STOP_LIMIT, || fuse::waiting_requests(mount.path()) > 0);
    killed.signal(Signal::SIGCONT);
    wait::until_true("the mount waits for touch", STOP_LIMIT, || killed.is_stuck_in_kernel());

    killed.signal(Signal::SIGKILL);
    let ended = wait::within(STOP_LIMIT, || touch.try_wait().expect("cannot wait for touch"));
    cluster.thaw("master-1");
    if ended.is_none() {
        fuse::abort(mount.path());
    }
    assert!(ended.is_some_and(|status| !status.success()), "touch should fail when the mount dies");
    killed.wait_for_exit(STOP_LIMIT);
}

#[test]
fn mount_killed_during_copy_leaves_no_key_or_data() {
    if !fuse::is_usable() {
        return;
    }
    let cluster = DevCluster::start(ClusterOptions::one_master().mounted());
    let source = cluster.scratch_dir("source");
    let kept = workload::random_file(&source, "kept", 5_000_000, 1);
    tools::copy(&kept.path, &cluster.mount_path()).expect_success();
    let scale = Scale::from_environment();
    let (size, sweep_limit) =
        (scale.big_file_bytes.max(128 << 20), if scale == FULL { SWEEP_LIMIT } else { BUSY_SWEEP_LIMIT });
    let lost = workload::random_file(&source, "lost", size, 2);
    // Otherwise the source file's write-back would delay the masters' syncs on the same disk.
    std::fs::File::open(&lost.path).and_then(|file| file.sync_all()).unwrap();
    let (before, epoch) = (cluster.stored_bytes(), lease_epoch(&cluster));

    let (copy, killed_at) = std::thread::scope(|scope| {
        let copy = scope.spawn(|| {
            CommandOutput::run(Command::new("cp").arg(&lost.path).arg(cluster.mount_path()), tools::BULK_DEADLINE)
        });
        wait::until_true("a quarter of the file is stored", tools::BULK_DEADLINE, || {
            cluster.stored_bytes() > before + size / 4
        });
        cluster.kill("mount");
        (copy.join().expect("cp should exit when the mount dies"), Instant::now())
    });
    let _ = copy.expect_failure();
    fuse::detach(&cluster.mount_path());
    let no_key = |when: &str| {
        let response = cluster.run(&["stat", "lost"]);
        assert_eq!(response.code(), Some(3), "{when}: {response}");
    };
    no_key("right after the kill");

    let left = (SESSION_TIMEOUT + sweep_limit).saturating_sub(killed_at.elapsed());
    let back_within =
        |time| wait::within(time, || (cluster.stored_bytes() <= before + LEFTOVER_LIMIT_BYTES).then_some(()));
    let back = back_within(left).or_else(|| {
        // Each election gives the session its full timeout again.
        let elections = u32::try_from(lease_epoch(&cluster) - epoch).unwrap();
        back_within(SESSION_TIMEOUT * elections)
    });
    let stored = cluster.stored_bytes();
    assert!(
        back.is_some(),
        "stored bytes went from {before} to {stored}, measured {:?} after the kill",
        killed_at.elapsed()
    );
    no_key("after the sweep");
    tools::assert_get_matches(&cluster, &kept);
}
