//! Goal: a user finds the point before an accident, and no command shows an inexact state without saying so.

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
assert objects("changes", "moved/")[0]["renamed"] == objects("changes", "moved/c")[0]["renamed"] == 1
"#;
    mounts.run(&format!("{SETUP}{script}"));
}

#[test]
#[ignore = "extends every_time_gives_the_true_state_or_names_the_keys_that_may_differ"]
fn every_reader_of_a_thinned_state_is_warned() {
    let Some(mounts) = TwoMounts::start() else { return };
    let script = r#"
os.mkdir("d"), write("d/quiet", b"same")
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
thinned = lambda points: [point for point in points if "d/busy (thinned out)" in run("ls", "--at", point)]
until(lambda: thinned(points[1:4]) and thinned(points[4:]))
point, local = thinned(points[4:])[0], tempfile.TemporaryDirectory()
assert "thinned out" in run("cat", "d/busy", "--at", point, code=3)
for command in [["du"], ["ls", "-d", "d/"], ["get", "-r", "d", f"{local.name}/copy"]]:
    assert "thinned out" in run(*command, "--at", point), command
os.mkdir(past := f"{local.name}/past")
output = run("mount", past, "--daemon", "--log-file", f"{local.name}/log", "--at", point)
run("umount", past)
assert "thinned out" in output, output
assert run("cat", "d/quiet", "--at", point) == "same" and run("cat", "d/busy", "--at", points[0]) == "0"
assert objects("changes", "d/busy", "--pause", "1h")[0]["overwritten"] >= 1000
for target in [["d/busy"], ["-r", "d"]]:
    assert "thinned out" in run("revert", *target, "--at", thinned(points[1:4])[0], code=2)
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
