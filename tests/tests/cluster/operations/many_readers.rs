//! Goal: many readers at once get their bytes over the connections that are there.

use std::fs::{self, File};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;
use std::time::{Duration, Instant};

use cairn_tests::workload::SourceFile;
use cairn_tests::{ClusterOptions, DevCluster, Machine, fuse, tools, wait, workload};

/// Each has a file of its own, so that nobody gets a cell that another one has asked for.
const READERS: u64 = 100;
const FILE_BYTES: u64 = 256 << 10;
/// Longer than readers wait for a node before they take other chunks.
const PAUSE: Duration = Duration::from_secs(1);
const PAUSES: usize = 2;

#[test]
fn readers_that_do_without_a_late_node_leave_its_connections_whole() {
    if !fuse::is_usable() {
        return;
    }
    let _machine = Machine::shared();
    let cluster = DevCluster::start(ClusterOptions::one_master());
    let source = cluster.scratch_dir("source");
    let file = |number| workload::random_file(&source, &format!("file-{number}"), FILE_BYTES, number);
    let files: Vec<_> = (0..READERS).map(file).collect();
    let mount = cluster.mount_with("readers", &["-o", "cache_size=1M"]);
    tools::copy_all(&files, mount.path());
    read_at_once(&files, mount.path());

    let connections = || mount.process().connections_to(&cluster.address("node-1"));
    let before = connections();
    assert!(!before.is_empty(), "void: nothing was read from the node");
    for _ in 0..PAUSES {
        cluster.freeze("node-1");
        let goes_on = Instant::now() + PAUSE;
        std::thread::scope(|scope| {
            scope.spawn(|| read_at_once(&files, mount.path()));
            wait::until_true("the node was late", 2 * PAUSE, || Instant::now() >= goes_on);
            cluster.thaw("node-1");
        });
    }
    assert_eq!(connections(), before, "connections to a healthy node were broken off");
}

/// Reads past the kernel's pages.
fn read_at_once(files: &[SourceFile], folder: &Path) {
    std::thread::scope(|scope| {
        for file in files {
            scope.spawn(|| {
                let copy = File::options().read(true).custom_flags(libc::O_DIRECT).open(folder.join(&file.name));
                let mut bytes = vec![0; usize::try_from(FILE_BYTES).expect("it fits into memory")];
                copy.and_then(|copy| copy.read_exact_at(&mut bytes, 0)).expect("a late node fails no reader");
                assert!(bytes == fs::read(&file.path).expect("the source is there"), "{} differs", file.name);
            });
        }
    });
}
