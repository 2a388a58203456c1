//! Goal: a file that stays open for writing neither hides nor undoes other clients' changes, and can be stored
//! periodically.

use std::fs::File;
use std::io::Write;

use cairn_tests::{ClusterOptions, DevCluster, TwoMounts, fuse, tools, wait};

#[test]
fn s90_open_appender_hides_no_line() {
    let Some(mounts) = TwoMounts::start() else { return };
    mounts.run(
        r#"
import gzip
for name, old, own in [
    ("idle", b"old\n", b""), ("new", b"", b""), ("busy", b"old\n", b"own\n"), ("large", b"", b"own\n" * 200_000),
]:
    if old:
        put(name, old)
    writer = os.open(name, os.O_CREAT | os.O_WRONLY | os.O_APPEND)
    os.write(writer, own)
    write(f"{there}/{name}", b"one\n", "ab")
    if not own:
        until(lambda: os.stat(name).st_size == len(old) + 4)
    assert read(name) == old + b"one\n" + own, name
    assert stored(name) == old + b"one\n" + own, name
    write(f"{there}/{name}", b"two\n", "ab")
    shell(f"gzip -k {name}")
    os.close(writer)
    assert gzip.decompress(read(name + ".gz")) == old + b"one\n" + own + b"two\n" == stored(name), name
"#,
    );
}

#[test]
fn s17_s90_idle_writer_hides_no_overwrite_replacement_or_deletion() {
    let Some(mounts) = TwoMounts::start() else { return };
    mounts.run(
        r#"
old = os.urandom(1 << 20)
put("log", old)
log, reader = os.open("log", os.O_WRONLY | os.O_APPEND), os.open("log", os.O_RDONLY)
assert os.read(reader, 10) == old[:10]
write(f"{there}/log", b"short")
assert read("log") == b"short"
assert os.read(reader, len(old)) == old[10:], "a reader keeps its version"
os.write(log, b", more")
os.fsync(log)
assert stored("log") == b"short, more" == read("log")
shell(": > log")
until(lambda: stored("log") == b"")
write(f"{there}/other", b"other")
os.rename(f"{there}/other", f"{there}/log")
assert read("log") == b"other"
log = os.open("log", os.O_WRONLY | os.O_APPEND)
run("rm", "log")
fails_with(errno.ENOENT, read, "log")

for name, locks in [("plain", False), ("locked", True)]:
    put(name, b"version 1")
    handle = os.open(name, os.O_RDWR)
    assert read(name) == b"version 1"
    write(f"{there}/{name}", b"two")
    assert read(name) == b"two"
    if locks:
        fcntl.flock(handle, fcntl.LOCK_EX)
        os.write(handle, b"T")
        os.close(handle)
    else:
        fails_with(errno.ESTALE, os.write, handle, b"T")
    assert stored(name) == (b"Two" if locks else b"two")
"#,
    );
}

#[test]
fn s36_s75_commit_changes_only_the_attributes_that_its_session_set() {
    let Some(mounts) = TwoMounts::start() else { return };
    mounts.run(
        r#"
def sync_directory(mount):
    directory = os.open(mount, os.O_RDONLY)
    os.fsync(directory)
    os.close(directory)
def shown(path):
    found = os.stat(path)
    return found.st_mode & 0o7777, found.st_mtime

with mounted("-o", "user_xattr") as a, mounted("-o", "user_xattr") as b:
    for flags in (os.O_APPEND, os.O_TRUNC, 0):
        ours, theirs = f"{a}/{flags}", f"{b}/{flags}"
        put(str(flags), b"old")
        os.setxattr(theirs, "user.gone", b"")
        handle = os.open(ours, os.O_WRONLY | flags)
        os.write(handle, b"new")
        os.utime(handle, (7, 7))
        os.setxattr(handle, "user.a", b"")
        os.removexattr(handle, "user.gone")
        os.chmod(theirs, 0o604)
        os.setxattr(theirs, "user.b", b"")
        os.close(handle)
        for path in (ours, theirs):
            until(lambda: shown(path) == (0o604, 7) and sorted(os.listxattr(path)) == ["user.a", "user.b"])

put("f", b"old")
for n in range(1, 9):
    os.chmod("f", 0o600 + n)
    os.utime(f"{there}/f", (n, n))
    sync_directory(here), sync_directory(there)
    until(lambda: shown("f") == (0o600 + n, n) == shown(f"{there}/f"))

log = os.open("f", os.O_WRONLY | os.O_APPEND)
os.write(log, b"uncommitted")
for mode, source, target in [(0o640, here, there), (0o660, there, here)]:
    os.chmod(f"{source}/f", mode)
    until(lambda: shown(f"{target}/f")[0] == mode)
os.close(log)
assert shown("f")[0] == 0o660
"#,
    );
}

#[test]
fn s91_open_log_is_committed_periodically_and_survives_an_outage() {
    if !fuse::is_usable() {
        return;
    }
    let cluster = DevCluster::start(ClusterOptions::small());
    let mount = cluster.mount_with("mount", &["-o", "commit=200ms"]);
    let wait_for_log = |text| wait::until_true(text, tools::BULK_DEADLINE, || mount.read_log().contains(text));
    let wait_for_commit = |text: &str| {
        wait::until_true("the log is stored", tools::BULK_DEADLINE, || cluster.run(&["cat", "log"]).text() == text);
    };
    let mut plain = File::create(mount.path().join("plain")).unwrap();
    plain.write_all(b"unfinished").unwrap();
    let mut log = File::options().create(true).append(true).open(mount.path().join("log")).unwrap();
    // Too long to be stored on the masters.
    let line = "x".repeat(5000);
    log.write_all(line.as_bytes()).unwrap();
    wait_for_commit(&line);

    for node in cluster.node_names() {
        cluster.kill(&node);
    }
    log.write_all(line.as_bytes()).unwrap();
    // A commit that starts before the masters notice the failures waits instead.
    wait::until_true("a commit meets the outage", tools::BULK_DEADLINE, || {
        ["periodic commit postponed", "writes are waiting"].iter().any(|text| mount.read_log().contains(text))
    });
    for node in cluster.node_names() {
        cluster.dev_start(&node).expect_success();
    }
    log.write_all(line.as_bytes()).unwrap();
    wait_for_commit(&line.repeat(3));
    assert_eq!(cluster.run(&["ls"]).text(), "log\n");

    cluster.run(&["rm", "log"]).expect_success();
    log.write_all(b"kept").unwrap();
    wait_for_commit("kept");

    // The appends have no successor if a link has their name.
    let other = cluster.mount_with("other", &[]);
    std::os::unix::fs::symlink("target", other.path().join("link")).unwrap();
    std::fs::rename(other.path().join("link"), other.path().join("log")).unwrap();
    log.write_all(b"lost").unwrap();
    wait_for_log("is lost");
    assert_eq!(log.write_all(b"more").unwrap_err().raw_os_error(), Some(nix::libc::ESTALE));
}

#[test]
fn s91_commit_all_stores_a_redirection_but_not_its_truncation() {
    if !fuse::is_usable() {
        return;
    }
    let cluster = DevCluster::start(ClusterOptions::small());
    let mount = cluster.mount_with("mount", &["-o", "commit_all,commit=200ms"]);
    std::fs::write(mount.path().join("result"), "old").unwrap();
    let _result = File::create(mount.path().join("result")).unwrap();
    let mut log = File::create(mount.path().join("log")).unwrap();
    let line = "x".repeat(300_000);
    for lines in 1..=3 {
        log.write_all(line.as_bytes()).unwrap();
        let is_stored = || cluster.run(&["cat", "log"]).text() == line.repeat(lines);
        wait::until_true("the log is stored", tools::BULK_DEADLINE, is_stored);
    }
    assert_eq!(cluster.run(&["cat", "result"]).text(), "old");
}
