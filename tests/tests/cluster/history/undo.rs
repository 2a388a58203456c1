//! Goal: after an accident, every file can be read as it was and brought back.

use cairn_tests::TwoMounts;

/// Python helpers for comparing whole directories.
const STATES: &str = r#"
def state(directory):
    def described(name):
        status = os.stat(f"{directory}/{name}")
        return read(f"{directory}/{name}"), status.st_mode, status.st_uid, status.st_mtime_ns
    return {name: described(name) for name in os.listdir(directory)}

def now():
    """A point that is in no millisecond of an earlier or later change."""
    shell(f"sync {here}")
    start = time.time()
    until(lambda: time.time() > start + 0.004)
    return f"@{start + 0.002}"
"#;

#[test]
fn s72_all_files_come_back_after_rm() {
    let Some(mounts) = TwoMounts::start() else { return };
    let script = r#"
# More versions than one command expires.
local, count = tempfile.TemporaryDirectory(), sized(260, 1000)
for number in range(count):
    write(f"{local.name}/file {number}", os.urandom([0, 100, 5000, 70000][number % 4] if number < sized(40, count) else 10))
shell(f"cp -p {local.name}/* .")
for number in range(0, count, 7):
    write(f"{local.name}/file {number}", os.urandom(9000))
    os.chmod(f"{local.name}/file {number}", 0o600)
shell(f"rsync -a {local.name}/ {here}/")
expected, before = state(local.name), now()
shell(f"rm *; sync {here}")
assert run("ls") == ""
assert run("ls", "--deleted").splitlines() == sorted(expected), "rsync's temporary names are not deleted files"

with mounted("--at", before) as past:
    assert state(past) == expected
    fails_with(errno.EROFS, write, f"{past}/new", b"")
    fails_with(errno.EROFS, os.unlink, f"{past}/file 1")
    assert json.loads(run("undelete", "*", "--json").splitlines()[0])["restored_files"] == count
    until(lambda: len(os.listdir(here)) == len(os.listdir(there)) == count)
    assert state(here) == state(there) == expected
    write("file 1", b"later")
    run("settings", "set", "--history", "off")
    until(lambda: json.loads(run("status", "--json"))["history"]["versions"] == count)
    assert state(past) == expected, "the mount holds its state"
until(lambda: json.loads(run("status", "--json"))["history"]["versions"] == 0)
run("fsck", "--deep")
"#;
    mounts.run(&format!("{STATES}{script}"));
}

#[test]
fn versions_can_be_read_reverted_and_purged() {
    let Some(mounts) = TwoMounts::start() else { return };
    let script = r#"
write("notes", b"one\n")
first = now()
write("notes", b"two\n", "ab")
run("snapshot", "create", "two-lines")
run("snapshot", "create", "two-lines", code=4)
write("notes", b"broken\n")
os.rename("notes", "renamed")
write("notes", b"new\n")
versions = [json.loads(line) for line in run("versions", "notes", "--json").splitlines()]
assert [version["end"] for version in versions] == ["current", "renamed", "overwritten", "appended"], versions
assert [run("cat", "notes", "--at", version["at"]) for version in versions] == ["new\n", "broken\n", "one\ntwo\n", "one\n"]
assert versions[2]["snapshots"] == ["two-lines"]
assert run("get", "notes", "-", "--at", first) == "one\n" and run("ls", "--at", "two-lines") == "notes\n"

assert "exists" in run("undelete", "notes", code=4)
assert "begins at" in run("ls", "--at", "1h", code=3)
run("ls", "--at", "unknown", code=3), run("ls", "--at", "2999-01-01", code=2), run("undelete", "other*", code=3)
run("revert", "renamed", "--at", first, code=3)
assert "cairn versions" in run("cat", "renamed", "--at", versions[0]["at"], code=3)

inode = os.stat("notes").st_ino
replaced = json.loads(run("revert", "notes", "--at", "two-lines", "--json"))["replaced"]
until(lambda: read("notes") == read(f"{there}/notes") == b"one\ntwo\n")
assert os.stat("notes").st_ino == inode and run("cat", "notes", "--at", replaced) == "new\n"

assert "--yes" in run("rm", "--purge", "notes", code=2) and stored("notes")
output = run("rm", "--purge", "--yes", "notes", code=5)
assert "snapshot two-lines" in output and "also purge its new key" in output, output
run("cat", "notes", "--at", first, code=3)
assert run("cat", "notes", "--at", "two-lines") == "one\ntwo\n"
run("snapshot", "delete", "two-lines", code=2), run("snapshot", "delete", "two-lines", "--yes")
assert run("rm", "--purge", "--yes", "notes") == ""
run("versions", "notes", code=3), run("fsck")
"#;
    mounts.run(&format!("{STATES}{script}"));
}

#[test]
fn snapshot_keeps_a_sparse_file_while_the_history_is_off() {
    let Some(mounts) = TwoMounts::start() else { return };
    mounts.run(
        r#"
run("settings", "set", "--history", "off", "--collection-grace", "2s")
with open("image", "wb") as file:
    for number in range(80):
        file.seek(number << 20)
        file.write(os.urandom(5000))
expected = read("image")
run("snapshot", "create", "clean")
write("image", b"ruined")
assert "keeps no history" in run("cat", "image", "--at", "1s", code=3)
assert "would be lost" in run("revert", "image", "--at", "clean", code=2)
run("revert", "image", "--at", "clean", "--yes"), run("snapshot", "delete", "clean", "--yes")
until(lambda: json.loads(run("fsck", "--json"))["blobs"] == 1)
assert read(f"{there}/image") == expected and os.stat(f"{there}/image").st_blocks * 512 < len(expected) / 4
"#,
    );
}
