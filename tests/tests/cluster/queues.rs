//! Goal: a worker processes every file at least once after its last change, or the file is listed as waiting or failed.

mod full_cluster;

use cairn_tests::{COMMAND_DEADLINE, ClusterOptions, CommandOutput, DevCluster, TwoMounts};

use crate::mount::request_counts::run_counting;

/// Definitions for the scripts. Commands run in a local directory, and `LOG` records each run there.
const WORKERS: &str = r#"
import atexit, hashlib

scratch = tempfile.TemporaryDirectory(dir=os.path.dirname(here))
os.chdir(scratch.name)
write("runs", b"")
LOG = r'printf "%s %s %s\0" "$CAIRN_EVENT" "$(md5sum | cut -c -32)" "$CAIRN_KEY" >>runs'

def created(key: str, data: bytes) -> str:
    return f"created {hashlib.md5(data).hexdigest()} {key}"

def runs() -> list[str]:
    return sorted(read("runs").decode().split("\0")[:-1])

def shown(name: str = "q") -> dict:
    return json.loads(run("queue", "show", name, "--json"))

def worker(script: str = LOG, *options: str) -> subprocess.Popen:
    process = subprocess.Popen([cairn, "queue", "run", "q", *options, "--", "sh", "-c", script])
    atexit.register(process.kill)
    return process

def drain(script: str = LOG, *options: str, code: int = 0) -> list[str]:
    """Runs a worker until the queue is empty. Returns the runs since the last call."""
    run("queue", "run", "q", "--until-empty", *options, "--", "sh", "-c", script, code=code)
    found = runs()
    write("runs", b"")
    return found

def output_of_worker(script: str, *options: str) -> bytes:
    """Returns the output once all processes have closed it. `script` has the worker's pid in `WORKER`."""
    words = [cairn, "queue", "run", "q", *options, "--", "sh", "-c", script]
    return subprocess.run(["sh", "-c", 'export WORKER=$$; exec "$@"', "sh", *words], stdout=subprocess.PIPE).stdout

def is_alive(pid: int) -> bool:
    with contextlib.suppress(FileNotFoundError, ProcessLookupError):
        return b") Z " not in read(f"/proc/{pid}/stat")
    return False

def pid_in(name: str) -> int:
    until(lambda: os.path.exists(name) and read(name).endswith(b"\n"))
    pid = int(read(name))
    os.unlink(name)
    return pid
"#;

fn run(options: ClusterOptions, script: &str) {
    if let Some(mounts) = TwoMounts::start_with(options) {
        run_counting(&mounts, &format!("{WORKERS}{script}"));
    }
}

#[test]
fn three_workers_run_each_file_once() {
    let script = r#"
os.mkdir("source")
files = {f"in/{number}": os.urandom(number * 7) for number in range(sized(260, 996))}
files |= {"in/$(touch injected) `id`;'\"": b"1", "in/-n two\nlines": b"2", "in/größe": b"3", "in/large": os.urandom(5 << 20)}
for key, data in files.items():
    write(f"source/{key[3:]}", data)
run("queue", "create", "q", "in/")
workers = [worker(LOG, "--jobs", "2") for _ in range(3)]
until(lambda: shown()["workers"] == 3)
run("put", "-r", "source", "in/")
put("other", b"data")
until(lambda: shown()["waiting"] == 0)
for process in workers:
    process.terminate()
assert [process.wait() for process in workers] == [0, 0, 0]
assert runs() == sorted(created(key, data) for key, data in files.items())
assert sorted(os.listdir()) == ["runs", "source"]
"#;
    run(ClusterOptions::small(), script);
}

#[test]
fn file_waits_for_its_writer_and_fails_if_that_cannot_finish() {
    let script = r#"
run("queue", "create", "q", "*", "--settle", "0s"), run("quota", "set", "full*", "--bytes", "5B")
process = worker()
report, log = (os.open(f"{here}/{name}", os.O_WRONLY | os.O_CREAT | os.O_TRUNC) for name in ("report", "log"))
os.write(report, b"head "), os.close(os.dup(report))
os.write(log, b"line"), os.fsync(log)
until(runs)
put("later", b"1")
until(lambda: len(runs()) > 1)
assert runs() == sorted([created("log", b"line"), created("later", b"1")]) and stored("report") == b"head "
os.write(report, b"tail"), os.close(report)
until(lambda: created("report", b"head tail") in runs())

with open(f"{here}/full", "wb", 0) as file:
    file.write(b"part")
    fails_with(errno.EDQUOT, file.write, b"rest")
until(lambda: shown()["failed"] == 1)
with mounted() as brief:
    cut = os.open(f"{brief}/cut", os.O_WRONLY | os.O_CREAT)
    os.write(cut, b"part"), os.close(os.dup(cut))
    subprocess.run([cairn, "umount", "--force", brief], capture_output=True)
until(lambda: shown()["failed"] == 2)
assert len(runs()) == 3 and stored("full") == b"part" == stored("cut")
"#;
    run(ClusterOptions::small(), script);
}

#[test]
fn open_file_waits_for_its_writer_after_a_move_into_the_queue_or_a_foreign_append() {
    let script = r#"
run("queue", "create", "q", "in-*", "--settle", "3s")
process, handles = worker(), {}
for name, mount in ("own", here), ("other", there):
    handles[name] = os.open(f"{here}/{name}", os.O_WRONLY | os.O_CREAT)
    os.write(handles[name], b"head "), os.close(os.dup(handles[name]))
    os.rename(f"{mount}/{name}", f"{mount}/in-{name}")
handles["shared"] = os.open(f"{here}/in-shared", os.O_WRONLY | os.O_CREAT | os.O_APPEND)
os.write(handles["shared"], b"head"), os.close(os.dup(handles["shared"]))
write(f"{there}/in-shared", b" ", "ab")
put("in-later", b"1")
until(runs)
for handle in handles.values():
    os.write(handle, b"tail"), os.close(handle)
until(lambda: shown()["waiting"] == 0)
assert runs() == sorted([created("in-later", b"1"), *(created(f"in-{name}", b"head tail") for name in handles)]), runs()
"#;
    run(ClusterOptions::small(), script);
}

#[test]
fn copy_costs_only_the_report_of_its_end() {
    let script = r#"
def applied_index() -> int:
    with contextlib.closing(http.client.HTTPConnection(masters[0])) as connection:
        connection.request("GET", "/metrics")
        return int(re.search(r"^cairn_raft_applied_index (\d+)", connection.getresponse().read().decode(), re.M)[1])

def cost(prefix: str, limit: collections.Counter | None = None) -> tuple[collections.Counter, int]:
    """The cost of one `cp`, and the number of copies. Their minimum omits the periodic requests and commands. On a busy
    machine, a copy rarely falls between two of those, so the copies continue while the minimum exceeds `limit`."""
    least = None
    for number in range(100):
        before = applied_index()
        with counted(masters) as counts:
            shell(f"cp source {here}/{prefix}{number}")
        counts["commands"] = applied_index() - before
        least = counts if least is None else least & counts
        if number >= 9 and (limit is None or not least - limit):
            break
    return least, number + 1

write("source", os.urandom(100_000))
without, _ = cost("plain")
run("queue", "create", "q", "queued*")
# The report follows the release of the handle, so `cp` does not wait for it.
limit = without + collections.Counter(EndWrite=1, commands=1)
queued, copies = cost("queued", limit)
assert without["commands"] and not queued - limit, (without, queued)
assert shown()["waiting"] == copies
"#;
    run(ClusterOptions::small(), script);
}

#[test]
fn only_complete_files_with_new_contents_run() {
    let script = r#"
run("queue", "create", "q", "*")
data = os.urandom(3 << 20)
write("source", data)
with subprocess.Popen(["cp", "/dev/stdin", f"{here}/slow"], stdin=subprocess.PIPE) as copy:
    copy.stdin.write(data[:2 << 20])
    copy.stdin.flush()
    assert drain() == []
    copy.stdin.write(data[2 << 20:])
assert drain() == [created("slow", data)]

shell(f"rsync source {here}/synced")
assert drain() == [created("synced", data)]

run("recode", "s*", "--layout", "1+2")
shell(f"chmod 600 {here}/slow; touch {here}/synced; ln -s slow {here}/link; sync {here}")
assert shown()["waiting"] == 0

with open(f"{here}/log", "ab", buffering=0) as log:
    for _ in range(sized(100, 1000)):
        log.write(b"line\n")
        os.fsync(log.fileno())
assert shown()["waiting"] == 1 and drain() == [created("log", b"line\n" * sized(100, 1000))]

run("rm", "slow")
run("undo", "--yes")
assert drain() == [created("slow", data)]
"#;
    run(ClusterOptions::small(), script);
}

#[test]
fn failing_file_is_set_aside_and_blocks_no_other() {
    let script = r#"
for key in ["bad", "good", "hangs"]:
    put(key, b"data")
run("queue", "create", "q", "*", "--existing", "--removals", "--settle", "0", "--attempts", "2", "--retry-delay", "10ms")
assert "not an executable program" in run("queue", "run", "q", "--", "./typo", code=2)
assert drain(f'[ "$CAIRN_KEY" = good ] || {{ echo no ink >&2; exit 7; }}; {LOG}', code=5) == [created("good", b"data")]
failures = lambda: [(file["key"], file["failures"], file["error"]) for file in shown()["failed_files"]]
assert failures() == [(key, 2, "exit code 7: no ink") for key in ["bad", "hangs"]], failures()

run("queue", "retry", "q", "hangs")
assert drain("sleep 600", "--timeout", "500ms", code=5) == []
assert "killed after 500" in failures()[1][2], failures()
assert "has not failed" in run("queue", "retry", "q", "good", code=3)
assert "--yes" in run("queue", "delete", "q", code=2)
run("queue", "skip", "q", "hangs")
run("queue", "retry", "q")
run("rm", "good")
assert drain() == [created("bad", b"data"), created("good", b"").replace("created", "removed")]
run("queue", "delete", "q")
assert "no queue has this name" in run("queue", "show", "q", code=3)
"#;
    run(ClusterOptions::small(), script);
}

#[test]
fn files_of_a_stopped_worker_return_to_the_queue() {
    let script = r#"
run("queue", "create", "q", "*", "--settle", "0")
put("file", b"data")
for stop in [signal.SIGKILL, signal.SIGINT]:
    # A process that outlived the worker would take the closed pipe for the end of the file.
    process = worker("sleep 600 & echo $! >pid; wait")
    command = pid_in("pid")
    assert shown()["running"] == 1
    until(lambda: process.send_signal(stop) or process.poll() is not None)
    until(lambda: not is_alive(command))
assert shown()["waiting_files"][0]["failures"] == 0

os.mkfifo("gate")
process = worker(f"sleep 600 >/dev/null & echo $! >pid; cat gate; {LOG}")
detached = pid_in("pid")
process.terminate()
write("gate", b"")
assert process.wait() == 0 and shown()["waiting"] == 0 and runs() == [created("file", b"data")]
assert is_alive(detached)
os.kill(detached, signal.SIGKILL)
"#;
    run(ClusterOptions::small(), script);
}

#[test]
fn command_deletes_or_renames_only_the_contents_that_it_got() {
    let script = r#"
run("queue", "create", "q", "scan*", "--settle", "0", "--attempts", "1")
overwrite = f'printf later | {cairn} put - "$CAIRN_KEY"'
for change, consume, second in [
    (overwrite, 'rm "$CAIRN_KEY"', b"later"),
    (f'printf + >>"{here}/log"; {cairn} mv log "$CAIRN_KEY"', 'rm -rf "$CAIRN_KEY"', b"+"),
    (f'printf + >>"{here}/$CAIRN_KEY"', 'rm "$CAIRN_KEY"', b"first+"),
    (overwrite, 'mv "$CAIRN_KEY" done', b"later"),
    (f'{cairn} recode "$CAIRN_KEY" --layout 1+2', 'rm "$CAIRN_KEY"', None),
]:
    put("scan", b"first")
    found = drain(f"{LOG}; [ -e changed ] || {{ {change}; touch changed; }}; {cairn} {consume}")
    assert found == sorted(created("scan", data) for data in [b"first", second] if data), (change, consume, found)
    assert stored("scan") is None
    os.unlink("changed")
assert stored("done") == b"later"
"#;
    run(ClusterOptions::small(), script);
}

#[test]
fn path_into_a_mount_is_refused_in_a_command() {
    let script = r#"
run("queue", "create", "q", "*", "--settle", "0", "--attempts", "1")
put("scan", b"data")
drain(f'{cairn} rm -f "{here}/$CAIRN_KEY"', code=5)
assert "names are keys" in shown()["failed_files"][0]["error"] and stored("scan") == b"data", shown()
run("queue", "retry", "q")
drain(f'{cairn} rm -f "s3://{here}/$CAIRN_KEY" /etc/scan')
"#;
    run(ClusterOptions::small(), script);
}

#[test]
fn no_process_of_a_command_takes_a_part_of_its_input_for_the_whole() {
    let script = r#"
run("queue", "create", "q", "*", "--settle", "0", "--attempts", "1")
data = os.urandom(1 << 20)
def sizes(end: str, *options: str) -> list[bytes]:
    """Returns what a background process has counted, once it has ended. It reads only after its shell has ended."""
    script = f"exec 3<&0; (while [ -e /proc/$$/fd/0 ]; do :; done; wc -c <&3) & {end}"
    return output_of_worker(script, *options).split()

put("exits", data)
assert sizes("exit 0", "--until-empty") == [b"1048576"]
put("fails", data)
assert sizes("exit 1", "--until-empty") in ([], [b"1048576"])
run("queue", "skip", "q", "fails")
put("unread", data)
drain("exec 3<&0; sleep 600 &", code=5)
assert "</dev/null" in shown()["failed_files"][0]["error"], shown()
for number in range(sized(5, 100)):
    put(f"kills-{number}", data)
    assert sizes("kill -9 $WORKER; wait") == []
"#;
    run(ClusterOptions::small(), script);
}

#[test]
fn processes_that_leave_the_group_of_a_command_are_killed_with_it() {
    let script = r#"
data = os.urandom(1 << 20)
os.mkfifo("ready")
# The job reads nothing while its command lives. Its first `wc` would see the end of a pipe if `sleep` died first.
write("job", b"""exec 3<&0
sleep 600 | wc -c &
echo >ready
while [ -e /proc/$1/fd/0 ]; do sleep 0.01; done
wc -c <&3""")
def output(start: str, end: str, *options: str) -> bytes:
    run("queue", "create", "q", "*", "--settle", "0", "--attempts", "1", "--existing")
    printed = output_of_worker(f"exec 3<&0; {start}; read line <ready; {end}", "--until-empty", *options)
    run("queue", "delete", "q", "--yes")
    return printed

put("file", data)
for start in ["timeout 600 sh job $$ <&3 & true", "setsid --fork sh job $$"]:
    for end in ["exit 1", "kill -9 $WORKER; sleep 600", "kill -INT $WORKER; kill -TERM $WORKER $PPID; sleep 600"]:
        assert output(start, end) == b"", (start, end)
    assert output(start, "sleep 600", "--timeout", "1s") == b"", start

# The command's parent is its keeper. Without it, the worker completes the input.
write("job", b"echo >ready; while [ -e /proc/$1/fd/0 ]; do sleep 0.01; done; wc -c")
assert output("setsid --fork sh job $$", "head -c 1 >/dev/null; kill -9 $PPID; sleep 600") == b"1048575\n"
# Without both, the command's group still dies.
assert output("sh job $$ <&3 & true", "kill -STOP $PPID; kill -9 $WORKER $PPID; sleep 600") == b""
"#;
    run(ClusterOptions::small(), script);
}

#[test]
fn input_of_a_killed_command_stays_open_for_a_reader_that_is_no_descendant() {
    let script = r#"
import select
run("queue", "create", "q", "*", "--settle", "0")
put("file", os.urandom(1 << 20))
process = worker("echo $PPID >keeper; echo $$ >pid; exec sleep 600")
keeper, command = pid_in("keeper"), pid_in("pid")
with open(f"/proc/{command}/fd/0", "rb") as pipe:
    process.kill()
    process.wait()
    until(lambda: not os.path.exists(f"/proc/{command}"))
    poll = select.poll()
    poll.register(pipe, select.POLLHUP)
    assert poll.poll(200) == []
until(lambda: not is_alive(keeper))
"#;
    run(ClusterOptions::small(), script);
}

#[test]
fn keeper_reports_how_a_command_ends_and_reaps_its_orphans() {
    let script = r#"
run("queue", "create", "q", "*", "--settle", "0", "--attempts", "1")
put("file", b"data")
write("script", b"\x23!/missing/interpreter\n")
os.chmod("script", 0o755)
assert "No such file" in run("queue", "run", "q", "--", "./script", code=1)
assert shown()["waiting_files"][0]["failures"] == 0
for script, error in [("kill 0", "killed by signal 15"), ("kill -40 $$", "killed by signal 40")]:
    drain(script, code=5)
    assert shown()["failed_files"][0]["error"] == error, shown()
    run("queue", "retry", "q")
orphan = "(true & echo $! >pid); while [ -e /proc/$(cat pid) ]; do sleep 0.01; done"
assert drain(f"{orphan}; exec </dev/stdin; {LOG}") == [created("file", b"data")]
"#;
    run(ClusterOptions::small(), script);
}

#[test]
fn most_jobs_work_with_the_usual_limit_of_open_files() {
    let script = r#"
import fcntl, resource
os.mkdir("source")
for number in range(256):
    write(f"source/{number}", bytes(number))
run("queue", "create", "q", "*", "--settle", "0", "--attempts", "1")
for hard, at_once in [(2048, 256), (1024, 206)]:
    run("put", "-r", "source", f"{hard}/")
    # The limit of the commands is that of the worker's caller.
    script = "ulimit -Sn >>runs; flock -s gate true"
    with open("gate", "w") as gate:
        fcntl.flock(gate, fcntl.LOCK_EX)
        process = subprocess.Popen(
            [cairn, "queue", "run", "q", "--jobs", "256", "--until-empty", "--", "sh", "-c", script],
            preexec_fn=lambda: resource.setrlimit(resource.RLIMIT_NOFILE, (1024, hard)),
        )
        until(lambda: process.poll() is not None or len(read("runs").split()) >= at_once)
    assert process.wait() == 0 and read("runs").split() == [b"1024"] * 256
    write("runs", b"")
"#;
    run(ClusterOptions::small(), script);
}

#[test]
fn rotated_access_key_works_on_the_queue_and_its_command_gets_only_that_key() {
    let cluster = DevCluster::start(ClusterOptions::small().secure());
    let (directory, authority) = (cluster.scratch_dir("keys"), cluster.credentials("authority"));
    let cairn = |line: &str, last: &str| {
        let words: Vec<&str> = line.split(' ').chain([last]).collect();
        CommandOutput::run(cluster.cairn(&words).current_dir(&directory), COMMAND_DEADLINE)
    };
    let issue = |line| cairn(&format!("access-key {line} --authority"), authority.to_str().unwrap()).expect_success();
    issue("create w --all in/ -o old");
    issue("create other --all in/ -o other");
    cairn("queue create q in/ --settle 0 --attempts 1 --worker", "w").expect_success();
    issue("rotate w -o new");
    let program = cluster.cairn(&[]).get_program().display().to_string();
    let script = format!("cd /; '{program}' ls 'in/*' && ! '{program}' put /dev/null outside");
    for (key, code) in [("other", 1), ("old", 0), ("new", 0)] {
        cairn("put /dev/null", &format!("in/{key}")).expect_success();
        let ended = cairn(&format!("queue run q --until-empty --access-key {key} -- sh -c"), &script);
        assert_eq!(ended.code(), Some(code), "{ended}");
    }
}
