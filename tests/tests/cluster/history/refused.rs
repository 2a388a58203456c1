//! Goal: a commit that loses a conflict keeps its data, and every lost write is visible to an administrator.

use cairn_tests::TwoMounts;

const DEFINITIONS: &str = r#"
def refused(key):
    listed = subprocess.run([cairn, "versions", key, "--json"], capture_output=True).stdout.splitlines()
    return [version["at"] for version in map(json.loads, listed) if version["end"] == "refused"]

def get(key, at):
    return subprocess.run([cairn, "get", key, "-", "--at", at], check=True, stdout=subprocess.PIPE).stdout

def lose(path, data, interfere):
    handle = os.open(path, os.O_WRONLY)
    os.write(handle, data)
    interfere()
    fails_with(errno.ESTALE, os.close, handle)

def losses():
    return {mount["last_key"]: mount["count"] for mount in json.loads(run("status", "--json"))["lost_writes"]}
"#;

#[test]
fn s92_refused_contents_are_readable_but_belong_to_no_state() {
    let Some(mounts) = TwoMounts::start() else { return };
    let script = r#"
base, patch = os.urandom(1 << 20), os.urandom(300_000)
write("doc", base)
lose("doc", patch, lambda: put("doc", b"winner"))
[at] = refused("doc")
assert get("doc", at) == patch + base[len(patch):] and stored("doc") == b"winner"
assert json.loads(run("du", "doc", "--at", at, "--json"))["bytes"] == len(b"winner")
assert "never current" in run("revert", "doc", "--at", at, code=3)

write("log", b"1")
lose("log", b"2", lambda: run("rm", "log"))
assert [get("log", at) for at in refused("log")] == [b"2"]
run("snapshot", "create", "after"), run("cat", "log", "--at", "after", code=3), run("undelete", "log")
assert stored("log") == b"1"

# A session that has committed before has no open transaction.
handle = os.open("synced", os.O_WRONLY | os.O_CREAT)
os.write(handle, b"a"), os.fsync(handle), os.write(handle, b"b"), put("synced", b"winner")
fails_with(errno.ESTALE, os.close, handle)
assert [get("synced", at) for at in refused("synced")] == [b"ab"]

write("shared", b"1")
with open("shared", "ab", buffering=0) as shared:
    shared.write(b"3"), write(f"{there}/shared", b"2", "ab")
assert (stored("shared"), refused("shared")) == (b"123", [])

run("quota", "set", "q-*", "--bytes", "100B"), write("q-a", b"1")
lose("q-a", bytes(90), lambda: (put("q-a", b"2"), put("q-b", bytes(90))))
write("secret", b"1")
lose("secret", b"2", lambda: run("rm", "--purge", "--yes", "secret"))
run("mv", "synced", "moved"), run("rm", "--purge", "--yes", "moved")
assert refused("secret") + refused("synced") == [] and [get("q-a", at) for at in refused("q-a")] == [bytes(90)]
run("fsck", "--deep")

# The snapshot holds no refused version.
run("settings", "set", "--history", "off")
until(lambda: refused("doc") + refused("log") == [])
lose("shared", b"x", lambda: put("shared", b"winner"))
assert refused("shared") == []
run("fsck")
"#;
    mounts.run(&[DEFINITIONS, script].concat());
}

#[test]
fn s93_status_shows_lost_writes_after_a_restart_and_an_unmount() {
    let Some(mounts) = TwoMounts::start() else { return };
    let script = r#"
write("doc", b"1")
assert losses() == {}
lose("doc", b"2", lambda: put("doc", b"3"))
settle()
assert losses() == {"doc": 1}
status = run("status")
assert f"{here} has lost 1 write" in status and refused("doc")[0] in status, status
"#;
    mounts.run(&[DEFINITIONS, script].concat());
    mounts.cluster().kill("master-1");
    mounts.cluster().dev_start("master-1").expect_success();
    mounts.cluster().run(&["ready", "--wait"]).expect_success();
    let script = r#"
with mounted() as brief:
    write(f"{brief}/discarded", b"1")
    lose(f"{brief}/discarded", b"acknowledged", lambda: put("discarded", b"2"))
    # A database syncs through another handle than the one that wrote.
    for is_reported in False, True:
        with open(f"{brief}/discarded", "r+b") as later:
            os.fsync(later) if is_reported else fails_with(errno.EIO, os.fsync, later)
until(lambda: losses() == {"doc": 1, "discarded": 1})
"#;
    mounts.run(&[DEFINITIONS, script].concat());
}
