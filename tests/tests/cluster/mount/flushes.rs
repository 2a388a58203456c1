//! Counts the syncs and Raft commands of everyday work, which limit its rate on hard disks.

use cairn_tests::{COMMAND_DEADLINE, ClusterOptions, TwoMounts, tools, wait};

use super::request_counts::run_counting;

const MEDIUM_FILES: &str = r#"
import glob
FILES, data = 16, os.urandom(768 << 10)

def sizes(pattern: str) -> int:
    total = 0
    for path in glob.glob(f"{node_dir}/db/{pattern}"):
        with contextlib.suppress(FileNotFoundError):
            total += os.path.getsize(path)
    return total

run("settings", "set", "--collection-grace", "1s")
with tempfile.NamedTemporaryFile("r") as trace:
    command = ["strace", "-fy", "--trace=fsync,fdatasync", "-o", trace.name, f"-p{node_pid}"]
    with subprocess.Popen(command, stderr=subprocess.PIPE) as tracer:
        try:
            assert b"attached" in tracer.stderr.readline()
            for number in range(FILES):
                write(f"photos-{number}", data)
            until(lambda: sizes("*.log") < len(data))
        finally:
            tracer.terminate()
    syncs = [line for line in trace if "sync(" in line]

# Time decides how often the node probes its disk, marks its manifest and stores the master's state.
periodic = {line.split()[0] for line in syncs if "manifest.synced" in line}
syncs = [line for line in syncs if line.split()[0] not in periodic and "/LOCK" not in line]
of_tables = [line for line in syncs if ".log>" not in line]
assert len(syncs) - len(of_tables) >= FILES and len(of_tables) <= 3 * FILES, "".join(syncs)

for number in range(1, FILES):
    run("rm", "--purge", "--yes", f"photos-{number}")
until(lambda: sizes("*.sst") < 2 * len(data))
assert stored("photos-0") == data
"#;

#[test]
fn medium_files_of_one_writer_share_their_syncs_and_return_their_space() {
    tools::assert_installed("strace");
    let Some(mounts) = TwoMounts::start_with(ClusterOptions::small().nodes(1).layout("1+0")) else { return };
    let cluster = mounts.cluster();
    wait::until_true("packs are enabled", COMMAND_DEADLINE, || cluster.log("node-1").contains("packs are enabled"));
    let (pid, dir) = (cluster.process("node-1").id(), cluster.data("node-1"));
    mounts.run(&format!("node_pid, node_dir = {pid}, '{}'\n{MEDIUM_FILES}", dir.display()));
}

const COMMANDS: &str = r#"
import sqlite3
from typing import Callable

def expect(action: Callable[[], object], **expected: int) -> None:
    """Checks the requests that cost a Raft command, or a sync on a node."""
    with counted(masters + nodes) as counts:
        action()
    costly = "Commit|Delete$|Set|Rename|Remove|Acquire|Release|Seal"
    counts = {name: count for name, count in counts.items() if re.match(costly, name)}
    assert counts == expected, (counts, expected)

def count_transaction(path: str, **locks: int) -> None:
    with contextlib.closing(sqlite3.connect(path, isolation_level=None)) as db:
        db.execute("create table t as select 1 n")
        # SQLite syncs its journal twice and the database once. Each has one data cell and one code cell.
        expect(lambda: db.execute("update t set n = 2"), CommitBlob=3, SealBlob=6, Delete=1, **locks)

def count_commands(name: str, local: str) -> None:
    # The seven other changes of its locks are within a wide lock, so a transaction has six commands.
    count_transaction(f"{name}.db", AcquireLock=1, ReleaseLocks=1)
    count_transaction(f"{local}/{name}.local")
    os.mkdir(f"{local}/{name}")
    with open(f"{local}/{name}/log", "ab", buffering=0) as log:
        for _ in range(2):
            expect(lambda: (log.write(os.urandom(5000)), os.fsync(log)), CommitBlob=1, SealBlob=2)
        expect(lambda: os.fsync(log))
    write(f"{local}/{name}/other", b"data")
    expect(lambda: shell(f"rm -r {local}/{name}"), Delete=2, RemoveDirectory=1)

# On an overloaded machine, a request may be sent twice or counted late, and a wide lock may become idle.
with mounted("-o", "directories,locks=local") as local:
    for attempts_left in reversed(range(20)):
        try:
            count_commands(f"attempt-{attempts_left}", local)
            break
        except AssertionError:
            if not attempts_left:
                raise
"#;

#[test]
fn each_sync_and_deletion_is_one_command_and_the_locks_of_a_transaction_are_two() {
    let Some(mounts) = TwoMounts::start() else { return };
    run_counting(&mounts, COMMANDS);
}
