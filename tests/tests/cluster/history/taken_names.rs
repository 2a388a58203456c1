//! Goal: no command brings a file back where it hides another one, is hidden itself, or has lost its directory.

use super::accidents::run;

#[test]
fn directory_does_not_return_over_a_later_file() {
    run(r#"
good = change("mkdir -p report/sub; echo old | tee report/sub/a other")
change("rm -r report other"), change("echo new > report")
for command in ["undelete -r report", f"undelete -r report --at {good}", "undelete report/sub/a",
                f"revert report/sub/a --at {good}", f"revert -r report --at {good} --yes", "undo report/sub/a --yes"]:
    printed = run(*command.split(), code=5)
    assert "rename that" in printed and "--overwrite" not in printed, printed
    assert keys("*") == ["report"] and read("report") == b"new\n", command
run("undelete", "*", "--yes", code=5)
assert keys("*") == ["other", "report"]
change("mv report report.new"), run("undelete", "-r", "report")
assert stored("report/sub/a") == b"old\n"

change("mkdir twice; touch twice/a; rm -r twice; touch twice; rm twice")
run("undelete", "twice*", "--yes", code=5)
assert keys("twice*") == ["twice/", "twice/a"]
"#);
}

#[test]
fn file_does_not_return_under_a_later_directory() {
    run(r#"
run("versioning", "bucket", "--enable")
good = change("mkdir tree; echo old | tee marked plain moved bucket/file")
[version] = output("versions", "bucket/file", "--ids")
change("rm marked plain bucket/file; mv moved tree/"), change("mkdir marked moved bucket/file")
put("plain/new", b"new")
names, number = keys("*"), lambda name: run("undo", name, code=2).split(" rm ")[0].splitlines()[-1].split()[0]
for command in [f"revert bucket/file --version-id {version['version_id']}", f"revert -r tree --at {good} --yes",
                *(command for name in ["marked", "plain"] for command in
                  [f"undelete {name}", f"revert {name} --at {good}", f"undo {name} --change {number(name)} --yes"])]:
    assert "rename that" in run(*command.split(), code=5), command
    assert keys("*") == names, command

# S3 allows both keys, so each may return to the other.
for key in ["bucket/both", "bucket/both/a"]:
    put(key, b"1")
for key in ["bucket/both/a", "bucket/both"]:
    run("rm", f"s3://{key}"), run("undelete", f"s3://{key}")
    version = output("versions", key, "--ids")[0]["version_id"]
    run("rm", f"s3://{key}"), run("revert", key, "--version-id", version)
"#);
}

#[test]
fn undo_does_not_restore_under_the_old_name_of_a_directory_without_a_marker() {
    run(r#"
for key in ["d/sub/a", "d/sub/b", "d/c", "single/a", "single/b", "target/c"]:
    put(key, b"1")
run("rm", "d/sub/a")
run("mv", "-r", "d/", "e/")
assert "was moved later" in undo("d/sub/a", code=5) and stored("d/sub/a") is None
run("mv", "-r", "e/", "d/"), undo("d/sub/a")
assert stored("d/sub/a") == b"1"

# Moving the last file into another directory is no rename of its own.
run("rm", "single/a"), run("mv", "single/b", "target/b"), undo("single/a")
assert stored("single/a") == b"1"
"#);
}

#[test]
fn database_does_not_return_without_its_journal() {
    run(r#"
os.mkdir("a")
with contextlib.closing(sqlite3.connect("a/db")) as database:
    database.executescript("pragma journal_mode = wal; create table t(x); insert into t values (1)")
    for name in ["a/db", "a/db-wal"]:
        shell(f"sync {name}")
    good = change("true")
    change("rm a/db-wal a/db-shm a/db")
began = lambda key: int(output("versions", key)[0]["at"].split(":")[1])
for command in [f"undelete -r a --at {good}", f"revert -r a --at {good} --yes"]:
    run(*command.split())
    assert began("a/db-wal") < began("a/db"), command
    run("rm", "a/db", "a/db-wal")

# The database fits into the quota, but its log does not.
run("quota", "set", "a/", "--bytes", "5000B")
assert "must return first" in run("undelete", "a/db*", "--at", good, code=1) and stored("a/db") is None
"#);
}
