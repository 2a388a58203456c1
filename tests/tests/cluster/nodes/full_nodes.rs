//! Goal: a write that fills its nodes continues on others. A full cluster refuses writes early with `ENOSPC`, and
//! stored files stay intact.

use std::time::Duration;

use cairn_tests::{ClusterOptions, DevCluster, TwoMounts, fuse, tools, wait, workload};

/// Storage limit of each node.
const LIMIT: &str = "96MiB";
/// More than three nodes with [`LIMIT`] can hold in layout 2+1.
const OVERSIZED_BYTES: u64 = 400 << 20;
/// Time allowed for aborted writes to be collected and their space to be reported as free.
const FREE_SPACE_DEADLINE: Duration = Duration::from_mins(1);

#[test]
#[ignore = "extends s47_full_nodes_fail_the_open_or_the_write_and_never_the_close"]
fn full_nodes_refuse_with_enospc_and_lose_nothing() {
    if !fuse::is_usable() {
        return;
    }
    let cluster = DevCluster::start(ClusterOptions::small().mounted());
    let _nodes = cluster.restart_nodes_with_limit(LIMIT);
    let limit = cluster.status().node("node-1").limit_bytes;
    assert_eq!(limit, 96 << 20, "the node should report its configured limit");

    let source = cluster.scratch_dir("source");
    let kept = workload::random_file(&source, "kept", 20 << 20, 1);
    let too_much = workload::random_file(&source, "too-much", OVERSIZED_BYTES, 2);
    tools::copy(&kept.path, &cluster.mount_path()).expect_success();

    let refused = tools::copy(&too_much.path, &cluster.mount_path()).expect_failure();
    assert!(refused.stderr.contains("No space left on device"), "{refused}");
    let put = cluster.run(&["put", too_much.path.to_str().unwrap(), "put"]).expect_code(1);
    assert!(put.stderr.contains("space"), "{put}");
    assert_eq!(cluster.run(&["stat", "put"]).code(), Some(3));
    std::fs::remove_file(cluster.mount_path().join("too-much")).unwrap();
    tools::assert_read_back(&cluster.mount_path(), [&kept]);

    // The space of the part and of the refused write is freed.
    let small = workload::random_file(&source, "small", 20 << 20, 3);
    wait::until_true("a write succeeds again", FREE_SPACE_DEADLINE, || {
        tools::copy(&small.path, &cluster.mount_path()).succeeded()
    });
    tools::assert_read_back(cluster.mount("second").path(), [&kept, &small]);
}

#[test]
fn s47_full_nodes_fail_the_open_or_the_write_and_never_the_close() {
    let Some(mounts) = TwoMounts::start() else { return };
    let _nodes = mounts.cluster().restart_nodes_with_limit("24MiB");
    mounts.run(
        r#"
piece, written = os.urandom(50_000), 0
with mounted() as path:
    for number in range(1000):
        handle = None
        try:
            handle = os.open(f"{path}/{number}", os.O_WRONLY | os.O_CREAT)
            for _ in range(6):
                os.write(handle, piece)
        except OSError as error:
            assert error.errno == errno.ENOSPC, error
            if handle is not None:
                size = os.fstat(handle).st_size
                os.close(handle)
                assert stored(str(number)) == (6 * piece)[:size] and size % len(piece) == 0
            break
        os.close(handle)
        written += 6 * len(piece)
assert 20 << 20 < written < 100 << 20, written
assert stored(str(number - 1)) == 6 * piece
"#,
    );
}

#[test]
fn s21_open_files_keep_little_more_space_than_they_need() {
    let Some(mounts) = TwoMounts::start() else { return };
    let _nodes = mounts.cluster().restart_nodes_with_limit("24MiB");
    mounts.run(
        r#"
piece = os.urandom(70_000)
with mounted() as path:
    handles = [os.open(f"{path}/{number}", os.O_RDWR | os.O_CREAT) for number in range(40)]
    for call in (lambda handle: os.write(handle, piece), os.fsync, lambda handle: os.write(handle, piece), os.close):
        list(map(call, handles))
assert stored("39") == 2 * piece
"#,
    );
}

#[test]
fn s93_copy_that_gets_enospc_is_no_lost_write() {
    let Some(mounts) = TwoMounts::start() else { return };
    let _nodes = mounts.cluster().restart_nodes_with_limit("8MiB");
    mounts.run(
        r#"
with mounted() as path, tempfile.NamedTemporaryFile() as source:
    source.write(os.urandom(24 << 20))
    refused = subprocess.run(["cp", source.name, f"{path}/copy"], capture_output=True)
    assert b"No space left" in refused.stderr, refused
    part = stored("copy")
    assert part and read(source.name).startswith(part)
    # Emptying a file needs no space.
    shell(f": >{path}/copy")
assert stored("copy") == b"" and json.loads(run("status", "--json"))["lost_writes"] == []
"#,
    );
}

#[test]
#[ignore = "extends s21_refusal_keeps_earlier_writes_but_replaces_no_file_with_a_part"]
fn s21_log_that_fills_the_nodes_keeps_its_earlier_appends() {
    let Some(mounts) = TwoMounts::start() else { return };
    let _nodes = mounts.cluster().restart_nodes_with_limit("24MiB");
    mounts.run(
        r#"
piece, written = os.urandom(200_000), []
with mounted() as path:
    log = os.open(f"{path}/log", os.O_WRONLY | os.O_CREAT | os.O_APPEND)
    fails_with(errno.ENOSPC, lambda: [written.append(piece[:os.write(log, piece)]) for _ in range(1000)])
    os.close(log)
assert written and stored("log") == b"".join(written), len(written)
"#,
    );
}

/// Six nodes of 16 MiB in layout 2+1: one set of nodes holds less than 32 MiB, and the cluster less than 64 MiB.
const OUTGROWN_NODES: &str = r#"
MIB = 1 << 20
large = bytearray(os.urandom(34 * MIB + 1000))

def assert_stored(key, data, least_segments):
    status = json.loads(run("stat", key, "--json"))
    assert len({extent["segment"] for extent in status["extents"]}) >= least_segments, status
    assert status["spare"] == 1 and stored(key) == data, status
"#;

#[test]
#[ignore = "extends s47_full_nodes_fail_the_open_or_the_write_and_never_the_close"]
fn s47_files_continue_on_other_nodes_and_return_after_a_restore_of_the_masters() {
    let Some(mounts) = TwoMounts::start_with(ClusterOptions::small().nodes(6)) else { return };
    let _nodes = mounts.cluster().restart_nodes_with_limit("16MiB");
    let script = r#"
run("master", "backup", f"{dev}/masters")
small = os.urandom(3 * MIB)
with mounted() as path:
    create = lambda name: open(f"{path}/{name}", "x+b", buffering=0)
    idle = [create(number) for number in range(3)]
    for file in idle:
        file.write(small[:300_000])
    with create("large") as file:
        file.write(large)
        for offset in [5, 20 * MIB, len(large) - 9]:
            large[offset:offset + 7] = b"changed"
            os.pwrite(file.fileno(), b"changed", offset)
        assert not stored("large")
        os.fsync(file.fileno())
        # Adoption cannot recover a commit that is small enough to be inline.
        large += small[:9000]
        file.write(small[:9000])
    # Another writer has filled nodes of these files.
    for file in idle:
        file.write(small[300_000:])
        file.close()

def assert_all_stored():
    assert_stored("large", large, 3)
    for number in range(3):
        assert_stored(str(number), small, 1)

def all_nodes_respond():
    listed = subprocess.run([cairn, "node", "list", "--json"], capture_output=True).stdout
    return listed and all(node["state"] == "active" for node in json.loads(listed))

assert_all_stored()
os.chdir(dev)
run("dev", "kill", "--dir", dev, "master-1")
shell("rm -r data/master-1")
run("master", "restore", "--config", "config/master-1.toml", "masters")
run("dev", "start", "--dir", dev, "master-1")
until(all_nodes_respond)
run("orphans", "adopt", "--all")
assert_all_stored()
"#;
    mounts.run(&format!("dev = r'{}'{OUTGROWN_NODES}{script}", mounts.cluster().dir().display()));
}

#[test]
#[ignore = "extends s47_full_nodes_fail_the_open_or_the_write_and_never_the_close"]
fn put_continues_on_other_nodes_until_the_cluster_is_full() {
    let Some(mounts) = TwoMounts::start_with(ClusterOptions::small().nodes(6)) else { return };
    let _nodes = mounts.cluster().restart_nodes_with_limit("16MiB");
    let script = r#"
put("large", large)
refused = subprocess.run([cairn, "put", "-", "second"], input=large, capture_output=True)
assert b"no space left" in refused.stderr and stored("second") is None, refused.stderr
assert_stored("large", large, 2)
"#;
    mounts.run(&format!("{OUTGROWN_NODES}{script}"));
    mounts.cluster().wait_clean(FREE_SPACE_DEADLINE);
}
