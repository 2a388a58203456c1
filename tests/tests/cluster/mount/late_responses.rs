//! Goal: an operation that failed because the masters timed out does not take effect later.

use std::fs::File;
use std::io::Write;
use std::time::Duration;

use cairn_tests::{COMMAND_DEADLINE, ClusterOptions, DevCluster, fuse, tools, wait};
use nix::fcntl::{FcntlArg, fcntl};

use super::request_deadline::{SHORT_DEADLINE, SHORT_WRITE_TIMEOUT};

/// The mount's deadline, and ample time for a busy machine.
const RESPONSE_DEADLINE: Duration = Duration::from_mins(2);

/// Changes that each need the masters. Several affect the same file, so they queue and their timeouts overlap. None
/// changes a name, because the kernel serializes such requests.
const CHANGES: [&str; 5] = ["> log", "> log", "> log", "truncate -s 2 log", "truncate -s 0 cut"];

#[test]
#[ignore = "extends s22_commit_without_a_response_applies_once"]
fn timed_out_truncation_is_not_applied_later() {
    if !fuse::is_usable() {
        return;
    }
    let cluster = DevCluster::start(ClusterOptions::small());
    let (first, second) = (cluster.mount_with("first", &[SHORT_DEADLINE]), cluster.mount("second"));
    let make = "for name in log cut; do echo precious > $name; done";
    tools::shell(make, first.path(), COMMAND_DEADLINE).expect_success();
    let mut logger = File::options().append(true).open(first.path().join("log")).unwrap();
    logger.write_all(b"more\n").unwrap();
    logger.sync_all().unwrap();
    let look = "cat log cut; ls";
    let before = tools::shell(look, first.path(), COMMAND_DEADLINE).expect_success().text();

    let masters = cluster.master_names();
    for master in &masters {
        cluster.freeze(master);
    }
    std::thread::scope(|scope| {
        let changes = CHANGES.map(|change| scope.spawn(|| tools::shell(change, first.path(), RESPONSE_DEADLINE)));
        for change in changes {
            let failed = change.join().unwrap().expect_failure();
            let says_why = ["timed out", "No route to host"].iter().any(|why| failed.stderr.contains(why));
            assert!(says_why, "inconclusive: the change failed for another reason: {failed}");
        }
    });
    for master in &masters {
        cluster.thaw(master);
    }

    // Closing waits for all pending operations on the file.
    drop(logger);
    let seen = || tools::shell(look, first.path(), COMMAND_DEADLINE);
    wait::until_true("the mount works again", COMMAND_DEADLINE, || seen().succeeded());
    assert_eq!(seen().expect_success().text(), before, "the files changed on the same mount");
    cluster.run(&["umount", first.path().to_str().unwrap()]).expect_success();
    assert_eq!(
        tools::shell(look, second.path(), COMMAND_DEADLINE).expect_success().text(),
        before,
        "the files changed on the other mount"
    );
}

#[test]
fn s22_chunks_of_timed_out_commit_are_deleted() {
    if !fuse::is_usable() {
        return;
    }
    let cluster = DevCluster::start(ClusterOptions::small());
    let mount = cluster.mount_with("first", &[SHORT_WRITE_TIMEOUT]);
    let mut file = File::create(mount.path().join("file")).unwrap();
    file.write_all(&vec![7; 1 << 20]).unwrap();
    cluster.freeze("master-1");
    let error = file.sync_all().expect_err("fsync should fail while the master is frozen");
    assert_eq!(error.raw_os_error(), Some(nix::libc::ETIMEDOUT), "{error}");
    // Closing waits until the mount has stopped retrying. The requests in the master's sockets are lost with it.
    drop(file);
    cluster.kill("master-1");
    cluster.restart_daemons(&["master-1"]);

    let _ = cluster.run(&["stat", "file"]).expect_code(3);
    wait::until_true("the chunks are deleted", COMMAND_DEADLINE, || cluster.stored_chunks() == 0);
    assert!(
        !cluster.log("master-1").contains("session timed out"),
        "inconclusive: the session timed out, which also deletes the chunks"
    );
}

#[test]
fn s81_timed_out_close_releases_local_locks() {
    if !fuse::is_usable() {
        return;
    }
    let cluster = DevCluster::start(ClusterOptions::small());
    let mount = cluster.mount_with("first", &[SHORT_WRITE_TIMEOUT, "-o", "locks=local"]);
    let mut file = File::create(mount.path().join("file")).unwrap();
    let other = File::open(mount.path().join("file")).unwrap();
    let whole_file =
        libc::flock { l_type: libc::F_WRLCK.try_into().unwrap(), l_whence: 0, l_start: 0, l_len: 0, l_pid: 0 };
    let is_locked = || {
        let mut found = whole_file;
        fcntl(&other, FcntlArg::F_OFD_GETLK(&mut found)).unwrap();
        i32::from(found.l_type) != libc::F_UNLCK
    };
    fcntl(&file, FcntlArg::F_SETLK(&whole_file)).unwrap();
    file.write_all(b"data").unwrap();
    cluster.freeze("master-1");
    assert!(is_locked());
    nix::unistd::close(file).expect_err("close should fail while the master is frozen");
    assert!(!is_locked());
}
