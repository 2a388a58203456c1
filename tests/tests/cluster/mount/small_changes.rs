//! Goal: synced appends and database transactions wait for few requests, and other mounts cannot tell.

use cairn_tests::{ClusterOptions, TwoMounts};

use super::request_counts::run_counting;

const APPENDS: &str = r#"
put("log", b"")
log, expected = os.open("log", os.O_WRONLY | os.O_APPEND), b""

def append():
    global expected
    line = os.urandom(5000)
    os.write(log, line)
    os.fsync(log)
    expected += line

def append_until_prepared():
    """Overload and refills of the pool only add requests, so one run of appends without others is enough."""
    for _ in range(200):
        with counted(masters + nodes) as counts:
            for _ in range(3):
                append()
        awaited = {name: counts[name] for name in counts if re.match("Open|Commit|Seal|Put|LookUp|Find|Follow|GetChunk", name)}
        # Each append seals up to three chunks in parallel, and then commits.
        if awaited.pop("SealBlob", 0) in range(6, 10) and awaited == {"CommitBlob": 3}:
            return
    raise AssertionError(counts)

# The file becomes a log, and gets short rows.
for _ in range(10):
    append()
append_until_prepared()
write(f"{there}/log", b"theirs", "ab")
expected += b"theirs"
append()
assert stored("log") == expected

append_until_prepared()
os.rename(f"{there}/log", f"{there}/log.1")
with open(f"{there}/log", "xb"):
    append()
assert (stored("log.1"), stored("log")) == (expected, b"")

run("settings", "set", "--overwrite", "worm")
for _ in range(40):
    append()
assert stored("log.1") == expected
"#;

#[test]
fn s67_s88_synced_append_waits_only_for_its_seal_and_its_commit() {
    let Some(mounts) = TwoMounts::start() else { return };
    run_counting(&mounts, APPENDS);
}

const UPDATES: &str = r#"
import itertools, sqlite3

def metric(addresses, pattern):
    total = 0
    for address in addresses:
        with contextlib.closing(http.client.HTTPConnection(address)) as connection:
            connection.request("GET", "/metrics")
            text = connection.getresponse().read().decode()
        total += sum(map(float, re.findall(rf"^{pattern}\S* (\S+)", text, re.M)))
    return total

written_bytes = lambda: metric(nodes, "cairn_node_written_bytes_total")
found_blobs = lambda: metric(masters, r'cairn_request_duration_seconds_count(?=\S*code="Ok")\S*method="LookUp"')

def update(count):
    for number in itertools.islice(numbers, count):
        database.execute("update t set b = randomblob(800) where rowid = ?", (number * 997 % 2000 + 1,))

with mounted("-o", "directories") as path:
    database, numbers = sqlite3.connect(f"{path}/db", isolation_level=None), itertools.count()
    database.execute("""create table t as with recursive n(i) as (select 1 union all select i + 1 from n limit 2000)
        select i, randomblob(800) b from n""")
    # These pay for the change to short rows.
    update(10)
    before = written_bytes()
    update(10)
    assert 0 < written_bytes() - before <= 10 * 250 * 1024, written_bytes() - before

    # Overload only adds requests, so one update without others is enough.
    for _ in range(100):
        before = found_blobs()
        with counted(masters) as counts:
            update(1)
        changes = sum(counts[name] for name in counts if re.search("Commit|Delete|Touch|Lock", name))
        if changes <= 14 and counts["CommitBlob"] == 3 and 0 < before == found_blobs():
            break
    else:
        raise AssertionError(counts)

    theirs, rows = sqlite3.connect(f"{there}/db", isolation_level=None), "select * from t"
    assert theirs.execute(rows).fetchall() == database.execute(rows).fetchall()
    for number in range(3):
        update(1)
        theirs.execute("update t set i = -1 where rowid = ?", (500 * number + 1,))
    assert database.execute("select count(*) from t where i = -1").fetchall() == [(3,)]
    assert theirs.execute("pragma integrity_check").fetchall() == [("ok",)]
    database.close(), theirs.close()

# After an unlock, reads do not fail because the file is replaced.
data = os.urandom(1 << 20)
with open("locked", "w+b", buffering=0) as mine:
    fcntl.flock(mine, fcntl.LOCK_EX)
    mine.write(data)
    fcntl.flock(mine, fcntl.LOCK_UN)
    put("locked", b"theirs")
    os.posix_fadvise(mine.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
    assert os.pread(mine.fileno(), 6, 0) in (data[:6], b"theirs")
"#;

#[test]
fn s53_s112_sqlite_update_stores_at_most_250_kib_and_does_not_look_up_its_own_commit() {
    let Some(mounts) = TwoMounts::start() else { return };
    run_counting(&mounts, UPDATES);
}

/// Helpers for scripts that lock single bytes of the file `f` through `mine` and `theirs`.
const BYTE_LOCKS: &str = r#"
import struct
put("f", b"0123456789")
mine, theirs = os.open("f", os.O_RDWR), os.open(f"{there}/f", os.O_RDWR)

def lock(handle, at, kind=fcntl.LOCK_EX | fcntl.LOCK_NB):
    fcntl.lockf(handle, kind, 1, at)

def unlock(handle, at):
    lock(handle, at, fcntl.LOCK_UN)

def locked(handle):
    """The bytes that the other mount has locked."""
    query = lambda at: fcntl.fcntl(handle, fcntl.F_GETLK, struct.pack("hhqqi4x", fcntl.F_WRLCK, 0, at, 1, 0))
    return [at for at in range(8) if struct.unpack("hhqqi4x", query(at))[0] != fcntl.F_UNLCK]

def within_wide_lock(action):
    """Locks byte 0, and repeats `action` until it needs no command. On a busy machine, the wide lock may be idle."""
    for _ in range(100):
        fcntl.lockf(mine, fcntl.LOCK_UN)
        lock(mine, 0)
        with counted(masters) as counts:
            action()
        if counts["ChangeWideLock"] and not counts["AcquireLock"] + counts["ReleaseLocks"]:
            return
    raise AssertionError(counts)
"#;

const RELEASED_RANGES: &str = r#"
def write_under_lock():
    lock(mine, 2)
    lock(mine, 4)
    os.pwrite(mine, b"mine", 0)
    unlock(mine, 2)

within_wide_lock(write_under_lock)
# The other mount needs no help from the holder.
os.kill(here_pid, signal.SIGSTOP)
try:
    assert locked(theirs) == [0, 4]
    fails_with(errno.EAGAIN, lock, theirs, 4)
    lock(theirs, 2)
    assert os.pread(theirs, 10, 0) == b"mine456789"
    fcntl.flock(theirs, fcntl.LOCK_EX | fcntl.LOCK_NB)
    fcntl.flock(theirs, fcntl.LOCK_UN)
finally:
    os.kill(here_pid, signal.SIGCONT)
fails_with(errno.EAGAIN, lock, mine, 2)
assert (locked(mine), locked(theirs)) == ([2], [0, 4])
unlock(theirs, 2)

def read_under_lock():
    text = os.urandom(10)
    write(f"{there}/f", text, "r+b")
    write(f"{there}/{text.hex()}", text)
    lock(mine, 2)
    assert os.pread(mine, 10, 0) == text == read(text.hex())

within_wide_lock(read_under_lock)
waiter = threading.Thread(target=lock, args=(theirs, 2, fcntl.LOCK_EX))
waiter.start()
unlock(mine, 2)
waiter.join()
assert locked(mine) == [2]
unlock(theirs, 2)

# A wide lock that is idle is reduced to its used ranges.
fcntl.lockf(mine, fcntl.LOCK_UN)
before = served(masters)["ReleaseLocks"]
lock(mine, 6)
until(lambda: served(masters)["ReleaseLocks"] > before)
assert locked(theirs) == [6]
"#;

#[test]
fn s52_s78_range_that_a_mount_keeps_is_free_for_others_and_shows_their_changes() {
    let Some(mounts) = TwoMounts::start() else { return };
    run_counting(&mounts, &format!("{BYTE_LOCKS}{RELEASED_RANGES}"));
}

const ELECTION: &str = r"
within_wide_lock(lambda: (lock(mine, 2), lock(mine, 4), unlock(mine, 2)))
os.kill(elected, signal.SIGKILL)
fails_with(errno.EAGAIN, lock, theirs, 4)
# The holder of an overloaded machine may reach the new master too late for the first test.
until(lambda: locked(theirs) == [0, 4])
lock(theirs, 2)
fails_with(errno.EAGAIN, lock, mine, 2)
";

#[test]
fn s52_ranges_within_a_wide_lock_survive_an_election() {
    let Some(mounts) = TwoMounts::start_with(ClusterOptions::small().masters(3)) else { return };
    let elected = mounts.cluster().process(&mounts.cluster().elected()).id();
    run_counting(&mounts, &format!("elected = {elected}\n{BYTE_LOCKS}{ELECTION}"));
}
