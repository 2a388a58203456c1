//! Goal: a failed write commits nothing, a sync is durable, and no append is lost.

use std::fs::{self, File};
use std::io::{ErrorKind, Write};

use cairn_tests::{ClusterOptions, DevCluster, TwoMounts, fuse};

#[test]
fn s21_refused_write_or_truncation_commits_no_fragment() {
    let Some(mounts) = TwoMounts::start() else { return };
    mounts.run(
        r#"
failures = [
    (errno.EFBIG, lambda handle: os.pwrite(handle, b"x", 1 << 44)),
    (errno.EFBIG, lambda handle: os.ftruncate(handle, 1 << 62)),
    (errno.ENOSPC, lambda handle: os.posix_fallocate(handle, 0, 1 << 50)),
]
put("f", b"old")
for code, fail in failures:
    handle = os.open("f", os.O_WRONLY | os.O_TRUNC)
    os.write(handle, b"a fragment")
    fails_with(code, fail, handle)
    fails_with(code, os.close, handle)
    assert read("f") == b"old" == stored("f")
"#,
    );
}

#[test]
fn s21_write_that_timed_out_commits_no_fragment() {
    if !fuse::is_usable() {
        return;
    }
    let cluster = DevCluster::start(ClusterOptions::small());
    let mount = cluster.mount_with("mount", &[super::request_deadline::SHORT_WRITE_TIMEOUT]);
    let mut file = File::create(mount.path().join("f")).unwrap();
    file.write_all(b"committed").unwrap();
    file.sync_all().unwrap();
    // The first row after a commit needs a new segment from the master.
    cluster.freeze("master-1");
    let failure = file.write_all(&vec![7; 1 << 20]).unwrap_err().kind();
    cluster.thaw("master-1");
    assert!([ErrorKind::TimedOut, ErrorKind::HostUnreachable].contains(&failure), "{failure}");
    assert!(file.sync_all().is_err());
    drop(file);
    cluster.run(&["ready", "--wait"]).expect_success();
    assert_eq!(fs::read(mount.path().join("f")).unwrap(), b"committed");
    assert_eq!(cluster.run(&["cat", "f"]).expect_success().text(), "committed");
}

#[test]
fn s19_synchronous_writes_and_fsync_of_a_reader_survive_a_killed_mount() {
    let Some(mounts) = TwoMounts::start() else { return };
    mounts.run(
        r#"
flags = {"sync": os.O_SYNC, "dsync": os.O_DSYNC, "append": os.O_SYNC | os.O_APPEND, "rwf": 0, "fsync": 0}
handles = {name: os.open(name, os.O_CREAT | os.O_WRONLY | flag) for name, flag in flags.items()}
put("early", b"old")
early_reader = os.open("early", os.O_RDONLY)
handles["early"] = os.open("early", os.O_WRONLY | os.O_TRUNC)
for record in range(3):
    for name, handle in handles.items():
        os.pwritev(handle, [b"paid\n"], 5 * record, os.RWF_DSYNC if name == "rwf" else 0)
os.fsync(os.open("fsync", os.O_RDONLY))
os.fsync(early_reader)
os.chdir("/")
os.kill(here_pid, signal.SIGKILL)
kept = {name: stored(name) for name in handles}
assert set(kept.values()) == {b"paid\n" * 3}, kept
"#,
    );
}

#[test]
fn s28_rotating_a_log_under_its_appenders_loses_no_line() {
    let Some(mounts) = TwoMounts::start() else { return };
    mounts.run(
        r#"
from concurrent.futures import ThreadPoolExecutor
def append(writer):
    for n in range(sized(40, 100)):
        write("log", b"%d %d\n" % (writer, n), "ab")
with ThreadPoolExecutor(2) as pool:
    appenders, rotations = [pool.submit(append, writer) for writer in range(2)], 0
    while not all(appender.done() for appender in appenders):
        try:
            os.rename("log", f"log.{rotations}")
            rotations += 1
        except FileNotFoundError:
            pass
    [appender.result() for appender in appenders]
lines = sorted(line for name in os.listdir() for line in read(name).splitlines())
assert rotations > 0 and lines == sorted(b"%d %d" % (writer, n) for writer in range(2) for n in range(sized(40, 100)))
"#,
    );
}

#[test]
fn s67_two_mounts_that_append_to_one_file_lose_no_line() {
    let Some(mounts) = TwoMounts::start() else { return };
    mounts.run(
        r#"
shell(f"""for mount in {here} {there}; do
    (for n in $(seq 40); do echo $mount $n >> $mount/log; done) &
done; wait""")
lines = stored("log").decode().splitlines()
for mount in (here, there):
    assert [line for line in lines if line.startswith(mount)] == [f"{mount} {n}" for n in range(1, 41)], lines
"#,
    );
}

#[test]
#[ignore = "extends s67_two_mounts_that_append_to_one_file_lose_no_line"]
fn s67_appends_of_any_size_are_reapplied_on_the_newer_version() {
    let Some(mounts) = TwoMounts::start() else { return };
    mounts.run(
        r#"
for size in (10, 5000, 3_000_001):
    name, expected = str(size), b""
    # Both mounts create the file, and then append after a commit of their own.
    handles = [os.open(f"{mount}/{name}", os.O_CREAT | os.O_RDWR | os.O_APPEND) for mount in (here, there)]
    for _ in range(2):
        pieces = [os.urandom(size) for _ in handles]
        for handle, piece in zip(handles, pieces):
            assert os.write(handle, piece) == size
        for handle, piece in zip(handles, pieces):
            os.fsync(handle)
            expected += piece
            assert os.pread(handle, len(expected) + 1, 0) == expected
    [os.close(handle) for handle in handles]
    assert stored(name) == expected and read(name) == expected

logger = os.open("10", os.O_WRONLY | os.O_APPEND)
os.write(logger, b"late")
write(f"{there}/10", b"rotated ")
os.close(logger)
assert read("10") == b"rotated late" == stored("10")
"#,
    );
}
