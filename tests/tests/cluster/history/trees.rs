//! Goal: a damaged tree returns exactly as it was, and no private file becomes readable on the way.

use cairn_tests::{TwoMounts, tools};

/// Python helpers. The script runs in `tree`, a mount with directories.
pub(super) const TREES: &str = r#"
import atexit, pty, shlex, stat
stack = contextlib.ExitStack()
atexit.register(lambda: (os.chdir("/"), stack.close()))
tree = stack.enter_context(mounted("-o", "directories"))
os.chdir(tree), os.umask(0o022)

def state(root):
    """All that `revert -r` restores. None if the tree changes meanwhile."""
    def described(path):
        status = os.lstat(path)
        is_link = stat.S_ISLNK(status.st_mode)
        data = os.readlink(path) if is_link else stat.S_ISREG(status.st_mode) and read(path)
        attributes = is_link or {name: os.getxattr(path, name) for name in os.listxattr(path)}
        return data, attributes, status.st_mode, status.st_uid, status.st_gid, status.st_mtime_ns
    with contextlib.suppress(OSError):
        paths = [f"{parent}/{name}" for parent, directories, files in os.walk(root) for name in directories + files]
        return {path: described(path) for path in [root, *paths]}

def output(*arguments):
    lines = subprocess.run([cairn, *arguments, "--json"], stdout=subprocess.PIPE, check=True).stdout.splitlines()
    return [json.loads(line) for line in lines]

def change(script):
    """Runs a shell script, and returns the point after its changes."""
    shell(f"{script}\nsync {tree}")
    return output("changes", "--limit", "1")[0]["after"]

def confirm(*arguments: str, code: int = 0) -> str:
    """Applies the preview of `cairn undo`."""
    preview = subprocess.run([cairn, "undo", *arguments, "--json"], stdout=subprocess.PIPE).stdout.splitlines()[0]
    return run("undo", *arguments, "--change", str(json.loads(preview)["change"]), "--yes", code=code)

def keys(pattern):
    return [line["key"] for line in output("ls", pattern)]

def has_mode(path, mode):
    until(lambda: os.path.exists(path) and stat.S_IMODE(os.stat(path).st_mode) == mode)
"#;

#[track_caller]
fn run(script: &str) {
    if let Some(mounts) = TwoMounts::start() {
        mounts.run(&format!("{TREES}{script}"));
    }
}

#[test]
#[ignore = "extends cluster_agrees_with_the_model"]
fn two_commands_bring_back_a_repository_and_a_database() {
    for program in ["git", "rsync", "sqlite3"] {
        tools::assert_installed(program);
    }
    run(r#"
os.environ.update(GIT_CONFIG_GLOBAL="/dev/null", GIT_CONFIG_SYSTEM="/dev/null", GIT_OPTIONAL_LOCKS="0")
other = stack.enter_context(tempfile.TemporaryDirectory())
shell(f"cd {other}; mkdir notes; echo new > notes/file; echo new > private; echo new > data.db")
shell("""mkdir -p work/empty work2; cd work; mkdir -m 700 private; head -c 70000 /dev/urandom > private/key
    echo text > notes; ln -s notes link; git init -q --template= -b main .; git add .
    git -c user.name=a -c user.email=a@b -c maintenance.auto=false commit -qm first
    sqlite3 data.db 'create table t(x); insert into t select value from generate_series(1, 1000)'""")
os.setxattr("work/notes", "user.tag", b"file"), os.setxattr("work/private", "user.tag", b"directory")
scramble = "for f in $(find work -type f); do chmod u+w $f; echo ruined > $f; mv $f $f.locked; done"
number = lambda point: int(point.split(":")[1])
for damage in ["rm -rf work", f"rsync -a --delete {other}/ work/", scramble]:
    last, expected = change("true"), state("work")
    assert expected
    change(f"{damage}; echo kept >> work2/log")
    # On a busy machine, the accident may be several groups.
    groups = output("changes", "work/", "--pause", "0s", "--limit", "1000")
    before = [group for group in groups if number(group["after"]) > number(last)][-1]["before"]
    run("revert", "-r", "work", "--at", before, "--yes")
    until(lambda: state("work") == expected)
    assert shell("cd work; git fsck --strict; git status --porcelain") == b"?? data.db\n"
    assert shell("sqlite3 work/data.db 'pragma integrity_check; select count(*) from t'") == b"ok\n1000\n"
    assert "nothing differs" in run("revert", "-r", "work", "--at", before)
assert read("work2/log") == b"kept\n" * 3
"#);
}

#[test]
fn revert_of_a_tree_previews_resumes_and_can_be_undone() {
    run(r#"
good = change("mkdir -p 't[1]/old'; cd t*; printf 123456 > a; printf 1 > z; printf 1 | tee same tag old/f; touch -d @5 same old .")
expected = state("t[1]")
os.setxattr("t[1]/tag", "user.tag", b"new")
bad = change("cd t*; printf 1 > a; printf 123456 > z; printf 2 > same; touch -d @5 same; mv old new; chmod 700 .")
damaged = state("t[1]")
preview = run("revert", "-r", "t[1]", "--at", good, code=2)
assert "restore 2 keys, change 5 and delete 2" in preview and "t[1]/same" in preview, preview
assert change("true") == bad
put("secret/key", b"1"), run("revert", "-r", "secret", "--at", bad, "--yes"), run("rm", "--purge", "--yes", "secret/key")
assert "s3://" in run("revert", "-r", "t", "--at", good, code=3)

# Both states fill the quota. The first attempt lacks one byte.
run("quota", "set", "t[1]/", "--keys", "7", "--bytes", "9B")
assert "quota exceeded" in run("revert", "-r", "t[1]", "--at", good, "--yes", code=1)
assert "nothing differs" in run("revert", "-r", "t[1]", "--at", bad)
run("quota", "set", "t[1]/", "--keys", "7", "--bytes", "10B")
printed = run("revert", "-r", "t[1]", "--at", good, "--yes")
command = lambda label: shlex.split(printed.split(label)[1].splitlines()[0])[1:]
run("rm", "t[1]/a")
run(*command("to resume:")), until(lambda: state("t[1]") == expected)
run(*command("to undo:")), until(lambda: state("t[1]") == damaged)

run("snapshot", "create", "kept"), run("settings", "set", "--history", "off")
assert "permanently" in run("rm", "-r", "t[1]", code=2)
run("rm", "-r", "t[1]", "--yes"), put("extra", b"")
preview = run("revert", "-r", "", "--at", "kept", code=2)
assert "history is off" in preview and "revert '':" in preview, preview
[report] = output("revert", "-r", "", "--at", "kept", "--yes")
assert (report["created_keys"], report["deleted_keys"], report["undo"]) == (7, 1, None), report
until(lambda: state("t[1]") == damaged)

put("t[1]/a", b"2"), put("extra", b""), run("settings", "set", "--overwrite", "worm")
assert "worm" in run("revert", "-r", "", "--at", "kept", "--yes", code=1) and stored("extra") == b""
"#);
}

#[test]
#[ignore = "extends undo_reverses_accidents_beside_a_live_database_and_log"]
fn undelete_restores_one_state_and_its_directories() {
    run(r#"
change("mkdir -m 700 home; mkdir -m 750 home/a; echo old > home/a/journal; rm home/a/journal")
good = change("echo secret > home/a/db")
for command in ["undelete home/a/db", f"undelete *db --at {good}", f"revert home/a/db --at {good}",
                f"revert -r home/a --at {good} --yes", f"undelete -r home --at {good}"]:
    change("rm -r home")
    assert "warning" not in run(*command.split())
    assert keys("home*") == ["home/", "home/a/", "home/a/db"], command
    has_mode("home", 0o700), has_mode("home/a", 0o750), until(lambda: os.listdir("home/a") == ["db"])

change("rm -r home")
def on_terminal(reply):
    keyboard, terminal = pty.openpty()
    os.write(keyboard, reply)
    return subprocess.run([cairn, "undelete", "home/*"], stdin=terminal, stderr=terminal).returncode
assert on_terminal(b"\n") == 2 and run("ls") == ""
assert on_terminal(b"y\n") == 0 and len(keys("home*")) == 4

for key in ["plain/one", "plain/two"]:
    put(key, b"1"), run("rm", key)
assert "different times" in run("undelete", "plain/*", code=2)
run("undelete", "plain/*", "--yes")
assert keys("plain*") == ["plain/one", "plain/two"], "a directory without a marker gets none"
"#);
}

#[test]
fn undelete_revives_no_file_that_was_deleted_before_its_directory() {
    run(r#"
change("mkdir d; touch d/old d/a d/b"), change("rm d/old")
# The pauses are the input. One inside a command separates nothing.
time.sleep(1.1)
shell("""python3 -c 'import os, time; os.remove("d/a"); time.sleep(1.1); os.remove("d/b"); os.rmdir("d")'""")
refusal = run("undelete", "-r", "d", code=2)
assert "different times" in refusal and run("ls") == "", refusal
run("undelete", "-r", "d", "--since", refusal.split("--since ")[1].split()[0])
assert keys("d*") == ["d/", "d/a", "d/b"]
run("undelete", "-r", "d")
assert keys("d*") == ["d/", "d/a", "d/b", "d/old"]
"#);
}

#[test]
fn no_file_returns_into_a_more_open_directory_of_the_same_name() {
    run(r#"
good = change("mkdir -m 700 again; touch again/f again/g")
change("rm -r again; mkdir again")
for command in ["undelete again/f", f"undelete -r again --at {good}", f"revert again/f --at {good}"]:
    assert "give it the mode 700 with chmod" in run(*command.split(), code=1) and keys("again*") == ["again/"], command
change("rmdir again"), run("undelete", "again/f"), has_mode("again", 0o700)

change("rm -r again; mkdir again; chmod 700 again"), run("undelete", "again/g")
# The owner has opened this very directory.
change("mkdir -m 700 same; touch same/f; rm same/f; chmod 755 same"), run("undelete", "same/f")
"#);
}

#[test]
fn private_directory_whose_marker_was_purged_returns_closed() {
    run(r#"
good = change("mkdir -p top/open; mkdir -m 750 top/private; touch top/open/f top/private/f")
change("rm -r top")
for command in ["undelete -r top --yes", f"revert -r top --at {good} --yes --inexact", f"revert top/private/f --at {good}"]:
    run("rm", "-rf", "top"), run("rm", "-f", "--purge", "--yes", "top/open/", "top/private/")
    assert "mode of top/private/ is unknown" in run(*command.split()), command
    assert keys("top/*/") == ["top/private/"], command
    has_mode("top/private", 0o700)

change("chmod 755 top/private")
run("revert", "-r", "top", "--at", good, "--yes", "--inexact"), has_mode("top/private", 0o700)

# Neither a closed mount nor a failed revert keeps a version from the purge, which leaves no name behind.
with mounted("--at", good, "--inexact"):
    run("revert", "-r", "top", "--at", good, code=5)
run("rm", "-r", "--purge", "--yes", "top")
assert run("ls", "--at", good) == ""
"#);
}

#[test]
#[ignore = "extends revert_of_a_tree_previews_resumes_and_can_be_undone"]
fn revert_on_a_nearly_full_cluster_needs_a_snapshot_or_no_undo() {
    let Some(mounts) = TwoMounts::start() else { return };
    let _nodes = mounts.cluster().restart_nodes_with_limit("24MiB");
    mounts.run(
        r#"
run("settings", "set", "--collection-grace", "500ms"), run("snapshot", "create", "empty")
data = os.urandom(2 << 20)
with contextlib.suppress(subprocess.CalledProcessError):
    for number in range(100):
        put(f"d/{number}", data)
until(lambda: subprocess.run([cairn, "revert", "-r", "d", "--at", "empty"], capture_output=True).returncode == 5)
revert, files = ["revert", "-r", "d", "--at", "empty", "--yes"], run("ls")
refused = run(*revert, code=5)
assert "snapshot create" in refused and "--no-undo" in refused and run("ls") == files, refused

run("snapshot", "create", "full")
assert "the previous state is full" in run(*revert) and run("ls") == ""
assert "the previous state is empty" in run("revert", "-r", "d", "--at", "full", "--yes")
assert run("ls") == files and stored("d/0") == data

run("snapshot", "delete", "full", "--yes")
assert "to undo" not in run(*revert, "--no-undo") and run("ls") == ""
"#,
    );
}

#[test]
fn commands_explain_directories_and_paths() {
    run(r#"
good = change("mkdir -p d/sub d2; echo 1 | tee d/a d/gone d/sub/b d2/c; rm d/gone; mv d/a d/moved")
assert "not affected; add -r" in run("revert", "d/", "--at", good)
assert all("add -r" in run("rm", name, code=3) for name in ["d", "s3://d"])
assert all("add -r" in run("rm", *options, "s3://d/", code=1) for options in [[], ["--purge", "--yes"]])

assert run("versions", f"{tree}/d/sub/b") == run("versions", "d/sub/b")
run("rm", "d/sub/b"), run("undelete", f"{tree}/d/sub/b")
for command in [["revert", f"{tree}/d/sub/b"], ["revert", "-r", f"{tree}/d/sub", "--yes"]]:
    assert stored("d/sub/b") == b"1\n"
    put("d/sub/b", b"2\n"), run(*command, "--at", good)
assert stored("d/sub/b") == b"1\n"
with mounted("--prefix", "d/", "-o", "directories") as inner:
    def inside(key):
        return subprocess.run([cairn, "cat", key], cwd=f"{inner}/sub", env={}, capture_output=True, text=True)
    assert inside("s3://d2/c").stdout == inside("b").stdout == "1\n" and '"d/gone"' in inside("../gone").stderr

assert run("rm", "-r", "d/sub") == "" and keys("d*") == ["d/", "d/moved", "d2/", "d2/c"]
run("rm", "-r", "d/sub", code=3), run("rm", "-rf", "d/sub"), run("rm", "-r", "", code=2)
assert "4 former keys" in run("rm", "-r", "--purge", "d", code=2)
assert run("rm", "-r", "--purge", "--yes", "d") == ""
for key in ["d/a", "d/gone", "d/moved", "d/sub/", "d/sub/b"]:
    run("versions", key, code=3)
run("rm", "-r", "d2/c")
assert run("rm", "s3://d2/") == "" and run("ls") == ""
"#);
}
