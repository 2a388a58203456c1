//! Counts the syncs and Raft commands of everyday work, which limit its rate on hard disks.

use std::collections::BTreeMap;

use cairn_tests::small_disk::SmallDisk;
use cairn_tests::{COMMAND_DEADLINE, ClusterOptions, TwoMounts, tools, wait};

use super::request_counts::run_counting;

const PHOTOS: &str = r#"
import glob
MAX_FILES, PACK_BYTES, data = 100, 40 << 20, os.urandom(3 << 20)

def sizes(node: str, pattern: str) -> list[int]:
    found = [0]
    for path in glob.glob(f"{node}/{pattern}"):
        with contextlib.suppress(FileNotFoundError):
            found.append(os.path.getsize(path))
    return found

def all_have_packs() -> bool:
    return all(max(sizes(node, "db/*.sst") + sizes(node, "staging/*.sst")) > PACK_BYTES for node in nodes.values())

def syncs() -> list[str]:
    """The syncs so far, without the probes that an idle disk gets too."""
    return [line for line in read(trace.name).decode().splitlines() if "sync(" in line and "/LOCK" not in line]

def is_quiet() -> bool:
    before = len(syncs())
    # The mark of the manifest follows within a second.
    time.sleep(1.5)
    return len(syncs()) == before

run("settings", "set", "--collection-grace", "1s")
with tempfile.NamedTemporaryFile() as trace:
    command = ["strace", "-fy", "--trace=fsync,fdatasync", "-o", trace.name, *(f"-p{pid}" for pid in nodes)]
    with subprocess.Popen(command, stderr=subprocess.PIPE) as tracer:
        try:
            assert all(b"attached" in tracer.stderr.readline() for _ in nodes)
            # To stop right after the packs is the worst case.
            files = 0
            while files < MAX_FILES and not all_have_packs():
                write(f"photo-{files}", data)
                files += 1
            until(all_have_packs)
            until(lambda: all(sum(sizes(node, "db/*.log")) < PACK_BYTES for node in nodes.values()) and is_quiet())
        finally:
            tracer.terminate()
            tracer.communicate()
    counted = syncs()

assert sum(".log>" in line for line in counted) >= 5 * files, "a seal did not sync"
assert len(counted) <= 2.5 * len(nodes) * files, f"{files} files:\n" + "\n".join(counted)

run("rm", "--purge", "--yes", *(f"photo-{number}" for number in range(1, files)))
until(lambda: all(sum(sizes(node, "db/*.sst")) < len(data) for node in nodes.values()))
assert stored("photo-0") == data
"#;

/// The disks and the layout are those of three hosts with two disks each.
#[test]
fn files_of_3_mib_from_one_writer_share_their_syncs_and_return_their_space() {
    tools::assert_installed("strace");
    if !SmallDisk::is_usable() {
        return;
    }
    let root = tempfile::tempdir().unwrap();
    // The size of a disk limits that of the log.
    let _disk = SmallDisk::new(root.path(), 1 << 40);
    let options = ClusterOptions::one_master().layout("3+2").inside(root.path());
    let Some(mounts) = TwoMounts::start_with(options) else { return };
    let (cluster, mut nodes) = (mounts.cluster(), BTreeMap::new());
    for node in cluster.node_names() {
        wait::until_true("packs are enabled", COMMAND_DEADLINE, || cluster.log(&node).contains("packs are enabled"));
        nodes.insert(cluster.process(&node).id(), cluster.data(&node));
    }
    mounts.run(&format!("nodes = {nodes:?}\n{PHOTOS}"));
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
