//! Goal: locks exclude the programs of one mount as on a local disk, also when the locked file is written.

use cairn_tests::{TwoMounts, tools};

#[test]
#[ignore = "extends s52_counter_on_two_mounts_is_exact_through_an_election"]
fn s52_counter_under_flock_loses_no_increment() {
    let Some(mounts) = TwoMounts::start() else { return };
    mounts.run(
        r#"
LOOPS = """for _ in 1 2 3 4; do
    (for _ in $(seq 10); do flock n sh -c 'v=$(cat n); echo $((v+1)) >n'; done) &
done; wait"""
put("n", b"0\n")
shell(LOOPS)
assert read("n") == b"40\n", read("n")
# A reader that never locks must neither block the others nor be moved.
idle = os.open("n", os.O_RDONLY)
shell(LOOPS)
assert (read("n"), os.read(idle, 10)) == (b"80\n", b"40\n")
"#,
    );
}

#[test]
fn s52_taking_a_lock_moves_a_handle_to_the_current_version() {
    let Some(mounts) = TwoMounts::start() else { return };
    mounts.run(
        r#"
for flags in (os.O_RDONLY, os.O_RDWR):
    for lock in (fcntl.flock, fcntl.lockf):
        for index, mount in enumerate((here, there)):
            name = f"{flags}-{lock.__name__}-{index}"
            put(name, b"the first version")
            handle = os.open(name, flags)
            assert os.pread(handle, 100, 0) == b"the first version"
            for new in (b"shorter", b"a much longer version than both"):
                write(f"{mount}/{name}", new)
                lock(handle, fcntl.LOCK_SH)
                assert os.pread(handle, 100, 0) == new, name
                lock(handle, fcntl.LOCK_UN)
            os.close(handle)

def count():
    for _ in range(10):
        with open("n", "rb") as locked:
            fcntl.flock(locked, fcntl.LOCK_EX)
            write("n", b"%d" % (int(locked.read()) + 1))
put("n", b"0")
threads = [threading.Thread(target=count) for _ in range(4)]
[thread.start() for thread in threads]
[thread.join() for thread in threads]
assert read("n") == b"40", read("n")
"#,
    );
}

#[test]
fn s09_s52_locked_handle_sees_an_overwrite_elsewhere_only_at_its_next_lock() {
    let Some(mounts) = TwoMounts::start() else { return };
    mounts.run(
        r#"
put("f", b"1" * 100_000)
handle = os.open("f", os.O_RDONLY)
fcntl.flock(handle, fcntl.LOCK_SH)
seen = os.read(handle, 8192)
write(f"{there}/f", b"2" * 200_000)
until(lambda: os.stat("f").st_size == 200_000)
assert read("f") == b"2" * 200_000 and os.fstat(handle).st_size == 100_000
seen += b"".join(iter(lambda: os.read(handle, 8192), b""))
assert seen == b"1" * 100_000
fcntl.flock(handle, fcntl.LOCK_UN)
fcntl.flock(handle, fcntl.LOCK_SH)
assert os.pread(handle, 300_000, 0) == b"2" * 200_000
"#,
    );
}

#[test]
fn s52_lock_never_changes_the_version_of_another_reader() {
    let Some(mounts) = TwoMounts::start() else { return };
    mounts.run(
        r#"
put("f", b"old")
reader, locker = os.open("f", os.O_RDONLY), os.open("f", os.O_RDONLY)
write("f", b"new")
fails_with(errno.EAGAIN, fcntl.flock, locker, fcntl.LOCK_EX | fcntl.LOCK_NB)
fcntl.flock(locker, fcntl.LOCK_EX)
assert subprocess.run(["flock", "-n", "f", "true"]).returncode == 1
fails_with(errno.ESTALE, os.pread, locker, 10, 0)
assert os.pread(reader, 10, 0) == b"old"
os.close(reader)
fcntl.flock(locker, fcntl.LOCK_UN)
fcntl.flock(locker, fcntl.LOCK_EX)
assert os.pread(locker, 10, 0) == b"new"
"#,
    );
}

#[test]
fn s52_signals_interrupt_waiters_and_closing_releases_locks() {
    let Some(mounts) = TwoMounts::start() else { return };
    mounts.run(
        r#"
put("f", b"bytes")
holder = os.open("f", os.O_RDWR)
fcntl.flock(holder, fcntl.LOCK_EX)
assert subprocess.run(["flock", "-w", "0.2", "f", "true"]).returncode == 1
for ending in (signal.SIGTERM, signal.SIGKILL):
    ended = subprocess.run(["timeout", "--foreground", "--preserve-status", "-s", str(int(ending)), "0.5", "flock", "f", "true"])
    assert ended.returncode == 128 + ending, ended

def can_lock(first):
    child = f"import fcntl; fcntl.lockf(open('f', 'r+'), fcntl.LOCK_EX | fcntl.LOCK_NB, 1, {first})"
    return subprocess.run([sys.executable, "-c", child], capture_output=True).returncode == 0
fcntl.lockf(holder, fcntl.LOCK_EX, 2, 0)
assert not can_lock(1) and can_lock(2), "only overlapping ranges should conflict, independently of flock"
os.close(os.open("f", os.O_RDONLY))
assert can_lock(1), "closing any descriptor releases the POSIX locks of a process"

os.rename("f", "g")
assert subprocess.run(["flock", "-n", "g", "true"]).returncode == 1, "the lock stays with the file"
for _ in range(50):
    next_holder = os.open("g", os.O_RDONLY)
    os.close(holder)
    holder = next_holder
    fcntl.flock(holder, fcntl.LOCK_EX | fcntl.LOCK_NB)
"#,
    );
}

#[test]
fn s53_read_only_sqlite_connection_excludes_writers_and_sees_their_commits() {
    let Some(mounts) = TwoMounts::start() else { return };
    tools::assert_installed("sqlite3");
    mounts.run(
        r#"
import sqlite3
def succeeds(sql):
    return subprocess.run(["sqlite3", "db", sql], capture_output=True).returncode == 0
assert succeeds("create table t(a); insert into t values(1)")
put("db", read("db"))
reader = sqlite3.connect("file:db?mode=ro", uri=True, isolation_level=None)
rows = lambda: reader.execute("select a from t").fetchall()
assert succeeds("update t set a = 2")
for value in (3, 4):
    reader.execute("begin")
    assert rows() == [(value - 1,)]
    assert not succeeds("update t set a = 0"), "a writer committed during a read transaction"
    reader.execute("commit")
    assert succeeds(f"update t set a = {value}")
writer = sqlite3.connect("db", isolation_level=None)
writer.execute("pragma synchronous = off")
writer.execute("update t set a = 5")
assert rows() == [(5,)], "the reader should see writes that the mount has not committed yet"
"#,
    );
}
