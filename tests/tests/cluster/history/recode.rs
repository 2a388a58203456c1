//! Goal: recoding changes only the layout of a file, whatever programs do with it meanwhile.

use cairn_tests::TwoMounts;

const LAYOUTS: &str = r#"
def layout(key):
    return json.loads(run("stat", key, "--json"))["layout"]

def recode(pattern, *options):
    return json.loads(run("recode", pattern, "--json", *options))
"#;

#[test]
fn s73_recoded_files_keep_their_contents_attributes_and_open_handles() {
    let Some(mounts) = TwoMounts::start() else { return };
    let script = r#"
files = {"empty": b"", "inline": b"tiny", "read": os.urandom(3 << 20), "edited": os.urandom(1 << 20), "log": b"a" * 200000}
for name, data in files.items():
    write(name, data)
shell("truncate -s 1G sparse; echo end >> sparse; chmod 640 *; touch -d 2001-02-03 *; sync .")
def identity(name):
    status = os.stat(f"{there}/{name}")
    return status.st_ino, status.st_mode, status.st_mtime_ns, status.st_size
until(lambda: all(identity(name)[2] < 10**18 for name in os.listdir(here)))
before = {name: identity(name) for name in os.listdir(here)}

reader, editor, appender = open("read", "rb", 0), open("edited", "r+b", 0), open("log", "ab", 0)
head = reader.read(1000)
appender.write(b"before")
assert recode("*", "--layout", "1+2")["recoded_files"] == 5
assert {layout(name) for name in before if name != "empty"} == {"1+2"}
assert {name: identity(name) for name in before} == before and os.stat("sparse").st_blocks < 1000

editor.seek(500000), editor.write(b"changed"), editor.close()
appender.write(b"after"), appender.close()
assert head + reader.read() == files["read"]
files["edited"] = files["edited"][:500000] + b"changed" + files["edited"][500007:]
files["log"] += b"beforeafter"
assert {name: stored(name) for name in files} == files

assert recode("*", "--layout", "1+2")["skipped_files"] == 6
assert {name: stored(name) for name in files} == files
run("recode", "*", "--layout", "6+3", code=5), run("recode", "none*", code=3), run("fsck", "--deep")
"#;
    mounts.run(&format!("{LAYOUTS}{script}"));
}

#[test]
fn s73_commits_through_older_handles_keep_the_new_layout() {
    let Some(mounts) = TwoMounts::start() else { return };
    let script = r#"
import ctypes, random
random.seed(73)
def punch(fd, data, start, length):
    assert ctypes.CDLL(None).fallocate(fd, 3, ctypes.c_long(start), ctypes.c_long(length)) == 0
    data[start:start + length] = bytes(len(data[start:start + length]))

def overwrite(fd, data, start, length):
    piece = random.randbytes(length)
    os.pwrite(fd, piece, start)
    data.extend(bytes(max(start - len(data), 0)))
    data[start:start + length] = piece

def resize(fd, data, size):
    os.ftruncate(fd, size)
    data[:] = data[:size].ljust(size, b"\0")

def append(fd, data, length):
    data += random.randbytes(length)
    os.write(fd, data[-length:])

changes = {
    "line": [(append, 20)],
    "rows": [(append, 900001)],
    "edited": [(overwrite, 10, 5), (overwrite, 700000, 400000)],
    "cut": [(resize, 300001)],
    "regrown": [(resize, 100001), (overwrite, 2500000, 7), (resize, 4000000)],
    "emptied": [(resize, 0), (overwrite, 0, 200000)],
    "punched": [(overwrite, 0, 1), (punch, 100000, 1000000)],
}
expected = {name: bytearray(random.randbytes(1500003)) for name in changes}
fds = {}
for name, steps in changes.items():
    fds[name] = os.open(name, os.O_CREAT | os.O_RDWR | (os.O_APPEND if steps[0][0] is append else 0))
    os.write(fds[name], expected[name]), os.fsync(fds[name])

for chunks in ["1+2", "2+1"]:
    assert recode("*", "--layout", chunks)["recoded_files"] == len(changes)
    for name, steps in changes.items():
        for change, *arguments in steps:
            change(fds[name], expected[name], *arguments)
        os.fsync(fds[name])
        assert layout(name) == chunks, name
        assert stored(name) == expected[name] == os.pread(fds[name], 1 << 23, 0), name
run("fsck", "--deep")
"#;
    mounts.run(&format!("{LAYOUTS}{script}"));
}

#[test]
fn s73_no_write_is_lost_while_a_file_is_recoded_back_and_forth() {
    let Some(mounts) = TwoMounts::start() else { return };
    let script = r#"
from concurrent.futures import ThreadPoolExecutor
expected = {"edited": bytearray(os.urandom(400000)), "log": bytearray(os.urandom(200000))}
for name, data in expected.items():
    write(name, data)

def recode_repeatedly():
    recoded = 0
    while recoded < 12:
        for chunks in ["1+2", "2+1"]:
            # A file that keeps changing is reported as failed, which is allowed here.
            result = subprocess.run([cairn, "recode", "*", "--json", "--layout", chunks], capture_output=True)
            recoded += json.loads(result.stdout)["recoded_files"]

with ThreadPoolExecutor(1) as pool:
    recoding, step = pool.submit(recode_repeatedly), 0
    while not recoding.done():
        step += 1
        data, offset = os.urandom(100), step * 7919 % 399000
        with open("edited", "r+b") as file:
            file.seek(offset), file.write(data)
            assert stored("edited") == expected["edited"]
        expected["edited"][offset:offset + 100] = data
        write("log", data, "ab")
        expected["log"] += data
        assert stored("log") == expected["log"]
    recoding.result()
assert {name: stored(name) for name in expected} == expected
"#;
    mounts.run(&format!("{LAYOUTS}{script}"));
}

#[test]
#[ignore = "extends s73_no_write_is_lost_while_a_file_is_recoded_back_and_forth"]
fn s73_synced_writer_continues_after_its_file_is_recoded() {
    let Some(mounts) = TwoMounts::start() else { return };
    let script = r#"
run("settings", "set", "--history", "off")
expected = {name: bytearray(os.urandom(3 << 20)) for name in ["at once", "later"]}
files = {name: open(name, "w+b", 0) for name in expected}
write("closed", os.urandom(3 << 20))
for name, file in files.items():
    file.write(expected[name]), os.fsync(file)

def edit(name):
    os.pwrite(files[name].fileno(), b"changed", 50), os.fsync(files[name])
    expected[name][50:57] = b"changed"
    assert stored(name) == expected[name]

assert recode("[al]*", "--layout", "1+2")["recoded_files"] == 2
edit("at once")
# Blobs are collected in the order of their deletion, so the old blob of "later" is due before this one.
run("rm", "closed")
until(lambda: json.loads(run("fsck", "--json"))["deleted_blobs"] == 1)
edit("later")
"#;
    mounts.run(&format!("{LAYOUTS}{script}"));
}

#[test]
fn s73_synced_writer_of_a_write_once_file_continues_after_an_outage_with_a_recoding() {
    let Some(mounts) = TwoMounts::start() else { return };
    let script = r#"
import signal
run("settings", "set", "--history", "off", "--overwrite", "worm")
# A process that has the file open could start no command while the mount is stopped.
code = """
import os, sys
with open("file", "w+b", 0) as file:
    file.write(b"a" * (3 << 20)), os.fsync(file), print(flush=True)
    sys.stdin.read()
    os.pwrite(file.fileno(), b"changed", 50), os.fsync(file)
"""
writer = subprocess.Popen([sys.executable, "-S", "-c", code], stdin=subprocess.PIPE, stdout=subprocess.PIPE)
assert writer.stdout.readline()
os.chdir("/")

def collect_until(left):
    put("other", os.urandom(200000)), run("rm", "other")
    until(lambda: json.loads(run("fsck", "--json"))["deleted_blobs"] <= left)

# This needs a heartbeat that the mount has sent after the commit.
collect_until(0)
os.kill(here_pid, signal.SIGSTOP)
try:
    assert recode("file", "--layout", "1+2")["recoded_files"] == 1
    # Blobs are collected in the order of their deletion, so the old blob is due before this one.
    collect_until(1)
finally:
    os.kill(here_pid, signal.SIGCONT)
writer.stdin.close()
assert writer.wait() == 0 and stored("file") == b"a" * 50 + b"changed" + b"a" * ((3 << 20) - 57)
"#;
    mounts.run(&format!("{LAYOUTS}{script}"));
}
