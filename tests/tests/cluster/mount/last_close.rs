//! Goal: a program's output is committed when it has exited, also if it is empty or was written through a mapping.

use cairn_tests::TwoMounts;

/// Pauses the mount as soon as a call returns, so that a commit at the release comes too late.
const STORED_AFTER: &str = r#"
from collections.abc import Callable
def stored_after(key: str, call: Callable[[], object]) -> bytes | None:
    call()
    os.kill(here_pid, signal.SIGSTOP)
    try:
        return stored(key)
    finally:
        os.kill(here_pid, signal.SIGCONT)
os.chdir("/")
f = f"{here}/f"
"#;

const EMPTY_FILES: &str = r#"
for index in range(5):
    assert stored_after(f"f{index}", open(f"{f}{index}", "x").close) == b""
for command in f"cp /dev/null {f}", f": >{f}", f"exec /bin/true >{f}", f"exec 3<{f}; /bin/true >{f}":
    put("f", b"old")
    assert stored_after("f", lambda: shell(command)) == b"", command
put("f", b"old")
closes_at_exec = f"import os; file = open('{f}', 'w'); os.execv('/bin/true', ['true'])"
assert stored_after("f", lambda: subprocess.check_call([sys.executable, "-c", closes_at_exec])) == b""

put("f", b"old")
assert shell(f"exec 3>&1; {{ /bin/true; {cairn} cat f >&3; }} >{f}") == b"old"
# Only a child, or an orphan, is left with the descriptor.
for script in "read", "exec 3<&0; read <&3 &":
    put("f", b"old")
    with open(f, "w") as output:
        job = subprocess.Popen(["bash", "-c", script], stdin=subprocess.PIPE, stdout=output)
        if script != "read":
            job.wait()
    assert stored("f") == b"old", script
    assert stored_after("f", job.communicate) == b"" or script != "read"
    until(lambda: stored("f") == b"")

# The program receives the failure of the commit.
put("taken", b"old")
with open(f"{here}/taken", "w") as file:
    run("settings", "set", "--overwrite", "worm")
    fails_with(errno.EEXIST, file.close)
"#;

const MAPPINGS: &str = r#"
FILL = """
import ctypes, mmap, os, sys
libc, size = ctypes.CDLL(None), 3 << 20
libc.mmap.restype = ctypes.c_void_p
file = os.open(sys.argv[1], os.O_RDWR | os.O_CREAT | int(sys.argv[2]))
os.ftruncate(file, size)
reader = open(sys.argv[1])
pages = ctypes.c_void_p(libc.mmap(None, size, mmap.PROT_WRITE, mmap.MAP_SHARED, file, ctypes.c_long(0)))
os.close(file)
reader.close() if sys.argv[2] == "0" else None
ctypes.memset(pages, ord("x"), size)
"""
def fill(path: str, flags: int, ending: str) -> int:
    return subprocess.call([sys.executable, "-c", FILL + ending, path, str(flags)])

import mmap, re
# Earlier kernels do not wait for the writeback.
if tuple(map(int, re.findall(r"\d+", os.uname().release)[:2])) >= (6, 16):
    cases = (0, "os._exit(0)"), (0, "libc.munmap(pages, size); os._exit(0)"), (os.O_APPEND, "os._exit(0)")
    for index, case in enumerate(cases):
        assert stored_after(f"f{index}", lambda: fill(f"{f}{index}", *case)) == b"x" * (3 << 20), case
    with mounted("-o", "on_killed_writer=abort") as strict:
        assert fill(f"{strict}/killed", 0, "os.kill(os.getpid(), 9)") == -9
        assert stored("killed") == bytes(3 << 20)

# While a descriptor is open, its close commits, and a writeback does not.
put("f", b"old")
with open(f, "r+b") as file:
    os.close(os.dup(file.fileno()))
    with mmap.mmap(file.fileno(), 3) as pages:
        pages[:] = b"new"
        import ctypes
        WRITE_AND_WAIT = 7
        assert ctypes.CDLL(None).sync_file_range(file.fileno(), ctypes.c_long(0), ctypes.c_long(0), WRITE_AND_WAIT) == 0
        assert read(f"{there}/f") == b"old"
assert stored("f") == b"new"
"#;

#[test]
fn s17_only_the_last_close_commits_an_empty_file() {
    let Some(mounts) = TwoMounts::start() else { return };
    mounts.run(&format!("{STORED_AFTER}{EMPTY_FILES}"));
}

#[test]
fn s102_mapping_without_a_descriptor_is_committed_before_the_exit() {
    let Some(mounts) = TwoMounts::start() else { return };
    mounts.run(&format!("{STORED_AFTER}{MAPPINGS}"));
}

#[test]
fn s102_mapping_of_an_appender_keeps_working_beside_a_pinned_reader() {
    let Some(mounts) = TwoMounts::start() else { return };
    mounts.run(
        r#"
import mmap
expected = bytearray(b"old" * 5000)
put("f", bytes(expected))
pinned = in_thread(os.open, "f", os.O_RDONLY)
with open("f", "a+b") as file, mmap.mmap(file.fileno(), 0) as pages:
    for offset in 0, 5000, 10_000:
        pages[offset] = expected[offset] = ord("X")
        pages.flush()
        assert stored("f") == expected == os.pread(pinned, 20_000, 0), offset
"#,
    );
}
