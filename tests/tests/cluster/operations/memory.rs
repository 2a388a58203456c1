//! Goal: memory is bounded by configuration, not by the size or number of files.

use std::fs::File;
use std::io::Write;

use nix::sys::resource::{Resource, getrlimit, setrlimit};

use cairn_tests::scale::Scale;
use cairn_tests::{ClusterOptions, DevCluster, fuse, resident_memory, tools, workload};

const MOUNT_LIMIT_BYTES: u64 = 512 << 20;
const NODE_LIMIT_BYTES: u64 = 256 << 20;
const BYTES_EACH: usize = 300 << 10;

#[track_caller]
fn assert_bounded(cluster: &DevCluster) {
    let mut report = Vec::new();
    let mut within = true;
    for (name, limit) in cluster
        .node_names()
        .into_iter()
        .map(|name| (name, NODE_LIMIT_BYTES))
        .chain([("mount".to_owned(), MOUNT_LIMIT_BYTES)])
    {
        let peak = resident_memory::peak_bytes(cluster.process(&name));
        within &= peak < limit;
        report.push(format!("{name}: {} MiB", peak >> 20));
    }
    fuse::notice(&format!("peak resident memory: {}", report.join(", ")));
    assert!(within, "the limits are 512 MiB for the mount and 256 MiB per node: {report:?}");
}

#[test]
fn concurrent_large_writes_stay_within_memory_limits() {
    if !fuse::is_usable() {
        return;
    }
    let cluster = DevCluster::start(ClusterOptions::one_master().mounted());
    let size = Scale::from_environment().parallel_file_bytes;
    let file = workload::random_file(&cluster.scratch_dir("source"), "file", size, 1);
    std::thread::scope(|scope| {
        for copy in 0..4 {
            let target = cluster.mount_path().join(format!("copy-{copy}"));
            let source = &file.path;
            scope.spawn(move || tools::copy(source, &target).expect_success());
        }
    });
    assert_bounded(&cluster);
    for copy in [0, 3] {
        let copied = workload::SourceFile { name: format!("copy-{copy}"), ..file.clone() };
        tools::assert_read_back(&cluster.mount_path(), [&copied]);
    }
    assert_bounded(&cluster);
}

#[test]
#[ignore = "extends concurrent_large_writes_stay_within_memory_limits"]
fn many_open_files_stay_within_memory_limits() {
    if !fuse::is_usable() {
        return;
    }
    raise_open_file_limit();
    let cluster = DevCluster::start(ClusterOptions::one_master().mounted());
    let source = cluster.scratch_dir("source");
    let originals: Vec<_> = (0..Scale::from_environment().open_files)
        .map(|n| workload::random_file(&source, &format!("file-{n}"), BYTES_EACH as u64, n))
        .collect();
    let create = |file: &workload::SourceFile| File::create(cluster.mount_path().join(&file.name)).unwrap();
    let mut open: Vec<File> = originals.iter().map(create).collect();
    for (file, seed) in open.iter_mut().zip(0..) {
        file.write_all(&workload::random_bytes(seed, BYTES_EACH)).unwrap();
    }
    assert_bounded(&cluster);
    for file in &open {
        file.sync_all().unwrap();
    }
    drop(open);
    assert_bounded(&cluster);
    tools::assert_read_back(cluster.mount("second").path(), &originals);
}

/// Several arenas exceed the `memory` setting only with millions of files, which `cairn-bench scale` checks.
#[test]
#[cfg(target_env = "gnu")]
fn masters_and_nodes_use_one_malloc_arena() {
    let cluster = DevCluster::start(ClusterOptions::one_master());
    for name in cluster.master_names().into_iter().chain(cluster.node_names()) {
        assert_eq!(resident_memory::secondary_heaps(cluster.process(&name)), 0, "{name}");
    }
}

fn raise_open_file_limit() {
    let (_, most) = getrlimit(Resource::RLIMIT_NOFILE).unwrap();
    setrlimit(Resource::RLIMIT_NOFILE, most, most).unwrap();
}
