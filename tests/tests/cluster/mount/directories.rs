//! Mounts with `-o directories`, on a real cluster and kernel.

use cairn_tests::TwoMounts;

/// Runs a script in `one`. `one` and `two` are mounts with directories, and `here` is a flat mount.
pub(crate) fn run_on_trees(mounts: &TwoMounts, script: &str) {
    let indented: Vec<String> = script.lines().map(|line| format!("    {line}")).collect();
    mounts.run(&format!(
        "with mounted('-o', 'directories') as one, mounted('-o', 'directories') as two, contextlib.chdir(one):\n{}",
        indented.join("\n")
    ));
}

#[test]
fn s82_s83_s84_s86_keys_are_shown_as_a_tree() {
    let Some(mounts) = TwoMounts::start() else { return };
    run_on_trees(
        &mounts,
        r#"
os.makedirs("made/below")
os.chmod("made", 0o711)
write("made/below/file", b"data")
assert stored("made/") == b"" and stored("made/below/file") == b"data"
assert read(f"{here}/made%2Fbelow%2Ffile") == read(f"{two}/made/below/file") == b"data"
until(lambda: os.stat(f"{two}/made").st_mode == 0o40711)
assert os.stat(f"{two}/made").st_ino == os.stat("made").st_ino
fails_with(errno.ENOTEMPTY, os.rmdir, f"{two}/made")

os.utime("made", (5, 5))
write("made/new", b"")
assert os.stat("made").st_mtime > 5
until(lambda: os.stat(f"{two}/made").st_mtime_ns == os.stat("made").st_mtime_ns)

put("implied/by/key", b"1")
with mounted("-o", "directories", "--prefix", "implied/") as later:
    for path in [later, f"{later}/by", "implied"]:
        assert os.stat(path).st_mtime >= os.stat("made/new").st_mtime, path
    assert os.stat(f"{later}/by").st_mtime_ns == os.stat(f"{later}/by").st_mtime_ns
subprocess.run([cairn, "snapshot", "create", "implied"], check=True)
with mounted("-o", "directories", "--prefix", "implied/", "--at", "implied") as past:
    assert [os.stat(path).st_mtime for path in [past, f"{past}/by"]] == [0, 0]
os.unlink("implied/by/key")
settle()
assert os.listdir(f"{two}/implied/by") == []
put("emptied/key", b"1")
with contextlib.chdir("emptied"):
    run("rm", "key")
    until(lambda: os.listdir() == [])
    write("again", b"2")
assert stored("emptied/again") == b"2"

put("a", b"file")
assert read("a") == b"file"
for key in ["a/b", "a//c", "a/..", "k" * 300]:
    put(key, key.encode())
settle()
assert os.path.isdir("a")
assert [read(path) for path in ["a%file", "a/%key/c", "a/..%key"]] == [b"file", b"a//c", b"a/.."]
assert read(next(name for name in os.listdir() if name.endswith("%long"))) == b"k" * 300
fails_with(errno.ENAMETOOLONG, os.makedirs, "/".join(["d" * 250] * 5))

backup = tempfile.mkdtemp(dir=os.path.dirname(here))
run("backup", "create", backup)
os.unlink("made/new")
shell("sync made")
run("backup", "restore", backup)
assert stored("made/new") == b""

run("snapshot", "create", "before")
shell("rm -r -- *")
settle()
assert os.listdir(two) == [] and os.listdir(here) == []
with mounted("-o", "directories", "--prefix", "made/", "--at", "before") as past:
    assert sorted(os.listdir(past)) == ["below", "new"] and read(f"{past}/below/file") == b"data"
    fails_with(errno.EROFS, os.mkdir, f"{past}/more")
"#,
    );
}

#[test]
fn s86_tree_does_not_change_after_its_writer_has_exited() {
    let Some(mounts) = TwoMounts::start() else { return };
    run_on_trees(
        &mounts,
        r#"
def times(tree: str) -> dict[str, tuple[int, int]]:
    return {path: (os.stat(path).st_mtime_ns, os.stat(path).st_ctime_ns) for path, _, _ in os.walk(tree)}

source = tempfile.mkdtemp(dir=os.path.dirname(here))
os.mkdir(f"{source}/below")
for number in range(10):
    write(f"{source}/{'below/' * (number % 2)}{number}", os.urandom(50_000))
os.makedirs("old/below")
for path in "old", "old/below":
    os.utime(path, (5, 5))
shell(f"sync old; cp -r {source}/. old; cp -r {source} new")
before = [times(f"{mount}/{tree}") for mount in (two, one) for tree in ("old", "new")]
assert all(mtime > 5e9 for tree in before for mtime, _ in tree.values()), before
# The pipe is full, so `tar` has the directory open for longer than a stored time stands.
shell(f"set -o pipefail; tar c -C {two} new old | (sleep 1.5; cat >/dev/null)")
assert [times(f"{mount}/{tree}") for mount in (two, one) for tree in ("old", "new")] == before

os.mkdir("polled")
for number in range(3):
    listed = os.stat(f"{two}/polled").st_mtime_ns, os.listdir(f"{two}/polled")
    write(f"polled/{number}", b"")
    until(lambda: os.stat(f"{two}/polled").st_mtime_ns != listed[0])
os.mkdir("input")
for number in range(2):
    # `make` compares a directory's time without listing it, and takes longer than the first resolution.
    time.sleep(0.06)
    shell(f"touch stamp; touch input/{number}")
    until(lambda: os.stat(f"{two}/input").st_mtime_ns >= os.stat("stamp").st_mtime_ns)

for number in range(3):
    shell(f"cp -a {source} kept-{number}")
    assert os.stat(f"{two}/kept-{number}").st_mtime_ns == os.stat(source).st_mtime_ns

shell("sync polled")
until(lambda: os.stat(f"{two}/polled").st_mtime_ns == os.stat("polled").st_mtime_ns)
"#,
    );
}

#[test]
fn s85_s87_directory_rename_moves_open_files_on_all_mounts() {
    let Some(mounts) = TwoMounts::start() else { return };
    run_on_trees(
        &mounts,
        r#"
os.makedirs("old/sub")
write("old/sub/log", b"1")
inode = os.stat("old/sub").st_ino
elsewhere = os.open(f"{two}/old/sub", os.O_RDONLY)
with open("old/sub/log", "ab", 0) as log, open("old/new", "wb", 0) as new, open("old/excl", "xb", 0) as excl:
    with contextlib.chdir("old/sub"), open("log", "rb") as reader:
        os.rename(f"{one}/old", f"{one}/new")
        assert os.getcwd() == f"{one}/new/sub" and os.stat(".").st_ino == inode
        write("later", b"3")
        os.fchmod(reader.fileno(), 0o600)
        assert reader.read() == b"1"
    os.mkdir("old")
    write("old/excl", b"other", "xb")
    for file in log, new, excl:
        file.write(b"2")
assert [stored(f"new/{name}") for name in ["sub/log", "new", "excl", "sub/later"]] == [b"12", b"2", b"2", b"3"]
settle()
assert os.listdir(f"{two}/old") == ["excl"]
assert os.stat(f"{two}/new/sub/log").st_mode == 0o100600

os.mkdir("followed", dir_fd=elsewhere)
assert stored("new/sub/followed/") == b"" and os.stat(elsewhere).st_ino == inode
os.close(elsewhere)
fails_with(errno.ENOTEMPTY, os.rename, "new", "old")
os.unlink("old/excl")
os.rename("new", "old")
until(lambda: os.listdir(two) == ["old"])

os.mkdir("limited")
run("quota", "set", "limited/", "--keys", "2")
fails_with(errno.EDQUOT, os.rename, "old", "limited/old")
assert stored("old/sub/log") == b"12"

os.makedirs("moving-0/inner")
inner = os.open("moving-0/inner", os.O_RDONLY)
def create_files():
    for number in range(50):
        descriptor = os.open(str(number), os.O_WRONLY | os.O_CREAT, dir_fd=inner)
        os.write(descriptor, b"x")
        os.close(descriptor)
creator, moves = threading.Thread(target=create_files), 0
creator.start()
while creator.is_alive():
    os.rename(f"moving-{moves}", f"moving-{moves + 1}")
    moves += 1
os.close(inner)
assert len(os.listdir(f"{two}/moving-{moves}/inner")) == 50
until(lambda: sorted(os.listdir(two)) == ["limited", f"moving-{moves}", "old"])
"#,
    );
}
