//! Goal: more writers than a cluster can serve at a time wait longer, and none of them fails, also while a node is stopped.

use std::fs;
use std::path::Path;

use cairn_tests::scale::{FULL, Scale};
use cairn_tests::workload::SourceFile;
use cairn_tests::{ClusterOptions, DevCluster, Machine, fuse, tools, workload};

const FILE_BYTES: u64 = 8 << 20;
/// How often each number of writers is at work at full size.
const ROUNDS: usize = 3;

/// Copies a file so many times at once, compares every copy and removes them.
fn copy_at_once(cluster: &DevCluster, source: &SourceFile, writers: usize) {
    let target = |writer: usize| cluster.mount_path().join(format!("copy-{writer}"));
    std::thread::scope(|scope| {
        let copies: Vec<_> =
            (0..writers).map(|writer| scope.spawn(move || tools::copy(&source.path, &target(writer)))).collect();
        let copies = copies.into_iter().map(|copy| copy.join().expect("a copy ends"));
        let failed: Vec<_> = copies.filter(|copy| !copy.succeeded()).collect();
        assert!(failed.is_empty(), "{} of {writers} copies failed, the first: {:?}", failed.len(), failed[0]);
    });
    for writer in 0..writers {
        assert_same(&source.path, &target(writer));
        fs::remove_file(target(writer)).unwrap();
    }
}

fn assert_same(original: &Path, copy: &Path) {
    assert!(fs::read(original).unwrap() == fs::read(copy).unwrap(), "{} is not what was copied", copy.display());
}

#[test]
fn writers_at_once_all_succeed_however_many_they_are() {
    if !fuse::is_usable() {
        return;
    }
    let _machine = Machine::exclusive_at_full_size();
    let cluster = DevCluster::start(ClusterOptions::one_master().mounted());
    let source = workload::random_file(&cluster.scratch_dir("source"), "file", FILE_BYTES, 1);
    let at_once = if Scale::from_environment() == FULL { [16, 64, 256].repeat(ROUNDS) } else { vec![24] };
    for writers in at_once {
        copy_at_once(&cluster, &source, writers);
    }
}

#[test]
fn a_node_stopped_among_many_writers_costs_no_copy() {
    if !fuse::is_usable() {
        return;
    }
    let _machine = Machine::exclusive_at_full_size();
    let cluster = DevCluster::start(ClusterOptions::one_master().mounted());
    let source = workload::random_file(&cluster.scratch_dir("source"), "file", FILE_BYTES, 1);
    let writers = if Scale::from_environment() == FULL { 256 } else { 24 };
    cluster.freeze("node-3");
    copy_at_once(&cluster, &source, writers);
    cluster.thaw("node-3");
}
