//! Files and directories that another mount renames or removes while they are in use.

use cairn_tests::TwoMounts;

use super::directories::run_on_trees;

const WRITERS: &str = r#"
large = os.urandom(600_000)
for mode, expected in [("ab", large + b"123"), ("r+b", b"123" + large[3:]), ("wb", b"123")]:
    os.mkdir(mode)
    put(f"{mode}/file", large)
    with open(f"{mode}/file", mode, 0) as file:
        file.write(b"1")
        os.rename(f"{two}/{mode}/file", f"{two}/{mode}/moved")
        write(f"{two}/{mode}/file", b"successor")
        os.fsync(file)
        os.rename(f"{two}/{mode}", f"{two}/{mode}.old")
        os.fchmod(file.fileno(), 0o600)
        os.setxattr(file.fileno(), "user.a", b"b")
        fcntl.flock(file, fcntl.LOCK_EX)
        file.write(b"23tail" if mode == "wb" else b"23")
        file.truncate(len(expected))
        assert read(f"{mode}.old/moved") == expected
    assert [stored(f"{mode}.old/{name}") for name in ["moved", "file"]] == [expected, b"successor"], mode
    until(lambda: os.stat(f"{two}/{mode}.old/moved").st_mode == 0o100600 and not os.path.exists(mode))
    assert os.getxattr(f"{two}/{mode}.old/moved", "user.a") == b"b"

# The old name refers to a new file at once for writers, and so does the name of a deleted file.
for name, take_name in [("renamed", lambda path: os.rename(path, path + ".1")), ("deleted", os.unlink)]:
    put(name, b"old")
    with open(name, "ab", 0) as file:
        take_name(f"{two}/{name}")
        shell(f"sync {two}")
        write(name, b"new")
        assert read(name) == stored(name) == b"new"
        if name == "renamed":
            write(f"/proc/self/fd/{file.fileno()}", b"e", "ab")
assert stored("renamed.1") == b"olde"

with open("renamed.1", "rb", 0) as reader:
    os.rename(f"{two}/renamed.1", f"{two}/renamed.2")
    os.fchmod(reader.fileno(), 0o640)
    os.setxattr(reader.fileno(), "user.a", b"c")
    until(lambda: os.stat(f"{two}/renamed.2").st_mode == 0o100640)
    write(f"{two}/renamed.2", b"r", "ab")
    until(lambda: os.pread(reader.fileno(), 10, 0) == b"older")
"#;

/// The steps of logrotate, twice, for a writer that does not reopen its log.
const ROTATIONS: &str = r#"
for name, rotate in {
    "create": "mv log log.1; : >log",
    "nocreate": "test ! -e log || mv log log.1",
    "olddir": "mv log old/log.$RANDOM$RANDOM; : >log",
    "copytruncate": "cp log log.1; truncate -s 0 log",
}.items():
    os.makedirs(f"{name}/old")
    put(f"{name}/log", b"0")
    with open(f"{name}/log", "ab", 0) as log:
        for line in b"1", b"2":
            log.write(line)
            shell(f"cd {two}/{name}; test ! -e log.1 || mv log.1 log.2; {rotate}")
        log.write(b"3")
    expected = [b"0", b"123"] if name == "copytruncate" else [b"0123"]
    until(lambda: sorted(filter(None, map(stored, shell(f"find {name} -type f || true").decode().split()))) == expected)
"#;

const DELETED_LOGS: &str = r#"
for name, (remove, successor) in {
    "compressed": ("mv log log.1; gzip log.1", "log"),
    "created": ("mv log log.1; install -m 600 /dev/null log; gzip log.1", "log"),
    "exposed": ("mv log log.1; install -m 644 /dev/null log; gzip log.1", "log.1"),
    "directory": ("mv log log.1; mkdir log; gzip log.1", "log.1"),
    "purged": (f"{cairn} rm --purge --yes log", "log"),
}.items():
    os.mkdir(name)
    with open(os.open(f"{name}/log", os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o640), "ab", 0) as log:
        log.write(b"committed"), os.fsync(log), log.write(b"before")
        shell(f"cd {two}/{name}; {remove}")
        after = os.urandom(600_000 if name == "compressed" else 1)
        log.write(after), os.fsync(log), log.write(b"last")
    path, expected = f"{name}/{successor}", b"before" + after + b"last"
    assert stored(path) == expected, name
    until(lambda: os.path.exists(path) and read(path) == expected)
    assert os.stat(path).st_mode == (0o100600 if name == "created" else 0o100640), name
settle()
assert json.loads(run("status", "--json"))["lost_writes"] == []

put("tree/log", b"0"), put("idle", b"0")
until(lambda: all(os.path.exists(f"{mount}/idle") for mount in (one, two)))
log, idle = (os.open(path, os.O_WRONLY | os.O_APPEND) for path in ("tree/log", "idle"))
os.write(log, b"1")
shell(f"rm -r {two}/tree {two}/idle")
fails_with(errno.ESTALE, os.close, log), os.close(idle)
assert stored("tree/log") is stored("idle") is None and "refused" in run("versions", "tree/log")
"#;

const TRUNCATIONS: &str = r#"
for sees_append in False, True:
    for appended in b"", b"own":
        put(name := f"emptied-{sees_append}-{len(appended)}", b"0")
        with open(name, "ab", 0) as log, open(name, "r+b", 0) as rotator:
            write(f"{two}/{name}", b"1", "ab")
            if sees_append:
                until(lambda: os.fstat(rotator.fileno()).st_size == 2)
            rotator.truncate(0), log.write(appended)
            write(f"{two}/{name}", b"2", "ab")
        assert stored(name) == appended

# A rewrite still detects the conflict.
put("rewritten", b"0")
handle = os.open("rewritten", os.O_RDWR)
os.ftruncate(handle, 0), os.write(handle, b"ours"), put("rewritten", b"theirs")
fails_with(errno.ESTALE, os.close, handle)
"#;

const OTHER_PREFIXES: &str = r#"
put("inside/log", b"0")
with mounted("--prefix", "inside/") as inside, open(f"{inside}/log", "ab", 0) as log:
    run("mv", "inside/log", "outside")
    put("inside/log", b"successor")
    for _ in range(2):
        log.write(b"1")
        write(f"{two}/outside", b"2", "ab")
        os.fsync(log)
    until(lambda: read(f"{inside}/log") == b"successor")
assert stored("outside") == b"02121"

run("quota", "set", "limited/", "--keys", "1")
os.mkdir("growing")
handle = os.open("growing/file", os.O_WRONLY | os.O_CREAT)
os.write(handle, b"1")
os.rename(f"{two}/growing", f"{two}/limited")
os.close(handle)
assert (stored("growing/file"), stored("limited/file")) == (None, b"1")
"#;

const NEW_ENTRIES: &str = r#"
os.mkdir("marked", 0o700)
put("unmarked/key", b"")
os.mkdir("parent")
for name in "marked", "unmarked":
    write("source", b"renamed")
    with contextlib.chdir(name), open("early", "wb", 0) as early:
        early.write(b"early")
        steps = [
            lambda: write("late", b"late"),
            lambda: os.mkdir("directory"),
            lambda: os.symlink("target", "link"),
            lambda: os.rename(f"{one}/source", "renamed"),
        ]
        path = name
        for number, step in enumerate(steps):
            os.rename(f"{two}/{path}", f"{two}/" + (path := f"parent/{name}-{number}"))
            step()
        assert read(f"{one}/{path}/early") == b"early" and os.path.samefile(".", f"{one}/{path}")
        until(lambda: {"early", "late", "link"} <= set(os.listdir()))
    found = [stored(f"{path}/{entry}") for entry in ["early", "late", "directory/", "link", "renamed"]]
    assert found == [b"early", b"late", b"", b"target", b"renamed"], found
until(lambda: os.listdir(two) == ["parent"] and os.listdir(f"{two}/parent") == ["marked-3", "unmarked-3"])
assert os.stat("parent/marked-3").st_mode == 0o40700

# The watch may report any number of the renames before the lookup.
for attempt in range(100):
    os.mkdir(path := f"fast-{attempt}")
    with contextlib.chdir(path), open("early", "wb", 0) as early:
        early.write(b"early")
        for number in range(4):
            os.rename(f"{two}/{path}", f"{two}/" + (path := f"parent/fast-{attempt}-{number}"))
            os.mkdir(str(number))
        assert read(f"{one}/{path}/early") == b"early"
"#;

const REMOVALS: &str = r#"
os.makedirs("gone/below")
handle = os.open("gone/below", os.O_RDONLY)
shell(f"rm -r {two}/gone")
until(lambda: os.stat(handle).st_nlink == 0)
fails_with(errno.ENOENT, lambda: os.mkdir("new", dir_fd=handle))
os.close(handle)

for tree, has_markers in ("with", True), ("without", False):
    for path in [f"{tree}/{outer}/{inner}" for outer in range(4) for inner in range(4)]:
        if has_markers:
            os.makedirs(path)
        put(f"{path}/file", b"1")
    removals = [subprocess.Popen(["rm", "-rf", f"{mount}/{tree}"]) for mount in (one, two)]
    assert [removal.wait() for removal in removals] == [0, 0], tree
    until(lambda: tree not in os.listdir(one) + os.listdir(two))
"#;

#[test]
fn s88_writers_follow_a_file_that_another_mount_renames() {
    let Some(mounts) = TwoMounts::start() else { return };
    run_on_trees(&mounts, &[WRITERS, ROTATIONS, OTHER_PREFIXES].concat());
}

#[test]
fn s67_appends_survive_a_deletion_and_truncations_survive_appends() {
    let Some(mounts) = TwoMounts::start() else { return };
    run_on_trees(&mounts, &[DELETED_LOGS, TRUNCATIONS].concat());
}

#[test]
fn s87_s89_new_entries_follow_a_directory_that_another_mount_renames() {
    let Some(mounts) = TwoMounts::start() else { return };
    run_on_trees(&mounts, NEW_ENTRIES);
}

#[test]
#[ignore = "extends two_mounts_behave_like_a_local_directory"]
fn s87_two_mounts_remove_one_tree() {
    let Some(mounts) = TwoMounts::start() else { return };
    run_on_trees(&mounts, REMOVALS);
}
