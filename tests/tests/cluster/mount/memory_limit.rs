//! Goal: a mount that shares a small memory limit with its writers neither deadlocks nor is killed.

use std::{fs, thread};

use cairn_tests::memory_group::MemoryGroup;
use cairn_tests::{ClusterOptions, DevCluster, fuse, tools, workload};

const LIMIT_BYTES: u64 = 256 << 20;
const WRITERS: usize = 8;
const FILE_BYTES: u64 = 64 << 20;

#[test]
#[ignore = "extends concurrent_large_writes_stay_within_memory_limits"]
fn eight_writers_and_their_mount_fit_into_256_mib() {
    if !fuse::is_usable() {
        return;
    }
    let Some(group) = MemoryGroup::create(LIMIT_BYTES) else { return };
    let cluster = DevCluster::start(ClusterOptions::one_master());
    let source = workload::random_file(&cluster.scratch_dir("source"), "file", FILE_BYTES, 1);
    let (mount, members) = (cluster.mount("limited"), group.members_file());
    fs::write(&members, mount.process().id().to_string()).unwrap();
    thread::scope(|scope| {
        for name in 0..WRITERS {
            let (members, source, directory) = (members.display(), source.path.display(), mount.path());
            let script = format!("echo $$ > '{members}' && cp '{source}' {name} && cmp '{source}' {name}");
            scope.spawn(move || tools::shell(&script, directory, tools::BULK_DEADLINE).expect_success());
        }
    });
    assert_ne!(group.times_at_limit(), 0, "inconclusive: the kernel never had to drop caches");
}
