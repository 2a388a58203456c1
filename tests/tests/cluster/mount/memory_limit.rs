//! Goal: a mount that shares a small memory limit with its writers neither deadlocks nor is killed.

use std::path::{Path, PathBuf};
use std::{fs, thread};

use cairn_tests::{COMMAND_DEADLINE, ClusterOptions, DevCluster, fuse, tools, wait, workload};

const LIMIT_BYTES: u64 = 256 << 20;
const WRITERS: usize = 8;
const FILE_BYTES: u64 = 64 << 20;

/// A memory cgroup (version 1) inside the test's own, whose limits therefore still apply.
struct MemoryGroup(PathBuf);

impl MemoryGroup {
    fn create() -> Option<Self> {
        let groups = fs::read_to_string("/proc/self/cgroup").ok()?;
        let (_, own) = groups.lines().find_map(|line| line.split_once(":memory:/"))?;
        let path = Path::new("/sys/fs/cgroup/memory").join(own).join(format!("cairn-test-{}", std::process::id()));
        fs::create_dir(&path).ok()?;
        Some(Self(path))
    }
}

impl Drop for MemoryGroup {
    fn drop(&mut self) {
        if wait::within(COMMAND_DEADLINE, || fs::remove_dir(&self.0).ok()).is_none() {
            fuse::notice(&format!("could not remove {}", self.0.display()));
        }
    }
}

#[test]
#[ignore = "full size"]
fn eight_writers_and_their_mount_fit_into_256_mib() {
    if !fuse::is_usable() {
        return;
    }
    let Some(group) = MemoryGroup::create() else {
        fuse::notice("skipped: limiting memory requires root and the memory controller of cgroup version 1");
        return;
    };
    let cluster = DevCluster::start(ClusterOptions::one_master());
    let source = workload::random_file(&cluster.scratch_dir("source"), "file", FILE_BYTES, 1);
    let (mount, members) = (cluster.mount("limited"), group.0.join("cgroup.procs"));
    fs::write(group.0.join("memory.limit_in_bytes"), LIMIT_BYTES.to_string()).unwrap();
    fs::write(&members, mount.process().id().to_string()).unwrap();
    thread::scope(|scope| {
        for name in 0..WRITERS {
            let (members, source, directory) = (members.display(), source.path.display(), mount.path());
            let script = format!("echo $$ > '{members}' && cp '{source}' {name} && cmp '{source}' {name}");
            scope.spawn(move || tools::shell(&script, directory, tools::BULK_DEADLINE).expect_success());
        }
    });
    let reclaims = fs::read_to_string(group.0.join("memory.failcnt")).unwrap();
    assert_ne!(reclaims.trim(), "0", "inconclusive: the kernel never had to drop caches");
}
