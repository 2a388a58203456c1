//! Goal: undo brings back what a program had written to a file that was deleted while it was open, or names the file.

use cairn_tests::TwoMounts;

use super::trees::TREES;

const JOBS: &str = r#"
LINES = b"line\n" * 2000

class Job:
    """Another process, which has written `data` to each file and keeps all of them open."""

    def __init__(self, modes: dict[str, str], data: bytes = LINES) -> None:
        program = "\n".join(["import fcntl, os, sys",
                             f"files = [open(path, mode, 0) for path, mode in {modes!r}.items()]",
                             "for line in sys.stdin:", " for file in files: exec(line)", " print(flush=True)"])
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
        self.process = subprocess.Popen([sys.executable, "-S", "-c", program], **pipes)
        stack.callback(self.process.kill)
        self.each(f"file.write({data!r})")

    def each(self, statement: str) -> None:
        """Runs `statement` for each `file`, and fails if it does."""
        self.process.stdin.write(statement.encode() + b"\n"), self.process.stdin.flush()
        assert self.process.stdout.readline(), statement

    def end(self) -> None:
        self.process.stdin.close(), self.process.wait()

def undo(place: str, *arguments: str, code: int = 0) -> str:
    return run("undo", place, "--yes", *arguments, code=code)

def has_history(key: str) -> bool:
    return subprocess.run([cairn, "versions", key], capture_output=True).returncode == 0
"#;

#[track_caller]
fn run(script: &str) {
    if let Some(mounts) = TwoMounts::start() {
        let nodes = mounts.cluster().node_names();
        let nodes: Vec<_> = nodes.iter().map(|name| mounts.cluster().process(name).id()).collect();
        mounts.run(&format!("nodes = {nodes:?}{TREES}{JOBS}{script}"));
    }
}

#[test]
fn s26_undo_brings_back_what_a_job_had_written_to_its_open_files() {
    run(r#"
change("mkdir run; echo start > run/log")
job = Job({"run/new": "w+b", "run/exclusive": "x+b", "run/log": "a+b"})
job.each("file.write(bytes(range(256)) * 4096)")
written = LINES + bytes(range(256)) * 4096
expected = {"run/new": written, "run/exclusive": written, "run/log": b"start\n" + written}
shell("rm -rf run")
assert run("ls") == ""
job.each("file.write(b'later'); assert b'line' in os.pread(file.fileno(), 20, 0)")
undo("run")
assert {key: stored(key) for key in expected} == expected
job.each("file.write(b'last'); file.close()"), job.end()
assert {key: stored(key) for key in expected} == expected, "the job's handles lead to the deleted files"

job = Job({"only": "wb"})
shell("rm only"), job.end(), run("undelete", "only")
assert stored("only") == LINES
run("fsck", "--deep")
"#);
}

#[test]
fn undo_lists_a_file_that_is_still_open_and_leaves_it() {
    run(r#"
change("mkdir d; echo old | tee d/a d/b d/results"), change("rm d/a")
job = subprocess.Popen(["sh", "-c", "rm d/b; exec >d/results; echo started; read line"], stdin=subprocess.PIPE)
stack.callback(job.kill), until(lambda: read("d/results") == b"started\n")
preview = undo(f"{tree}/d", code=2)
assert "still writes 1 file" in preview and "results (conflict: it is still open" in preview, preview
assert keys("d/*") == ["d/", "d/results"]
confirm(f"{tree}/d", code=5)
assert keys("d/?") == ["d/b"] and read("d/results") == b"started\n"
job.communicate(b"\n"), confirm(f"{tree}/d")
assert keys("d/?") == ["d/b"] and stored("d/results") == b"old\n"
"#);
}

#[test]
fn s29_undo_brings_back_an_open_file_that_a_rename_replaced() {
    run(r#"
change("mkdir new old; echo other | tee new/other old/other; echo start > old/log")
for place, start in [("new", b""), ("old", b"start\n")]:
    job = Job({f"{place}/log": "ab"})
    shell(f"mv {place}/other {place}/log"), job.each("file.write(b'later'); file.close()"), job.end()
    assert stored(f"{place}/log") == b"other\n"
    confirm(place)
    assert (stored(f"{place}/log"), stored(f"{place}/other")) == (start + LINES, b"other\n")
"#);
}

#[test]
fn s26_temporary_files_of_their_writer_leave_no_version() {
    run(r#"
for name, remove in [("own", os.unlink), ("thread", lambda name: in_thread(os.unlink, name))]:
    with open(name, "w+b", 0) as file:
        file.write(LINES), remove(name)
with open("inherited", "wb", 0) as file:
    child = subprocess.Popen(["sh", "-c", "read line; rm inherited"], stdin=subprocess.PIPE, pass_fds=[file.fileno()])
    file.write(LINES), child.communicate(b"\n")
    assert child.returncode == 0
assert not any(map(has_history, ["own", "thread", "inherited"]))

with open("replaced", "wb", 0) as file:
    file.write(LINES), write("final", b"final"), os.rename("final", "replaced")
assert len(output("versions", "replaced")) == 1

job = Job({"empty": "wb"}, b"")
shell("rm empty"), job.each("file.write(b'later'); file.close()"), job.end()
assert not has_history("empty")
"#);
}

#[test]
fn s26_undo_brings_back_data_beyond_a_quota_and_names_what_a_lock_kept_out() {
    run(r#"
change("mkdir full locked; echo start | tee full/log locked/table")
job = Job({"full/new": "wb", "full/log": "ab"})
run("quota", "set", "full/", "--bytes", "10B", "--keys", "2")
shell("rm -r full"), job.each("file.close()"), job.end()
run("quota", "set", "full/", "--bytes", "1MiB"), undo("full")
assert (stored("full/new"), stored("full/log")) == (LINES, b"start\n" + LINES)

job = Job({"locked/table": "r+b"}, b"")
job.each("fcntl.flock(file, fcntl.LOCK_EX); file.write(b'half')")
shell("rm -r locked"), job.end()
assert "locked/table (conflict: it was open" in undo("locked", code=5) and stored("locked/table") == b"start\n"
"#);
}

#[test]
fn s107_deletion_of_an_open_file_does_not_wait_for_the_nodes() {
    run(r#"
change("mkdir run; echo start > run/log")
job, large = Job({"run/new": "w+b", "run/log": "a+b"}), Job({"run/large": "wb"})
large.each("file.write(bytes(4 << 20))")
try:
    for node in nodes:
        os.kill(node, signal.SIGSTOP)
    shell("rm -r run")
finally:
    for node in nodes:
        os.kill(node, signal.SIGCONT)
job.each("file.write(b'later'); assert b'line' in os.pread(file.fileno(), 20, 0); file.close()"), job.end()
large.end()
text = undo("run", code=5)
assert all(f"run/{name} (conflict: it was open" in text for name in ["new", "log", "large"]), text
assert (stored("run/new"), stored("run/log")) == (b"", b"start\n")
"#);
}

#[test]
fn s92_undo_brings_back_what_a_job_on_another_mount_had_written() {
    run(r#"
other = stack.enter_context(mounted("-o", "directories"))
change("mkdir closed open synced patched; echo start | tee closed/log open/log patched/table")
os.setxattr("closed/log", "user.tag", b"kept"), change("true")

job = Job({f"{other}/closed/log": "ab"})
shell("rm -r closed"), job.end(), undo("closed")
assert stored("closed/log") == b"start\n" + LINES and "already undone" in undo("closed")
until(lambda: os.path.exists("closed/log") and os.getxattr("closed/log", "user.tag") == b"kept")

job = Job({f"{other}/open/log": "ab", f"{other}/open/new": "wb"})
shell("rm -r open"), undo("open"), job.each("file.close()"), job.end()
assert (stored("open/log"), stored("open/new")) == (b"start\n" + LINES, LINES)

job = Job({f"{other}/synced/result": "wb"})
job.each("os.fsync(file); file.write(b'more')")
shell("rm -r synced")
until(lambda: "was open" in run("undo", "synced", code=2))
assert "let that close the file" in undo("synced", code=5) and stored("synced/result") == LINES
job.each("file.write(b' and later')"), job.end(), undo("synced")
assert stored("synced/result") == LINES + b"more and later" and "already undone" in undo("synced")

job = Job({f"{other}/patched/table": "r+b"}, b"S")
shell("rm -r patched"), job.end()
text = undo("patched", code=5)
assert "--overwrite restores" in text and stored("patched/table") == b"start\n"
assert "needs the number" in undo("patched", "--overwrite", code=2)
undo("patched", *text.split("repeat with ")[1].split()[:3])
assert stored("patched/table") == b"Start\n" and "already undone" in undo("patched")
run("fsck", "--deep")
"#);
}
