//! Goal: a program that opens a file first sees its mount's later writes, if it uses a lock or the file was empty.

use cairn_tests::TwoMounts;

const LOCK_HOLDERS: &str = r#"
import mmap
def overwrite(name: str, text: str, how: str = "1<>") -> bytes:
    shell(f"printf '{text}' {how}{name}")
    return text.encode()

def open_old(name: str) -> int:
    put(name, b"old")
    reader = os.open(name, os.O_RDONLY)
    assert os.pread(reader, 9, 0) == b"old"
    return reader

def check_follows(name: str, reader: int) -> None:
    with mmap.mmap(reader, 3, prot=mmap.PROT_READ) as pages:
        for text in "one", "two":
            assert overwrite(name, text) == pages[:], name
    assert overwrite(name, "longer") == os.pread(reader, 9, 0), name
    assert overwrite(name, "", ">") == os.pread(reader, 9, 0), name
    assert overwrite(name, "s", ">>") == os.pread(reader, 9, 0), name

readers = {name: open_old(name) for name in ["early", "behind"]}
overwrite("behind", "new")
assert os.pread(readers["behind"], 9, 0) == b"old"
guard = open("guard", "w+")
in_thread(fcntl.lockf, guard, fcntl.LOCK_SH)
assert os.pread(readers["behind"], 9, 0) == b"new"
readers |= {name: in_thread(open_old, name) for name in ["late", "shared"]}

put("private", b"old")
script = "exec 3<shared 4<private; echo; read; cat <&4"
with subprocess.Popen(["bash", "-c", script], stdin=subprocess.PIPE, stdout=subprocess.PIPE) as other:
    other.stdout.readline()
    for name, reader in readers.items():
        check_follows(name, reader)
    overwrite("private", "new")
    assert other.communicate()[0] == b"old", "a process without a lock keeps its version"

put("by-shell", b"old")
assert shell("exec 9>lock; flock 9; exec 3<by-shell; printf new 1<>by-shell; cat <&3") == b"new"
remote = open_old("remote")
put("remote", b"replaced")
assert (read("remote"), os.pread(remote, 9, 0)) == (b"replaced", b"old")
"#;

/// No `fstat` precedes the calls, because it would drop the stale pages for them.
const GROWN_FILES: &str = r#"
names = ["overwritten", "appended", "page", "sought"]
for name in names:
    put(name, b"old")
overwritten, appended, page, sought = readers = [os.open(name, os.O_RDONLY) for name in names]
assert all(os.read(reader, 9) == b"old" for reader in readers)
shell("printf new 1<>overwritten")
guard = open("guard", "w+")
fcntl.lockf(guard, fcntl.LOCK_SH)
shell("printf longer 1<>overwritten")
for name, added in ("appended", b"er"), ("page", b"x" * 4094), ("sought", b"est"):
    write(f"{there}/{name}", added, "ab")
settle()
found = os.pread(overwritten, 9, 0), os.read(appended, 9), os.read(page, 9999).count(b"x"), os.lseek(sought, 0, os.SEEK_END)
assert found == (b"longer", b"er", 4094, 6), found
"#;

const EMPTY_FILES: &str = r#"
for index, mount in enumerate([here, there]):
    name = f"log{index}"
    put(name, b"")
    reader = os.open(name, os.O_RDONLY)
    assert os.read(reader, 9) == b""
    shell(f"seq 3 >{mount}/{name}")
    if mount == there:
        until(lambda: os.fstat(reader).st_size)
    assert os.read(reader, 9) == b"1\n2\n3\n"

shell("touch log")
with subprocess.Popen(["timeout", "60", "tail", "-vf", "log"], stdout=subprocess.PIPE) as tail:
    assert b"log" in tail.stdout.readline()
    shell("seq 3 >log")
    assert tail.stdout.read(6) == b"1\n2\n3\n"
    tail.terminate()
"#;

#[test]
fn s09_lock_holder_sees_its_mounts_writes_to_all_files() {
    let Some(mounts) = TwoMounts::start() else { return };
    mounts.run(LOCK_HOLDERS);
}

#[test]
fn s09_first_call_after_a_change_reaches_the_new_end() {
    let Some(mounts) = TwoMounts::start() else { return };
    mounts.run(GROWN_FILES);
}

#[test]
fn s09_reader_of_an_empty_file_follows_it() {
    let Some(mounts) = TwoMounts::start() else { return };
    mounts.run(EMPTY_FILES);
}
