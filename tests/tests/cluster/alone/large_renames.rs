//! Goal: a directory that does not fit in one command is renamed atomically, also through a crash of the master.

use std::process::Command;

use cairn_fs::client::{Attributes, Key, Precondition};
use cairn_tests::bare_cluster::{BareCluster, DaemonMode};
use cairn_tests::binary::cairn_binary;
use cairn_tests::{CommandOutput, TwoMounts, numbered_keys, scale, tools};

use crate::mount::directories::run_on_trees;

/// Creates empty files under `old/data/`, and returns their number. With long keys, fewer exceed one command.
fn fill(masters: &[String]) -> u32 {
    let (files, padding) = scale::sized((3600, format!("{}/", "x".repeat(249)).repeat(4)), (121_000, String::new()));
    let create = move |client: cairn_fs::client::Client, number: u32| {
        let key = Key::try_from(format!("old/data/{padding}{number}")).unwrap();
        async move { client.writer(key, Precondition::None, None).commit(Attributes::default()).await.map(drop) }
    };
    numbered_keys::for_each(masters, 0..files, create).unwrap();
    files
}

#[test]
#[ignore = "extends s85_mv_of_a_large_directory_survives_a_crash_between_batches"]
fn s85_large_directory_moves_whole_with_its_open_files_and_locks() {
    let Some(mounts) = TwoMounts::start() else { return };
    fill(&mounts.cluster().addresses());
    run_on_trees(
        &mounts,
        r#"
from concurrent.futures import ThreadPoolExecutor

def names(*options: str) -> set[str]:
    """The directories that have the files of the first and the last batch."""
    return {key.removeprefix("s3://").split("/")[0] for key in run("ls", "s3://*/*.log", *options).split()}

def observe(renamed: threading.Event) -> int:
    rounds = 0
    while not renamed.is_set():
        run("snapshot", "create", f"round-{rounds}")
        assert len(names()) == 1
        os.write(remote.fileno(), b"x")
        os.fsync(remote.fileno())
        rounds += 1
    return rounds

os.mkdir("old/z")
write("old/a.log", b"")
write("old/z/b.log", b"")
elsewhere = os.open(f"{two}/old/z", os.O_RDONLY)
with open("old/a.log", "ab", 0) as own, open(f"{two}/old/z/b.log", "ab", 0) as remote, \
        open(f"{two}/old/z/excl", "xb", 0) as excl, contextlib.chdir("old/z"), ThreadPoolExecutor(1) as pool:
    fcntl.flock(remote, fcntl.LOCK_EX)
    renamed = threading.Event()
    observer = pool.submit(observe, renamed)
    try:
        os.rename(f"{one}/old", f"{one}/new")
    finally:
        renamed.set()
    rounds = observer.result()
    assert os.getcwd() == f"{one}/new/z"
    fails_with(errno.EEXIST, open, "excl", "xb")
    with open("b.log", "rb") as rival:
        fails_with(errno.EAGAIN, fcntl.flock, rival, fcntl.LOCK_EX | fcntl.LOCK_NB)
    own.write(b"1")
    excl.write(b"2")
assert [stored(f"new/{name}") for name in ["a.log", "z/excl", "z/b.log"]] == [b"1", b"2", b"x" * rounds]
assert sorted(os.listdir(elsewhere)) == ["b.log", "excl"]
os.close(elsewhere)
settle()
assert os.listdir(two) == ["new"] and not os.path.exists(f"{two}/old")
assert all(len(names("--at", f"round-{number}")) == 1 for number in range(rounds))
run("fsck")
"#,
    );
}

#[test]
fn s85_mv_of_a_large_directory_survives_a_crash_between_batches() {
    let mut cluster = BareCluster::with_masters(1, "1+0", DaemonMode::Cairn);
    cluster.add_node("node-1", DaemonMode::Cairn);
    cluster.start_with_failpoint("master-1", "rename-half-done");
    cluster.start_all();
    let masters = cluster.addresses().join(",");
    let run = |arguments: &[&str]| {
        let mut command = Command::new(cairn_binary());
        CommandOutput::run(command.args(arguments).env("CAIRN_MASTERS", &masters), tools::BULK_DEADLINE)
            .expect_success()
    };
    run(&["ready", "--wait"]);
    let files = fill(&cluster.addresses());
    cluster.arm("master-1");
    std::thread::scope(|scope| {
        scope.spawn(|| run(&["mv", "-r", "old", "new"]));
        cluster.wait_end("master-1");
        cluster.start("master-1");
        run(&["ready", "--wait"]);
        let listed = run(&["ls"]).text();
        assert!(listed.lines().all(|key| key.starts_with("new/")));
        assert_eq!(listed.lines().count(), files as usize);
    });
    run(&["fsck"]);
}
