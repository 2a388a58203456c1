//! Goal: many concurrent readers reuse the existing connections, even if a node is slow.

use std::fs::{self, File};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;
use std::time::{Duration, Instant};

use cairn_tests::workload::SourceFile;
use cairn_tests::{ClusterOptions, DevCluster, fuse, tools, wait, workload};

/// Each reader has its own file, so that readers do not share cell requests.
const READERS: u64 = 100;
const FILE_BYTES: u64 = 256 << 10;
/// Longer than readers wait for a node before they fall back to other chunks.
const PAUSE: Duration = Duration::from_secs(1);
const PAUSES: usize = 2;

#[test]
#[ignore = "extends node_with_slow_syncs_is_avoided_until_it_recovers"]
fn readers_keep_connections_to_a_slow_node() {
    if !fuse::is_usable() {
        return;
    }
    let cluster = DevCluster::start(ClusterOptions::one_master());
    let source = cluster.scratch_dir("source");
    let file = |number| workload::random_file(&source, &format!("file-{number}"), FILE_BYTES, number);
    let files: Vec<_> = (0..READERS).map(file).collect();
    let mount = cluster.mount_with("readers", &["-o", "cache_size=1M"]);
    tools::copy_all(&files, mount.path());
    read_concurrently(&files, mount.path());

    let connections = || mount.process().connections_to(&cluster.address("node-1"));
    let before = connections();
    assert!(!before.is_empty(), "inconclusive: nothing was read from the node");
    for _ in 0..PAUSES {
        cluster.freeze("node-1");
        let resume_at = Instant::now() + PAUSE;
        std::thread::scope(|scope| {
            scope.spawn(|| read_concurrently(&files, mount.path()));
            wait::until_true("the pause is over", 2 * PAUSE, || Instant::now() >= resume_at);
            cluster.thaw("node-1");
        });
    }
    assert_eq!(connections(), before, "connections to a healthy node were closed");
}

/// Reads all files concurrently, bypassing the page cache.
fn read_concurrently(files: &[SourceFile], directory: &Path) {
    std::thread::scope(|scope| {
        for file in files {
            scope.spawn(|| {
                let copy = File::options().read(true).custom_flags(libc::O_DIRECT).open(directory.join(&file.name));
                let mut bytes = vec![0; usize::try_from(FILE_BYTES).expect("the size fits in usize")];
                copy.and_then(|copy| copy.read_exact_at(&mut bytes, 0)).expect("a slow node must not fail a read");
                assert!(
                    bytes == fs::read(&file.path).expect("failed to read the source file"),
                    "{} differs",
                    file.name
                );
            });
        }
    });
}
