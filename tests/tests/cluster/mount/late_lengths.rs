//! Goal: programs get the length that another mount has committed, whichever calls they use.

use cairn_tests::TwoMounts;

#[test]
fn s09_s90_follower_beside_an_idle_writer_gets_other_mounts_lines() {
    let Some(mounts) = TwoMounts::start() else { return };
    mounts.run(
        r#"
APPEND, UPDATE = os.O_WRONLY | os.O_APPEND, os.O_RDWR | os.O_APPEND
for number, order in enumerate([(APPEND, os.O_RDONLY), (os.O_RDONLY, APPEND), (UPDATE, os.O_RDONLY), (UPDATE,)]):
    name = f"log{number}"
    put(name, b"first\n")
    handles = {flags: os.open(name, flags) for flags in order}
    reader = handles.get(os.O_RDONLY, handles.get(UPDATE))
    assert os.read(reader, 99) == b"first\n"
    for line in (b"line %d\n" % n for n in range(5)):
        write(f"{there}/{name}", line, "ab")
        seen = []
        # A cached read must wait for the watch.
        until(lambda: seen.append(os.read(reader, 99)) or seen[-1])
        assert seen[-1] == line, (order, seen)
"#,
    );
}

#[test]
fn s09_sendfile_reaches_the_length_of_the_last_close() {
    let Some(mounts) = TwoMounts::start() else { return };
    mounts.run(
        r#"
sink = os.open(os.devnull, os.O_WRONLY)
put("f", b"x")
early = os.open("f", os.O_RDONLY)
for size in range(2, sized(60, 400)):
    write(f"{there}/f", b"x", "ab")
    handle = os.open("f", os.O_RDONLY)
    assert os.sendfile(sink, handle, 0, 1 << 20) == size
    os.close(handle)
    if size == 30:
        os.close(early)

put("followed", b"x")
handle = os.open("followed", os.O_RDONLY)
write(f"{there}/followed", b"more", "ab")
until(lambda: os.sendfile(sink, handle, 1, 99) == 4)
"#,
    );
}

#[test]
fn s09_open_beside_a_handle_that_can_be_mapped_gets_the_new_length() {
    let Some(mounts) = TwoMounts::start() else { return };
    mounts.run(
        r#"
sink = os.open(os.devnull, os.O_WRONLY)
for name, flags in ("log", os.O_RDWR | os.O_APPEND), ("database", os.O_RDWR):
    put(name, b"x")
    idle = os.open(name, flags)
    for size in range(2, sized(40, 400)):
        write(f"{there}/{name}", b"x", "ab")
        handle = os.open(name, os.O_RDWR)
        assert os.sendfile(sink, handle, 0, 1 << 20) == size, name
        os.close(handle)
"#,
    );
}

/// Other opens and the watch make the kernel discard replies, so no reply may be needed for the length.
#[test]
fn s09_concurrent_opens_beside_an_idle_writer_get_every_closed_append() {
    let Some(mounts) = TwoMounts::start() else { return };
    mounts.run(
        r#"
import mmap
from concurrent.futures import ThreadPoolExecutor
sink = os.open(os.devnull, os.O_WRONLY)
put("log", b"-")
idle, closed, final_size = os.open("log", os.O_RDWR), 1, sized(100, 5000)

def sent(handle: int) -> int:
    return os.sendfile(sink, handle, 0, 1 << 20)

def end(handle: int) -> int:
    return os.lseek(handle, 0, os.SEEK_END)

def check(flags: int, length: "Callable[[int], int]") -> None:
    while (size := closed) < final_size:
        handle = os.open("log", flags)
        assert (found := length(handle)) >= size, (flags, length, found, size)
        os.close(handle)

with ThreadPoolExecutor(4) as pool:
    ways = (os.O_RDONLY, sent), (os.O_RDWR, sent), (os.O_RDONLY, end), (os.O_WRONLY, end)
    checks = [pool.submit(check, *way) for way in ways]
    while closed < final_size:
        write(f"{there}/log", b"x", "ab")
        closed += 1
    for result in checks:
        result.result()

os.close(idle)
with open("log", "r+b") as log, mmap.mmap(log.fileno(), 0) as pages:
    pages[-1:] = b"!"
assert stored("log") == b"-" + b"x" * (final_size - 2) + b"!"
"#,
    );
}

#[test]
fn s09_open_beside_an_idle_writer_gets_no_zeros_after_a_shorter_version() {
    let Some(mounts) = TwoMounts::start() else { return };
    mounts.run(
        r#"
import random
put("f", b"")
idle, sink = os.open("f", os.O_RDWR), os.open(os.devnull, os.O_WRONLY)
for number in range(sized(200, 5000)):
    write(f"{there}/f", b"x" * (size := (9000, 5000)[number % 2]))
    # The watch's report then arrives at any step of the open.
    time.sleep(random.random() / 1000)
    handle = os.open("f", os.O_RDWR)
    assert (sent := os.sendfile(sink, handle, 0, 1 << 20)) == size, (number, sent)
    os.close(handle)
"#,
    );
}

#[test]
fn s09_first_lseek_after_a_truncation_elsewhere_finds_the_new_end() {
    let Some(mounts) = TwoMounts::start() else { return };
    mounts.run(
        r#"
import mmap
for name, flags in ("follower", os.O_RDONLY), ("writer", os.O_RDWR):
    put(name, b"")
    handle = os.open(name, os.O_RDONLY) if flags == os.O_RDONLY else None
    write(f"{there}/{name}", b"a long line")
    handle = handle or os.open(name, flags)
    until(lambda: os.pread(handle, 99, 0) == b"a long line")
    with mmap.mmap(handle, 4, prot=mmap.PROT_READ) as pages:
        write(f"{there}/{name}", b"short")
        # A mapping requests no attributes.
        until(lambda: pages[:] == b"shor")
    assert os.lseek(handle, 0, os.SEEK_END) == 5, name
"#,
    );
}
