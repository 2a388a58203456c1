//! Goal: locks exclude the programs of all mounts, and each holder sees what the previous one did.

use std::process::Command;

use cairn_tests::bare_cluster::{BareCluster, DaemonMode};
use cairn_tests::binary::cairn_binary;
use cairn_tests::{COMMAND_DEADLINE, ClusterOptions, CommandOutput, DevCluster, Mount, TwoMounts, fuse, tools};

/// Runs a Python script. Its arguments are the paths and the process ids of two mounts, followed by `more`.
#[track_caller]
pub(super) fn run_python(script: &str, mounts: [&Mount; 2], more: &str) {
    let mut python = Command::new("python3");
    python.args(["-c", script]).args(mounts.map(Mount::path));
    python.args(mounts.map(|mount| mount.process().id().to_string())).arg(more);
    let finished = CommandOutput::run(&mut python, tools::BULK_DEADLINE);
    assert!(finished.succeeded(), "{finished}\nlogs:\n{}\n{}", mounts[0].read_log(), mounts[1].read_log());
}

#[test]
fn s52_s78_s79_s81_locks_hold_across_mounts() {
    let Some(mounts) = TwoMounts::start() else { return };
    mounts.run(
        r#"
import struct
def is_free(path):
    return subprocess.run(["flock", "-n", path, "true"]).returncode == 0

# Both mounts create the lock file. It protects a counter, and a marker that each holder creates or deletes.
put("n", b"0\n")
STEP = "v=$(cat n); if [ $((v % 2)) = 0 ]; then [ ! -e odd ]; echo >odd; else rm odd; fi; echo $((v+1)) >n"
loops = [f"cd {mount}; for _ in $(seq 5); do flock new sh -ec '{STEP}'; done" for mount in (here, there)]
loops += [f"cd {mount}; for _ in $(seq 5); do (flock 9; echo $$ >&9; {STEP}) 9>new; done" for mount in (here, there)]
assert [loop.wait() for loop in [subprocess.Popen(["bash", "-ec", loop]) for loop in loops]] == [0] * 4
assert stored("n") == b"20\n", stored("n")

put("f", b"0123456789")
holder, other = os.open("f", os.O_RDWR), os.open(f"{there}/f", os.O_RDWR)
fcntl.lockf(holder, fcntl.LOCK_EX, 4, 2)
query = struct.pack("hhqqi4x", fcntl.F_RDLCK, 0, 0, 0, 0)
assert struct.unpack("hhqqi4x", fcntl.fcntl(other, fcntl.F_GETLK, query)) == (fcntl.F_WRLCK, 0, 2, 4, 0)
fails_with(errno.EAGAIN, fcntl.lockf, other, fcntl.LOCK_SH | fcntl.LOCK_NB, 1, 5)
fcntl.lockf(other, fcntl.LOCK_SH | fcntl.LOCK_NB, 1, 6)
assert os.uname().nodename in run("stat", "f")
os.ftruncate(holder, 3)
fcntl.lockf(holder, fcntl.LOCK_SH, 4, 2)
fcntl.lockf(other, fcntl.LOCK_SH | fcntl.LOCK_NB)
assert (os.pread(other, 20, 0), os.fstat(other).st_size) == (b"012", 3)
os.close(holder)
fcntl.lockf(other, fcntl.LOCK_EX | fcntl.LOCK_NB)

fcntl.flock(other, fcntl.LOCK_EX)
assert subprocess.run(["flock", "-w", "0.2", "f", "true"]).returncode == 1
early = os.open("f", os.O_RDONLY)
with mounted("-o", "locks=local") as local:
    assert is_free(f"{local}/f")
os.rename(f"{there}/f", f"{there}/g")
assert not is_free("g")
os.unlink(f"{there}/g")
fails_with(errno.EAGAIN, fcntl.flock, early, fcntl.LOCK_SH | fcntl.LOCK_NB)
os.close(other)
fcntl.flock(early, fcntl.LOCK_EX)
assert not os.path.exists("g")

held = os.open("new", os.O_RDONLY)
fcntl.flock(held, fcntl.LOCK_EX)
waiter = subprocess.Popen(["flock", f"{there}/new", "true"])
assert not is_free(f"{there}/new")
os.kill(here_pid, signal.SIGKILL)
assert waiter.wait() == 0, "the locks of a killed mount should be released"
"#,
    );
}

#[test]
fn s53_two_mounts_write_one_sqlite_database() {
    let Some(mounts) = TwoMounts::start() else { return };
    mounts.run(
        r#"
import sqlite3
WRITER = """
import sqlite3, sys
path, name, reconnects = sys.argv[1], sys.argv[2], sys.argv[3] == "1"
db = None
for row in range(8):
    if db is None or reconnects:
        db = sqlite3.connect(path, timeout=100, isolation_level=None)
    db.execute("begin immediate")
    db.execute("create table if not exists t(n unique, name, filler)")
    db.execute("insert into t select count(*), ?, randomblob(3000) from t", (name,))
    db.execute("commit")
"""
writers = [
    subprocess.Popen([sys.executable, "-c", WRITER, f"{mount}/db", f"{mount}{reconnects}", reconnects])
    for mount in (here, there) for reconnects in "01"
]
assert [writer.wait() for writer in writers] == [0] * 4
for mount in (here, there):
    db = sqlite3.connect(f"{mount}/db")
    assert db.execute("pragma integrity_check").fetchall() == [("ok",)]
    assert db.execute("select count(*), max(n), count(distinct name) from t").fetchall() == [(32, 31, 4)]
    assert os.listdir(mount) == ["db"]
"#,
    );
}

/// Definitions for SQLite in WAL mode. Each connection has its own process, because POSIX locks belong to processes.
const WAL: &str = r#"
CONNECTION = """
import sqlite3, sys
db = sqlite3.connect(sys.argv[1], timeout=float(sys.argv[2]), isolation_level=None)
for line in sys.stdin:
    try:
        print(*(value for row in db.execute(line) for value in row), flush=True)
    except sqlite3.Error as error:
        print(error, flush=True)
db.close()
"""
class Connection:
    def __init__(self, mount, timeout=0):
        command = [sys.executable, "-c", CONNECTION, f"{mount}/db", str(timeout)]
        self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
    def send(self, statement):
        print(statement, file=self.process.stdin, flush=True)
    def result(self):
        return self.process.stdout.readline().strip()
    def expect(self, statement, expected=""):
        self.send(statement)
        assert (result := self.result()) == expected, (statement, result)
    def close(self):
        self.process.stdin.close()
        assert self.process.wait() == 0

first = Connection(here)
first.expect("pragma journal_mode = wal", "wal")
first.expect("create table t(n)")
"#;

#[test]
fn s53_sqlite_database_in_wal_mode_belongs_to_one_mount_at_a_time() {
    let Some(mounts) = TwoMounts::start() else { return };
    let script = r#"
LOCKED, SUM = "database is locked", "select count(*), sum(n) from t"
neighbor, remote = Connection(here), Connection(there)
for row in range(3):
    first.expect(f"insert into t values ({row})")
    neighbor.expect("insert into t values (10)")
    remote.expect("insert into t values (1000)", LOCKED)
remote.expect(SUM, LOCKED)
assert os.uname().nodename in run("stat", "db")
first.close()
remote.expect(SUM, LOCKED)

# Unsynced transactions survive the death of their process, as on a local disk.
neighbor.expect("pragma synchronous = off")
neighbor.expect("insert into t values (100)")
patient = Connection(there, timeout=60)
patient.send(SUM)
neighbor.process.kill()
assert (result := patient.result()) == "7 133", result
remote.expect("insert into t values (1000)")
late = Connection(here)
late.expect(SUM, LOCKED)
patient.close()

# With a rollback journal, open connections share the database again.
remote.expect("pragma journal_mode = delete", "delete")
late.expect(SUM, "8 1133")
late.expect("pragma integrity_check", "ok")
remote.expect(SUM, "8 1133")
"#;
    mounts.run(&[WAL, script].concat());
}

#[test]
fn s53_mounts_that_race_for_a_database_in_wal_mode_lose_no_row() {
    let Some(mounts) = TwoMounts::start() else { return };
    let script = r#"
first.close()
from concurrent.futures import ThreadPoolExecutor
def insert(mount):
    stored_rows = 0
    for _ in range(4):
        connection = Connection(mount, timeout=60)
        connection.send("insert into t values (1)")
        result = connection.result()
        assert result in ("", "locking protocol"), result
        stored_rows += result == ""
        connection.close()
    return stored_rows
with ThreadPoolExecutor(2) as pool:
    counts = list(pool.map(insert, [here, there]))
assert min(counts) > 0, counts
last = Connection(there, timeout=60)
last.expect("select count(*) from t", str(sum(counts)))
last.expect("pragma integrity_check", "ok")
last.close()

# A connection that has its first lock on the database when another mount begins to use the index is stopped too.
PENDING, IN_USE = 1 << 30, 128
def lock(mount, name, start):
    handle = os.open(f"{mount}/{name}", os.O_RDWR | os.O_CREAT)
    fcntl.lockf(handle, fcntl.LOCK_SH | fcntl.LOCK_NB, 1, start)
    return handle
databases = [lock(mount, "db", PENDING + 2) for mount in (here, there)]
log, remote_log = [os.open(f"{mount}/db-wal", os.O_RDWR | os.O_CREAT) for mount in (here, there)]
index = lock(here, "db-shm", IN_USE)
fails_with(errno.EAGAIN, lock, there, "db-shm", IN_USE)
os.write(log, b"unsynced")
os.close(databases[0])
fails_with(errno.EAGAIN, lock, there, "db-shm", IN_USE)
os.close(index)
lock(there, "db-shm", IN_USE)
assert os.read(remote_log, 100) == b"unsynced"
"#;
    mounts.run(&[WAL, script].concat());
}

#[test]
fn s52_counter_on_two_mounts_is_exact_through_an_election() {
    const SCRIPT: &str = r#"
import fcntl, os, signal, sys
from concurrent.futures import ThreadPoolExecutor
here, there, _, _, elected = sys.argv[1:]
def count(mount):
    handle = os.open(f"{mount}/n", os.O_RDWR | os.O_CREAT)
    for _ in range(10):
        fcntl.flock(handle, fcntl.LOCK_EX)
        value = int(os.pread(handle, 10, 0) or 0)
        if value == 15:
            os.kill(int(elected), signal.SIGKILL)
        os.pwrite(handle, b"%d" % (value + 1), 0)
        fcntl.flock(handle, fcntl.LOCK_UN)
    os.close(handle)
with ThreadPoolExecutor(4) as pool:
    list(pool.map(count, [here, there] * 2))
"#;
    if !fuse::is_usable() {
        return;
    }
    let cluster = DevCluster::start(ClusterOptions::small().masters(3));
    let (here, there, elected) = (cluster.mount("here"), cluster.mount("there"), cluster.elected());
    run_python(SCRIPT, [&here, &there], &cluster.process(&elected).id().to_string());
    assert_eq!(cluster.run(&["cat", "n"]).expect_success().text(), "40");
    assert_ne!(cluster.elected(), elected);
}

#[test]
fn s80_mount_whose_session_expired_changes_nothing_until_it_unlocks() {
    const SCRIPT: &str = r#"
import errno, fcntl, os, signal, sys
from pathlib import Path
here, there, paused = Path(sys.argv[1]), Path(sys.argv[2]), int(sys.argv[3])
def fails(call, *arguments):
    try:
        call(*arguments)
    except OSError as error:
        assert error.errno == errno.EIO, error
    else:
        raise AssertionError(f"{call} succeeded")
(here / "data").write_text("old")
lost = os.open(here / "lock", os.O_RDWR | os.O_CREAT)
fcntl.flock(lost, fcntl.LOCK_EX)
pending = os.open(here / "pending", os.O_WRONLY | os.O_CREAT)
os.write(pending, b"written under the lock")
os.kill(paused, signal.SIGSTOP)
try:
    with open(there / "lock") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        (there / "data").write_text("new")
finally:
    os.kill(paused, signal.SIGCONT)
fails((here / "data").write_text, "stale")
fails((here / "created").write_text, "stale")
fails((here / "data").unlink)
fails((here / "data").rename, here / "renamed")
fails(fcntl.flock, lost, fcntl.LOCK_UN)
fails(os.close, pending)
fcntl.flock(lost, fcntl.LOCK_EX)
assert (here / "data").read_text() == "new"
(here / "data").write_text("newest")
assert sorted(os.listdir(there)) == ["data", "lock"], os.listdir(there)
"#;
    if !fuse::is_usable() {
        return;
    }
    let mut cluster = BareCluster::with_masters(1, "1+1", DaemonMode::Cairn);
    let timing = ["session_timeout", "open_file_timeout"].map(|key| (key.to_owned(), "5s".into()));
    cluster.configure("master-1", "timing", toml::Table::from_iter(timing));
    cluster.add_node("node-1", DaemonMode::Cairn);
    cluster.add_node("node-2", DaemonMode::Cairn);
    cluster.start_all();
    let masters = cluster.addresses().join(",");
    let ready = ["ready", "--wait", "--masters", &masters];
    CommandOutput::run(Command::new(cairn_binary()).args(ready), COMMAND_DEADLINE).expect_success();
    let mount = |name: &str| {
        Mount::start(&cluster.root().join(name), &masters, &[], &cluster.root().join(format!("{name}.log")))
    };
    run_python(SCRIPT, [&mount("here"), &mount("there")], "");
}
