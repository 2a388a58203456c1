//! Goal: a user finds the point before an accident, and no command succeeds with an inexact state unasked.

use cairn_tests::TwoMounts;

/// Python code that enters a mount with directories, and defines helpers for points.
const SETUP: &str = r#"
import atexit
cleanup = contextlib.ExitStack()
atexit.register(cleanup.close)
os.chdir(here := cleanup.enter_context(mounted("-o", "directories")))
cleanup.callback(os.chdir, "/")

def objects(*arguments):
    return [json.loads(line) for line in run(*arguments, "--json").splitlines() if line.startswith("{")]

def present():
    shell(f"sync {here}")
    return objects("changes", "--limit", "1", "--pause", "0s")[0]["after"]
"#;

#[test]
fn changes_show_the_point_before_damage_that_begins_with_a_creation() {
    let Some(mounts) = TwoMounts::start() else { return };
    let script = r#"
os.mkdir("tree")
for name in "abc":
    write(f"tree/{name}", b"good")
good, expected = objects("changes")[0]["after"], run("ls", "-l", "tree/?*")
# The pause is the input. The mount sends the directory's time near its end.
time.sleep(1)
write("tree/note", b"pay"), write("tree/a", b"bad"), os.rename("tree/a", "tree/a.locked"), os.unlink("tree/b")
write("other", b"unrelated"), present()
groups = objects("changes", "tree/", "--pause", "500ms")
damage = groups[:[group["after"] for group in groups].index(good)]
assert [sum(group[kind] for group in damage) for kind in ["created", "overwritten", "renamed", "deleted"]] == [1] * 4, groups
assert {(group["host"], group["program"], group["directory"]) for group in damage} == {(os.uname().nodename, "mount", "tree/")}
assert run("ls", "-l", "tree/?*", "--at", damage[-1]["before"]) == expected
assert run("cat", "tree/a", "--at", damage[-1]["before"]) == "good"
assert objects("changes", "tree/", "--pause", "500ms", "--before", good) == groups[len(damage):]
assert "--before point:" in run("changes", "--limit", "1", "--pause", "500ms")
before = present()
os.utime("tree", (1, 1))
assert present() != before, "rsync begins with the time of the directory"

for number in range(80):
    write(f"tree/{number:0250}", b"x")
os.rename("tree", "moved")
assert objects("changes", "--pause", "0s")[0]["renamed"] == 84
assert [objects("changes", place)[0]["renamed"] for place in ["moved/", "moved/c"]] == [84, 1]
"#;
    mounts.run(&format!("{SETUP}{script}"));
}

#[test]
fn every_reader_of_a_thinned_state_fails_without_inexact() {
    let Some(mounts) = TwoMounts::start() else { return };
    let script = r#"
os.mkdir("d"), os.mkdir("other"), write("d/quiet", b"same")
points = []
for number in range(8):
    write("d/busy", b"%d" % number), points.append(present())
    if number >= 3:
        os.unlink("d/busy"), present()
for number in range(1005):
    write("d/busy", b"later")
until(lambda: len(objects("versions", "d/busy")) <= 1010)
assert len(objects("versions", "d/busy")) > 1000
# A version that was current at a full minute stays.
thinned = lambda points: [point for point in points if "d/busy (thinned out)" in run("ls", "--inexact", "--at", point)]
until(lambda: thinned(points[1:3]) and thinned(points[5:]))
older, missing, local = thinned(points[1:3])[0], thinned(points[5:])[0], cleanup.enter_context(tempfile.TemporaryDirectory())
os.mkdir(past := f"{local}/past")
mount = ["mount", past, "--daemon", "--log-file", f"{local}/log"]
readers = [command.split() for command in [
    "cat d/busy", f"get d/busy {local}/file", f"get -r d {local}/tree", "cp d/busy copy", "cp -r d tree", "ls", "ls d/busy",
    "ls -d d/", "du", "du d/busy", "du --depth 1", "find", "find d/busy", "find --name b*", "find other --newer s3://d/busy",
    "undelete -r d --yes", "revert d/busy --yes", "revert -r d --yes"]]
for point in [older, missing]:
    for command in readers + [mount]:
        refusal = run(*command, "--at", point, code=5)
        assert "d/busy (thinned out)" in refusal and "--inexact" in refusal, (command, refusal)
    assert "--inexact" in run("du", "--since", point, code=5)
assert run("ls").split() == ["d/", "d/busy", "d/quiet", "other/"] and stored("d/busy") == b"later"
assert sorted(os.listdir(local)) == ["log", "past"] and objects("snapshot", "list")[0]["temporary"] == 0

# These results do not depend on the thinned file.
for command in ["cat d/quiet", "ls -d .", "ls -d d/quiet", "ls other", "find --name q*", "find --maxdepth 1 --type f"]:
    assert "thinned" not in run(*command.split(), "--at", older), command
assert run("find", "d", "--type", "f", "--changed-since", older).split() == ["d/busy"]
assert run("cat", "d/busy", "--at", points[0]) == "0"
assert objects("changes", "d/busy", "--pause", "1h")[0]["overwritten"] >= 1000

for options in [["--at", older, "--inexact"], ["-o", f"at={older},inexact"]]:
    assert "thinned out" in run(*mount, *options)
    run("umount", past)
preview = run("revert", "-r", "d", "--at", older, "--inexact", code=2)
assert "--inexact" in next(line for line in preview.splitlines() if line.startswith("to apply:")), preview
for command in readers:
    # No key is missing, so `undelete` finds none.
    assert "thinned out" in run(*command, "--at", older, "--inexact", code=3 if "undelete" in command else 0), command
assert read(f"{local}/file") == stored("tree/busy") == stored("d/busy") != b"later"
run("fsck"), run("rm", "--purge", "--yes", "d/busy")
assert not thinned(points)
"#;
    mounts.run(&format!("{SETUP}{script}"));
}

#[test]
fn typed_values_mean_what_the_user_sees() {
    let Some(mounts) = TwoMounts::start() else { return };
    mounts.run(
        r#"
os.environ["TZ"] = "EST5"
write("file", b"text"), os.utime("file", (time.time() + 2,) * 2), shell(f"sync {here}")
printed = " ".join(run("ls", "-l").split()[4:6])
assert run("cat", "file", "--at", printed) == run("cat", "file", "--at", printed[:-1] + " UTC") == "text"
assert "four digits" in run("ls", "--at", "26-12-27", code=2)
assert "begins at" in run("ls", "--at", "yesterday", code=3)
run("snapshot", "create", "yesterday")
assert run("ls", "--at", "yesterday") == "file\n"
assert "100000" in run("quota", "set", "team", "--keys", "100k")
assert "drops the versions that ended more than 1 hour ago" in run("settings", "set", "--history", "1h", "--yes")
assert "drops" not in run("settings", "set", "--history", "2h")
"#,
    );
}
