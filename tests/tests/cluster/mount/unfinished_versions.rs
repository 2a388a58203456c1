//! Goal: the writes to open files survive their mount, and no other client sees a part of a file.

use cairn_tests::TwoMounts;

const DEFINITIONS: &str = r#"
def output(*arguments):
    return subprocess.run([cairn, *arguments], capture_output=True).stdout

def unfinished(key):
    """The contents of the key's unfinished versions."""
    listed = map(json.loads, output("versions", f"s3://{key}", "--json").splitlines())
    return [output("cat", f"s3://{key}", "--at", it["at"]) for it in listed if it["end"] == "unfinished"]

def status():
    return json.loads(output("status", "--json"))

def start(options="commit=200ms"):
    """Starts a mount with directories, and returns its path and its process."""
    path = tempfile.mkdtemp(dir=os.path.dirname(here))
    process = subprocess.Popen([cairn, "mount", path, "-o", f"directories,{options}"], stdout=subprocess.PIPE)
    assert process.stdout.readline(), "the mount failed"
    atexit.register(lambda: (process.kill(), process.wait(), output("umount", path)))
    return path, process

def opened(path, data, flags=os.O_TRUNC):
    handle = os.open(path, os.O_RDWR | os.O_CREAT | flags, 0o644)
    os.write(handle, data)
    return handle

def follow(command):
    shell(f"cd /; cairn() {{ '{cairn}' \"$@\"; }}; {command}")

import atexit
"#;

fn run(script: &str) {
    let Some(mounts) = TwoMounts::start() else { return };
    mounts.run(&format!("{DEFINITIONS}{script}"));
}

#[test]
fn s113_saved_files_survive_a_killed_mount_and_the_status_leads_to_them() {
    run(r#"
run("settings", "set", "--history", "off")
mount, process = start()
data = os.urandom(3_000_000)
put("out", b"earlier"), os.mkdir(f"{mount}/private", 0o700), os.mkdir(f"{mount}/widened", 0o700)
out = opened(f"{mount}/out", data[:1_000_001])
for name in ("new file", "private/unwanted", "widened/secret", "private/wanted"):
    opened(f"{mount}/{name}", b"new")
until(lambda: unfinished("out") == [data[:1_000_001]])
os.write(out, data[1_000_001:])
os.pwrite(out, b"head", 0)
data = b"head" + data[4:]
until(lambda: unfinished("out") == [data])
assert os.pread(out, len(data), 0) == data and unfinished("private/wanted") == [b"new"]
assert stored("out") == b"earlier" and stored("new file") is None
assert status()["unfinished_versions"]["count"] == 0, "the writer is still running"

process.kill()
until(lambda: status()["unfinished_versions"]["count"] == 5)
left = {it["key"]: it for it in status()["unfinished_versions"]["first"]}
assert all(it[step] in run("status") for it in left.values() for step in ("restore", "discard"))
run("fsck", "--deep")
run("versions", "private/unwanted", "--discard", left["private/unwanted"]["at"], code=2)
follow(left["private/unwanted"]["discard"])
run("versions", "private/unwanted", "--discard", left["private/unwanted"]["at"], "--yes", code=3)
follow(left["new file"]["restore"])

os.chmod("out", 0o600), shell("sync .")
assert "history is off" in run("revert", "out", "--at", left["out"]["at"], code=2)
follow(left["out"]["restore"] + " --yes")
assert (stored("out"), stored("new file")) == (data, b"new") and os.stat("out").st_mode & 0o777 == 0o600

run("settings", "set", "--history", "1d"), run("rm", "s3://private/")
follow(left["private/wanted"]["restore"])
assert stored("private/wanted") == b"new"
assert [line[:10] for line in run("ls", "-l", "s3://private/*").splitlines()] == ["-rwx------", "-rw-r--r--"]
with mounted("-o", "directories") as tree:
    os.chmod(f"{tree}/widened", 0o755)
follow(left["widened/secret"]["restore"])
assert run("ls", "-l", "s3://widened/secret").startswith("-rw-------")
assert status()["unfinished_versions"]["count"] == 0
run("fsck", "--deep")
"#);
}

#[test]
fn s91_s113_appends_are_saved_where_a_commit_would_have_effects_and_so_is_a_locked_file() {
    run(r#"
mount, _ = start()
for name in ("inbox", "bucket"):
    os.mkdir(f"{mount}/{name}")
run("queue", "create", "work", "s3://inbox/*"), run("versioning", "s3://bucket", "--enable")
put("database", b"old"), put("inbox/log", b"old ")
database = os.open(f"{mount}/database", os.O_RDWR)
fcntl.lockf(database, fcntl.LOCK_EX), os.write(database, b"N")
logs = {key: opened(f"{mount}/{key}", b"one ", os.O_APPEND) for key in ("inbox/log", "bucket/log", "log")}
until(lambda: (unfinished("inbox/log"), unfinished("bucket/log"), stored("log")) == ([b"old one "], [b"one "], b"one "))
assert (stored("inbox/log"), stored("bucket/log"), unfinished("log")) == (b"old ", None, [])
until(lambda: unfinished("database") == [b"Nld"])
assert stored("database") == b"old"

write("inbox%2Flog", b"other ", "ab")
for handle in logs.values():
    os.write(handle, b"two"), os.close(handle)
assert [stored(key) for key in logs] == [b"old other one two", b"one two", b"one two"]
assert not any(map(unfinished, logs))
"#);
}

#[test]
fn s113_saves_count_against_quotas_and_never_fail_the_writer() {
    run(r#"
mount, _ = start()
os.mkdir(f"{mount}/q"), run("quota", "set", "s3://q/", "--bytes", "1000000B")
data = os.urandom(900_000)
handle = opened(f"{mount}/q/f", data[:600_000])
until(lambda: unfinished("q/f") == [data[:600_000]])
assert subprocess.run([cairn, "put", "-", "s3://q/other"], input=data, capture_output=True).returncode == 1
os.write(handle, data[600_000:]), os.close(handle)
assert (stored("q/f"), unfinished("q/f")) == (data, [])

# The quota has no space for both versions.
handle = opened(f"{mount}/q/f", data[::-1])
until(lambda: unfinished("q/f") == [data[::-1]])
os.write(handle, b"end"), os.close(handle)
assert stored("q/f") == data[::-1] + b"end"

run("settings", "set", "--history", "off")
handle = opened(f"{mount}/q/f", b"part")
fails_with(errno.EFBIG, os.ftruncate, handle, 1 << 62)
fails_with(errno.EFBIG, os.close, handle)
until(lambda: status()["unfinished_versions"]["count"] == 1)
assert unfinished("q/f") == [b"part"] and stored("q/f") == data[::-1] + b"end"
run("fsck")
"#);
}

#[test]
fn s43_stopped_mount_commits_appends_and_publishes_no_part() {
    run(r#"
mount, process = start("commit=0")
put("report", b"good"), put("waiting", b"good")
part = os.urandom(1 << 20)
report, _, _ = opened(f"{mount}/report", part), opened(f"{mount}/waiting", b""), opened(f"{mount}/log", b"line", os.O_APPEND)
assert "report: " in run("umount", "--force", mount, code=1) and process.wait() == 1
assert [stored(key) for key in ("report", "waiting", "log")] == [b"good", b"good", b"line"]
assert unfinished("report") == [part]
assert status()["unfinished_versions"]["count"] == 1 and not status()["lost_writes"]
"#);
}

#[test]
fn s113_restore_opens_no_file_and_asks_before_it_replaces_newer_contents() {
    run(r#"
mount, process = start()
put("secret", b"public"), put("rotated", b"old")
secret = opened(f"{mount}/secret", b"secret")
owner = 4321 if os.geteuid() == 0 else os.geteuid()
os.fchown(secret, owner, -1), os.fchmod(secret, 0o600), opened(f"{mount}/rotated", b"saved")
os.write(opened(f"{mount}/last", b""), b"last")
until(lambda: all(map(unfinished, ("secret", "rotated", "last"))))
process.kill()
until(lambda: status()["unfinished_versions"]["count"] == 3)
left = {it["key"]: it for it in status()["unfinished_versions"]["first"]}
follow(left["secret"]["restore"])
assert stored("secret") == b"secret" and run("ls", "-l", "s3://secret").startswith("-rw-------")
until(lambda: os.stat("secret").st_uid == owner)
put("rotated", b"newer")
assert "has changed since" in run("revert", "rotated", "--at", left["rotated"]["at"], code=2)
assert stored("rotated") == b"newer"
"#);
}

#[test]
fn s113_chmod_of_an_open_file_survives_a_killed_mount() {
    run(r#"
mount, process = start()
put("secret", b"old")
handle = opened(f"{mount}/secret", b"new")
until(lambda: unfinished("secret"))
os.fchmod(handle, 0o700)
until(lambda: run("ls", "-l", "s3://secret").startswith("-rw-------"))
process.kill()
until(lambda: status()["unfinished_versions"]["count"] == 1)
os.chmod("secret", 0o400), shell("sync .")
follow(status()["unfinished_versions"]["first"][0]["restore"])
assert stored("secret") == b"new" and run("ls", "-l", "s3://secret").startswith("-r--------")
"#);
}

#[test]
fn s82_write_that_outlasts_its_private_directory_is_not_opened() {
    run(r#"
mount, _ = start("commit=0")
for name, mode in ("private", 0o700), ("open", 0o755), ("renamed", 0o700):
    os.mkdir(f"{mount}/{name}", mode)
shell(f"sync {mount}")
for name, shown in ("private", "-rw-------"), ("open", "-rw-r--r--"):
    handle = opened(f"{mount}/{name}/new", b"text")
    run("rm", "-r", f"s3://{name}/"), os.close(handle)
    assert run("ls", "-l", f"s3://{name}/new").startswith(shown), name

upload = subprocess.Popen([cairn, "put", "-", "s3://renamed/new"], stdin=subprocess.PIPE, stderr=subprocess.PIPE)
# This exceeds the pipe's buffer, so the upload has begun.
upload.stdin.write(bytes(1 << 20)), upload.stdin.flush()
run("mv", "-r", "s3://renamed", "s3://moved"), put("renamed/", b"")
assert b"was renamed" in upload.communicate()[1] and upload.returncode == 3 and stored("renamed/new") is None
"#);
}

#[test]
fn s43_stopped_mount_loses_nothing_of_an_idle_database() {
    run(r#"
import sqlite3
mount, process = start("commit=0")
database = sqlite3.connect(f"{mount}/db", isolation_level=None)
database.executescript("pragma journal_mode=wal; pragma synchronous=normal; create table t(x); insert into t values (1)")
output("umount", "--force", mount), process.wait()
assert not status()["lost_writes"] and not unfinished("db-wal")
assert sqlite3.connect("db").execute("select x from t").fetchall() == [(1,)]
os._exit(0)
"#);
}
