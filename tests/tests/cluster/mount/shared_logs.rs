//! Goal: a reader of a log to which several mounts append gets each byte once, on every mount.

use std::fs::{self, File};
use std::io::{Read, Write};

use cairn_tests::{ClusterOptions, DevCluster, TwoMounts, fuse};

const HELPERS: &str = r#"
APPEND = os.O_WRONLY | os.O_APPEND | os.O_CREAT

def rest(handle: int) -> bytes:
    return b"".join(iter(lambda: os.read(handle, 1 << 16), b""))

def follow(handle: int, seen: bytearray, expected: bytes) -> None:
    until(lambda: seen.extend(rest(handle)) or len(seen) >= len(expected))
    assert seen == expected, (seen[-200:], expected[-200:])
"#;

fn run(script: &str) {
    let Some(mounts) = TwoMounts::start() else { return };
    mounts.run(&format!("{HELPERS}{script}"));
}

#[test]
fn s67_readers_on_three_writing_mounts_get_each_byte_once() {
    run(r#"
import random
with mounted() as third, contextlib.ExitStack() as stack:
    def opened(path: str, flags: int) -> int:
        handle = os.open(f"{path}/log", flags)
        stack.callback(os.close, handle)
        return handle

    put("log", b"start\n")
    writers, readers = [], []
    for path in here, there, third:
        # The first reader uses the page cache, the second bypasses it, and the third can write.
        early = opened(path, os.O_RDONLY)
        writers.append(opened(path, APPEND))
        handles = early, opened(path, os.O_RDONLY), opened(path, os.O_RDWR | os.O_APPEND)
        readers.append({handle: bytearray() for handle in handles})
    chance, lines = random.Random(1), [b"start\n"]
    for number in range(sized(40, 1000)):
        mount = chance.randrange(3)
        lines.append(b"%d %s\n" % (number, b"x" * chance.choice([1, 30, 5000])))
        os.write(writers[mount], lines[-1])
        if number == 20:
            os.rename(f"{there}/log", f"{there}/log.1")
        if chance.random() < 0.6:
            handle, seen = chance.choice(list(readers[mount].items()))
            seen.extend(rest(handle))
            assert lines[-1] in seen, f"the mount hides its own append {number}"
    for writer in writers:
        os.fsync(writer)
    log = stored("log.1")
    assert sorted(log.splitlines(keepends=True)) == sorted(lines)
    for handle, seen in (item for handles in readers for item in handles.items()):
        follow(handle, seen, log)
"#);
}

#[test]
fn s67_tail_prints_each_line_of_a_shared_log_once() {
    run(r#"
put("log", b"start\n")
service = os.open("log", APPEND)
os.write(service, b"uncommitted\n")
assert os.stat("log").st_size == 18 and stored("log") == b"start\n", "stat commits nothing"
late = os.open("log", os.O_RDONLY)
os.lseek(late, 0, os.SEEK_END)
write(f"{there}/log", b"after the end\n", "ab")
follow(late, bytearray(), b"after the end\n")

outputs = [tempfile.TemporaryFile() for _ in "fF"]
tails = [subprocess.Popen(["tail", "-n+1", "-s0.02", f"-{how}", "log"], stdout=it) for how, it in zip("fF", outputs)]
printed = lambda: [os.pread(output.fileno(), 1 << 16, 0) for output in outputs]
try:
    for number in range(5):
        os.write(service, b"here %d\n" % number)
        until(lambda: all(b"here %d\n" % number in text for text in printed()))
        write(f"{there}/log", b"a longer line from there %d\n" % number, "ab")
    os.close(service)
    log = stored("log")
    until(lambda: all(len(text) >= len(log) for text in printed()))
    assert printed() == [log, log] and log.count(b"\n") == 13
finally:
    for tail in tails:
        tail.kill(), tail.wait()
"#);
}

#[test]
fn s67_s104_reader_adds_object_versions_only_to_a_shared_log() {
    run(r#"
# An append would replace a version that is not locked.
run("versioning", "s3://bucket", "--lock", "--governance", "1d", "--yes")
with mounted("--prefix", "bucket/") as near, mounted("--prefix", "bucket/") as far:
    write(f"{near}/log", b"first\n")
    service, reader = os.open(f"{near}/log", APPEND), os.open(f"{near}/log", os.O_RDONLY)
    os.write(service, b"local\n")
    assert rest(reader) == b"first\nlocal\n" and stored("bucket/log") == b"first\n"
    write(f"{far}/log", b"remote\n", "ab")
    os.fsync(service)
    fails_with(errno.ESTALE, os.read, reader, 99)
    os.close(reader)

    reader, seen = os.open(f"{near}/log", os.O_RDONLY), bytearray()
    os.write(service, b"local again\n")
    seen.extend(rest(reader))
    write(f"{far}/log", b"remote again\n", "ab")
    follow(reader, seen, b"first\nremote\nlocal\nlocal again\nremote again\n")
    os.close(reader), os.close(service)
"#);
}

#[test]
fn s67_program_reads_its_own_appends_during_an_outage() {
    if !fuse::is_usable() {
        return;
    }
    let cluster = DevCluster::start(ClusterOptions::small());
    let mount = cluster.mount("mount");
    let path = mount.path().join("log");
    let mut log = File::options().create(true).append(true).open(&path).unwrap();
    let (mut reader, mut seen) = (File::open(&path).unwrap(), String::new());
    cluster.freeze("master-1");
    for lines in ["one\n", "one\ntwo\n"] {
        log.write_all(&lines.as_bytes()[seen.len()..]).unwrap();
        assert_eq!(reader.metadata().unwrap().len(), lines.len() as u64);
        reader.read_to_string(&mut seen).unwrap();
        assert_eq!(seen, lines);
    }
    cluster.thaw("master-1");
    drop(log);
    assert_eq!(fs::read_to_string(path).unwrap(), cluster.run(&["cat", "log"]).expect_success().text());
    assert_eq!(reader.read_to_string(&mut seen).unwrap(), 0);
}
