//! Goal: a backup keeps and names the files that are open, and its restore replaces no file with a part.

use cairn_tests::TwoMounts;

const DEFINITIONS: &str = include_str!("../history/unfinished/definitions.py");

const SCRIPT: &str = r#"
mount, process = start()
target, data = tempfile.mkdtemp(dir=os.path.dirname(here)), os.urandom(1_500_000)
os.mkdir(f"{mount}/jobs", 0o700), put("report", b"good")
out, report = opened(f"{mount}/jobs/out", b""), opened(f"{mount}/report", b"part")
os.fchmod(out, 0o640), os.write(out, data)
until(lambda: (saved("jobs/out"), saved("report")) == ([data], [b"part"]))
assert '"jobs/out" was not closed' in run("backup", "create", target)
[created] = lines("backup", "create", target)
assert (created["unfinished"], created["complete"], created["copied_files"]) == (["jobs/out", "report"], True, 0)
run("backup", "verify", target)

os.close(out), os.close(report), put("report", b"later")
run("rm", "-r", "--purge", "--yes", "s3://jobs")
run("backup", "restore", target, code=4)
assert (stored("jobs/out"), stored("report")) == (None, b"later")
assert (saved("jobs/out"), saved("report")) == ([data], [b"part"]) and left()["count"] == 2
assert lines("backup", "restore", target)[0]["unfinished_versions"] == 0 and left()["count"] == 2
run("backup", "restore", target, "--prefix", "s3://jobs/", "--to", "s3://copy/")
assert saved("copy/out") == [data]

assert "has changed since" in run("undelete", "--unfinished", "s3://*", "--yes", code=5)
assert (stored("jobs/out"), stored("report")) == (data, b"later")
assert run("ls", "-l", "s3://jobs/out").startswith("-rw-r-----")
run("fsck", "--deep")
"#;

#[test]
fn backup_keeps_open_files_and_restores_them_as_unfinished_versions() {
    let Some(mounts) = TwoMounts::start() else { return };
    mounts.run(&format!("{DEFINITIONS}{SCRIPT}"));
}
