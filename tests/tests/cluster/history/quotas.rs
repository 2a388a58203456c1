//! Goal: one team cannot fill the cluster, and can always free its own quota.

use cairn_tests::TwoMounts;

#[test]
fn s71_full_quota_gives_edquot_and_deleting_frees_it() {
    let Some(mounts) = TwoMounts::start() else { return };
    mounts.run(
        r#"
MIB = 1 << 20
write("team-old", os.urandom(MIB))
run("quota", "set", "team-*", "--bytes", "10MiB", "--keys", "3")
with mounted("--prefix", "team-*") as team:
    size = os.statvfs(team)
    assert (size.f_blocks * size.f_frsize, size.f_bavail * size.f_frsize) == (10 * MIB, 9 * MIB), size

    reserving = os.open(f"{team}/old", os.O_WRONLY)
    fails_with(errno.EDQUOT, os.posix_fallocate, reserving, 0, 11 * MIB)
    os.close(reserving)
    endless = os.open(f"{team}/endless", os.O_WRONLY | os.O_CREAT)
    fails_with(errno.EDQUOT, lambda: [os.write(endless, bytes(MIB)) for _ in range(100)])
    os.close(endless)
    assert len(stored("team-endless")) == 9 * MIB
    os.unlink(f"{team}/endless")

    write(f"{team}/big", bytes(9 * MIB))
    # An open that uses a prepared transaction leaves the error to the write.
    fails_with(errno.EDQUOT, write, f"{team}/more", b"x", "xb")
    shell(f"rm -f {team}/more")
    fails_with(errno.EDQUOT, write, f"{team}/old", b"more", "ab")
    assert "quota exceeded" in run("put", "/etc/passwd", "team-put", code=1)
    write("other", b"another team is not affected")
    fails_with(errno.EDQUOT, os.rename, "other", "team-moved")
    os.rename(f"{team}/big", f"{team}/renamed")

    os.unlink(f"{team}/renamed")
    write(f"{team}/next", bytes(8 * MIB))
    assert "quota exceeded" in run("undelete", "team-renamed", code=1)
    write(f"{team}/next", b"shrunk")

listed = json.loads(run("quota", "list", "--json"))["quotas"][0]
counted = json.loads(run("du", "team*", "--json"))
assert (listed["used_bytes"], listed["used_keys"]) == (counted["bytes"], counted["keys"]) and counted["bytes"] == MIB + 6
run("fsck"), run("quota", "remove", "team-*"), run("quota", "remove", "team-*", code=3)
run("undelete", "team-renamed")
"#,
    );
}

#[test]
fn s71_the_call_that_crosses_a_quota_fails_and_no_other() {
    let Some(mounts) = TwoMounts::start() else { return };
    mounts.run(
        r#"
def create(name, flags=0):
    return os.open(name, os.O_WRONLY | os.O_CREAT | flags)

def refuses(handle, call, argument):
    fails_with(errno.EDQUOT, call, handle, argument)
    os.close(handle)

# A quota that was just set applies to a file that is already open.
early = create("b-early")
os.write(early, b"x")
run("quota", "set", "b-*", "--bytes", "1000B")
refuses(early, os.write, bytes(1000))
os.unlink("b-early")

# Open files share the quota, before and after their commits.
one, two, three = create("b-1"), create("b-2"), create("b-3")
os.write(one, bytes(600)), os.write(three, bytes(100))
refuses(two, os.write, bytes(301))
os.close(one)
refuses(three, os.write, bytes(301))
os.unlink("b-3")
refuses(create("b-zeros"), os.ftruncate, 401)
write("b-rest", bytes(400))
refuses(create("b-rest", os.O_APPEND), os.write, b"x")
write("b-rest", b"y" * 400), write("b-rest", b"z", "r+b")

# Space that was freed after the open can be used, and holes need none.
write("b-1", bytes(500))
late = create("b-late")
os.write(late, bytes(100))
os.unlink("b-1")
os.write(late, bytes(500))
run("rm", "b-rest")
os.write(late, bytes(400))
os.close(late)
assert stored("b-late") == bytes(1000)
shell("truncate -s 0 b-late; truncate -s 1G b-late")

# Files that are created in quick succession use transactions that were opened in advance.
run("quota", "set", "k-*", "--keys", "24")
for number in range(20):
    write(f"k-{number}", b"x")
held = [create(f"k-open-{number}") for number in range(4)]
fails_with(errno.EDQUOT, create, "k-excess")
for handle in held:
    os.write(handle, b"x"), os.close(handle)
fails_with(errno.EDQUOT, create, "k-excess")

# Concurrent writers can fill a quota exactly.
from concurrent.futures import ThreadPoolExecutor
run("quota", "set", "c-*", "--bytes", "4000B", "--keys", "40")
with ThreadPoolExecutor(8) as pool:
    list(pool.map(lambda number: write(f"c-{number}", bytes(100)), range(40)))
"#,
    );
}

#[test]
fn s21_sync_stores_mapped_pages_beyond_a_quota_and_a_replacement_once_there_is_space() {
    let Some(mounts) = TwoMounts::start() else { return };
    mounts.run(
        r#"
import mmap
data = os.urandom(300_000)
run("quota", "set", "q-*", "--bytes", "400000B")
handle = os.open("q-mapped", os.O_RDWR | os.O_CREAT)
os.ftruncate(handle, len(data)), os.fsync(handle)
run("quota", "set", "q-*", "--bytes", "1B")
until(lambda: subprocess.run(["sh", "-c", "echo x >q-probe"], capture_output=True).returncode)
with mmap.mmap(handle, len(data)) as pages:
    pages[:] = data
    pages.flush()
os.close(handle)
assert stored("q-mapped") == data

run("quota", "set", "q-*", "--bytes", "700000B"), put("q-file", b"old")
handle = os.open("q-file", os.O_WRONLY | os.O_TRUNC)
os.write(handle, data)
fails_with(errno.EDQUOT, lambda: [os.write(handle, data) for _ in range(2)])
fails_with(errno.EDQUOT, os.fsync, handle)
assert stored("q-file") == b"old"
run("rm", "q-mapped"), os.fsync(handle), os.close(handle)
assert stored("q-file") == data and json.loads(run("status", "--json"))["lost_writes"] == []
"#,
    );
}

#[test]
fn s21_refusal_keeps_earlier_writes_but_replaces_no_file_with_a_part() {
    let Some(mounts) = TwoMounts::start() else { return };
    mounts.run(
        r#"
LIMIT, lines = 400_000, os.urandom(300_000)
write("source", bytes(LIMIT + 1))
source = os.open("source", os.O_RDONLY)
run("quota", "set", "q-*", "--bytes", f"{LIMIT}B")

def open_log(flags=0):
    log = os.open("q-log", os.O_WRONLY | os.O_CREAT | os.O_APPEND | flags)
    assert os.write(log, lines) == len(lines)
    return log

# The handle still accepts a change that fits.
for flags, old in [(0, b""), (os.O_EXCL, b""), (0, b"old")]:
    if old:
        write("q-log", old)
    log = open_log(flags)
    fails_with(errno.EDQUOT, os.write, log, lines)
    os.write(log, b"x")
    fails_with(errno.EDQUOT, write, "q-rival", lines)
    os.fsync(log)
    write("q-log", b"reopened", "ab")
    os.close(log)
    assert (stored("q-log"), stored("q-rival")) == (old + lines + b"xreopened", b"")
    os.unlink("q-rival")
    os.unlink("q-log")

# Another handle's refused change does not affect the log.
for code, change in [
    (errno.EDQUOT, lambda handle: os.pwrite(handle, b"x", LIMIT)),
    (errno.EDQUOT, lambda handle: os.ftruncate(handle, LIMIT + 1)),
    (errno.EDQUOT, lambda handle: os.posix_fallocate(handle, 0, LIMIT + 1)),
    (errno.ENOSPC, lambda handle: os.posix_fallocate(handle, 0, 1 << 50)),
    (errno.EDQUOT, lambda handle: os.copy_file_range(source, handle, 1, 0, LIMIT)),
]:
    log, other = open_log(), os.open("q-log", os.O_WRONLY)
    fails_with(errno.EDQUOT, os.truncate, "q-log", LIMIT + 1)
    fails_with(code, change, other)
    os.write(log, b"next")
    os.close(other)
    os.close(log)
    assert stored("q-log") == lines + b"next"
    os.unlink("q-log")

write("q-log", b"old")
for flags in [os.O_TRUNC, os.O_TRUNC | os.O_APPEND]:
    handle = os.open("q-log", os.O_WRONLY | flags)
    os.write(handle, lines)
    fails_with(errno.EDQUOT, lambda: [os.write(handle, lines) for _ in range(2)])
    fails_with(errno.EDQUOT, os.close, handle)
    assert stored("q-log") == b"old"
shell("! cp source q-log && ! cp --reflink=never source q-log")
until(lambda: os.stat("q-log").st_size == 3)
assert stored("q-log") == b"old" and json.loads(run("status", "--json"))["lost_writes"] == []

# Each mount accepts all the free space, and both store it.
os.unlink("q-log")
handles = [os.open(f"{mount}/q-{number}", os.O_WRONLY | os.O_CREAT) for number, mount in enumerate((here, there))]
for handle in handles:
    os.write(handle, lines)
for handle in handles:
    os.close(handle)
assert stored("q-0") == lines == stored("q-1")
"#,
    );
}
