//! Goal: full nodes refuse writes early with `ENOSPC`, and stored files stay intact.

use std::time::Duration;

use cairn_tests::{ClusterOptions, DevCluster, TwoMounts, fuse, tools, wait, workload};

/// Storage limit of each node.
const LIMIT: &str = "96MiB";
/// More than three nodes with [`LIMIT`] can hold in layout 2+1.
const OVERSIZED_BYTES: u64 = 400 << 20;
/// Time allowed for aborted writes to be collected and their space to be reported as free.
const FREE_SPACE_DEADLINE: Duration = Duration::from_mins(1);

#[test]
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
    for key in ["too-much", "put"] {
        let response = cluster.run(&["stat", key]);
        assert_eq!(response.code(), Some(3), "{key} must not exist: {response}");
    }
    tools::assert_read_back(&cluster.mount_path(), [&kept]);

    // The space of the refused writes is freed.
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
                fails_with(errno.ENOSPC, os.close, handle)
            break
        os.close(handle)
        written += 6 * len(piece)
assert 20 << 20 < written < 100 << 20, written
assert stored(str(number - 1)) == 6 * piece
"#,
    );
}

#[test]
fn s21_log_that_fills_the_nodes_keeps_its_earlier_appends() {
    let Some(mounts) = TwoMounts::start() else { return };
    let _nodes = mounts.cluster().restart_nodes_with_limit("24MiB");
    mounts.run(
        r#"
piece, written = os.urandom(200_000), []
with mounted() as path:
    log = os.open(f"{path}/log", os.O_WRONLY | os.O_CREAT | os.O_APPEND)
    fails_with(errno.ENOSPC, lambda: [written.append(piece[:os.write(log, piece)]) for _ in range(1000)])
    fails_with(errno.ENOSPC, os.close, log)
assert written and stored("log") == b"".join(written), len(written)
"#,
    );
}
