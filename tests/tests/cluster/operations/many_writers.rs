//! Goal: when there are more writers than a cluster can serve, they wait and none fails, even while a node is frozen.

use std::fs;
use std::path::Path;

use cairn_tests::scale::{FULL, Scale};
use cairn_tests::workload::SourceFile;
use cairn_tests::{ClusterOptions, DevCluster, fuse, tools, workload};

const FILE_BYTES: u64 = 8 << 20;
/// Number of rounds for each writer count at full size.
const ROUNDS: usize = 3;

/// Makes `writers` concurrent copies of a file, then compares and removes them.
fn copy_concurrently(cluster: &DevCluster, source: &SourceFile, writers: usize) {
    let target = |writer: usize| cluster.mount_path().join(format!("copy-{writer}"));
    std::thread::scope(|scope| {
        let copies: Vec<_> =
            (0..writers).map(|writer| scope.spawn(move || tools::copy(&source.path, &target(writer)))).collect();
        let copies = copies.into_iter().map(|copy| copy.join().expect("a copy thread panicked"));
        let failed: Vec<_> = copies.filter(|copy| !copy.succeeded()).collect();
        assert!(failed.is_empty(), "{} of {writers} copies failed, the first: {:?}", failed.len(), failed[0]);
    });
    for writer in 0..writers {
        assert_same(&source.path, &target(writer));
        fs::remove_file(target(writer)).unwrap();
    }
}

fn assert_same(original: &Path, copy: &Path) {
    assert!(fs::read(original).unwrap() == fs::read(copy).unwrap(), "{} differs from the original", copy.display());
}

#[test]
#[ignore = "extends concurrent_large_writes_stay_within_memory_limits"]
fn many_concurrent_writers_all_succeed() {
    if !fuse::is_usable() {
        return;
    }
    let cluster = DevCluster::start(ClusterOptions::one_master().mounted()).without_history();
    let source = workload::random_file(&cluster.scratch_dir("source"), "file", FILE_BYTES, 1);
    let writer_counts = if Scale::from_environment() == FULL { [16, 64, 256].repeat(ROUNDS) } else { vec![24] };
    for writers in writer_counts {
        copy_concurrently(&cluster, &source, writers);
    }
}

#[test]
#[ignore = "extends paused_node_delays_copies_by_at_most_six_seconds"]
fn concurrent_writers_succeed_with_a_frozen_node() {
    if !fuse::is_usable() {
        return;
    }
    let cluster = DevCluster::start(ClusterOptions::one_master().mounted()).without_history();
    let source = workload::random_file(&cluster.scratch_dir("source"), "file", FILE_BYTES, 1);
    let writers = if Scale::from_environment() == FULL { 256 } else { 24 };
    cluster.freeze("node-3");
    copy_concurrently(&cluster, &source, writers);
    cluster.thaw("node-3");
}
