//! Goal: an unfinished version belongs to its name, and the commands for deleted files handle any number of them.

use cairn_tests::TwoMounts;

const DEFINITIONS: &str = include_str!("unfinished/definitions.py");

fn run(script: &str) {
    let Some(mounts) = TwoMounts::start() else { return };
    mounts.run(&format!("{DEFINITIONS}{script}"));
}

#[test]
fn unfinished_version_follows_chmod_mv_and_rm() {
    run(r#"
mount, process = start()
shell(f"cd {mount}; mkdir old gone; echo committed | tee file >old/kept; sync .")
files = {"file": b"secret", "old/new": b"new", "old/kept": b"saved", "gone/new": b"gone", "alone": b"alone"}
crash(mount, process, files)
os.chmod("file", 0o600), os.rename("file", "renamed"), shell("sync .")
run("mv", "-r", "s3://old", "s3://moved")
assert listed("--unfinished") == ["alone", "gone/new", "moved/kept", "moved/new", "renamed"]
assert run("ls", "--unfinished", "-l", "s3://renamed").startswith("-rw-------") and saved("renamed") == [b"secret"]

run("rm", "s3://alone"), run("rm", "s3://alone", code=3)
with mounted("-o", "directories") as other:
    os.rmdir(f"{other}/gone")
until(lambda: listed("--unfinished") == ["moved/kept", "moved/new", "renamed"])
run("rm", "-r", "s3://moved")
assert listed("--unfinished") == ["renamed"] and left()["count"] == 1
assert listed("--deleted") == ["alone", "gone/", "gone/new", "moved/", "moved/kept", "moved/new"]

run("undo", "s3://moved", "--yes")
until(lambda: listed("--unfinished") == ["moved/kept", "moved/new", "renamed"])
assert (stored("moved/kept"), saved("moved/kept")) == (b"committed\n", [b"saved"])
run("undelete", "s3://alone"), run("undelete", "-r", "s3://gone")
assert (stored("alone"), stored("gone/new")) == (b"alone", b"gone")
run("fsck", "--deep")
"#);
}

#[test]
fn version_of_a_killed_mount_counts_for_no_quota() {
    run(r#"
mount, process = start()
os.mkdir(f"{mount}/q"), run("quota", "set", "s3://q/", "--bytes", "1000000B")
data = os.urandom(750_000)
opened(f"{mount}/q/copy", data)
until(lambda: saved("q/copy") == [data])
def fits():
    return subprocess.run([cairn, "put", "-", "s3://q/other"], input=data, capture_output=True).returncode == 0
assert not fits()
process.kill()
until(fits)
assert saved("q/copy") == [data]
run("fsck")
"#);
}

#[test]
fn status_leads_to_one_command_that_restores_all_versions() {
    run(r#"
count = sized(1_100, 15_000)
resource.setrlimit(resource.RLIMIT_NOFILE, (count + 100, resource.getrlimit(resource.RLIMIT_NOFILE)[1]))
mount, process = start()
os.mkdir(f"{mount}/jobs"), put("deleted", b"old"), run("rm", "s3://deleted")
put("report", b"old"), put("newer", b"old")
for number in range(count):
    opened(f"{mount}/jobs/{number}", b"job %d" % number)
opened(f"{mount}/report", b"saved"), opened(f"{mount}/newer", b"saved")
def held():
    found = lines("snapshot", "create", "probe")[0]["unfinished_versions"]
    run("snapshot", "delete", "probe", "--yes")
    return found
until(lambda: held() == count + 2)
assert listed("--unfinished") == [] and listed("--deleted") == ["deleted"], "the writer is running"
process.kill()
until(lambda: left()["count"] == count + 2)
put("newer", b"later work")
assert len(listed("--deleted")) == count + 1 and len(listed("--unfinished")) == count + 2

run("undelete", "s3://jobs/1*")
assert stored("jobs/1099") == b"job 1099" and stored("jobs/2") is None
assert "2 existing files" in run("undelete", "--unfinished", "s3://*", code=2) and stored("jobs/2") is None
command = left()["restore_all"]
assert command in run("status") and left()["list_all"] in run("status")
result = subprocess.run(["bash", "-c", f"cairn() {{ '{cairn}' \"$@\"; }}; {command}"], capture_output=True, text=True)
assert result.returncode == 5 and "has changed since" in result.stderr, result
assert [stored(key) for key in ("jobs/2", "report", "newer", "deleted")] == [b"job 2", b"saved", b"later work", None]
assert listed("--unfinished") == ["newer"] and len(lines("ls", "s3://jobs/?*")) == count
"#);
}

#[test]
fn bulk_restore_replaces_no_database() {
    run(r#"
import sqlite3
mount, process = start()
with contextlib.closing(sqlite3.connect("db", isolation_level=None)) as database:
    database.execute("create table t(x)")
committed = stored("db")
crash(mount, process, {"db": committed[:4096]})
assert "SQLite database" in run("undelete", "--unfinished", "s3://db", "--yes", code=5) and stored("db") == committed
"#);
}

#[test]
fn snapshot_names_an_open_file_and_keeps_its_version_after_the_commit() {
    run(r#"
run("settings", "set", "--history", "off")
mount, _ = start()
data = os.urandom(100_000)
out = opened(f"{mount}/out", data)
until(lambda: saved("out") == [data])
assert "s3://out was not closed" in run("snapshot", "create", "first")
[kept] = lines("snapshot", "create", "second")[0]["unfinished"]
assert (kept["key"], kept["size"], kept["kept"]) == ("out", len(data), True)
os.pwrite(out, b"head", 0)
until(lambda: saved("out") == [b"head" + data[4:]])
os.close(out), run("snapshot", "delete", "first", "--yes")
assert (saved("out"), saved("out", "former_unfinished"), left()["count"]) == ([], [data], 0)
assert [it["snapshots"] for it in lines("versions", "out") if it["at"] == kept["at"]] == [["second"]]

run("revert", "out", "--at", kept["at"], "--yes"), run("fsck", "--deep")
assert stored("out") == data and saved("out", "former_unfinished") == [data]
run("snapshot", "delete", "second", "--yes")
until(lambda: not saved("out", "former_unfinished"))
"#);
}
