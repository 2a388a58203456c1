//! Goal: a request on a mount waits as long as it makes progress, and no longer than the deadline if it makes none.

use std::fs::File;
use std::io::Read;
use std::thread;
use std::time::Duration;

use cairn_tests::tools::{BULK_DEADLINE, assert_get_matches, shell};
use cairn_tests::{COMMAND_DEADLINE, ClusterOptions, DevCluster, fuse, wait, workload};

/// The mount option that shortens the deadline. `masters/dead_masters.rs` tests the default.
pub(super) const SHORT_DEADLINE: &str = "--deadline=10s";
/// The mount option that gives writes and commits the same deadline.
pub(super) const SHORT_WRITE_TIMEOUT: &str = "-owrite_timeout=10s";
/// The deadline, and some time for a busy machine.
const REQUEST_LIMIT: Duration = Duration::from_secs(25);
/// Size of the largest request that the kernel sends.
const FILE_BYTES: u64 = 1 << 20;
/// Mount options under which one request of [`FILE_BYTES`] takes 15 s.
const SLOW: [&str; 4] = [SHORT_DEADLINE, SHORT_WRITE_TIMEOUT, "-o", "bandwidth=68K"];

#[test]
#[ignore = "extends s42_queued_requests_time_out_while_a_transfer_continues"]
fn s42_waiting_for_the_bandwidth_limit_is_progress() {
    if !fuse::is_usable() {
        return;
    }
    let cluster = DevCluster::start(ClusterOptions::small());
    let file = workload::random_file(&cluster.scratch_dir("source"), "file", FILE_BYTES, 1);
    let source = file.path.to_str().unwrap();
    cluster.run(&["put", source, "stored"]).expect_success();
    let write = format!("dd if='{source}' bs=1M status=none");
    let loads = [
        (cluster.mount_with("writer", &SLOW), format!("{write} of=file")),
        (cluster.mount_with("reader", &SLOW), format!("dd if=stored iflag=direct bs=1M | cmp - '{source}'")),
        (
            cluster.mount_with("writers", &[SHORT_WRITE_TIMEOUT, "-o", "bandwidth=1M,write_memory=1M"]),
            format!("seq 16 | xargs -P 16 -I % {write} of=copy-%"),
        ),
    ];
    thread::scope(|scope| {
        for (mount, script) in &loads {
            scope.spawn(|| shell(script, mount.path(), BULK_DEADLINE).expect_success());
        }
    });
    assert_get_matches(&cluster, &file);
    let compare = format!("for n in $(seq 16); do cmp copy-$n '{source}' || exit; done");
    shell(&compare, cluster.mount("fast").path(), BULK_DEADLINE).expect_success();
}

#[test]
fn s42_queued_requests_time_out_while_a_transfer_continues() {
    if !fuse::is_usable() {
        return;
    }
    let cluster = DevCluster::start(ClusterOptions::small());
    let file = workload::random_file(&cluster.scratch_dir("source"), "file", FILE_BYTES, 1);
    cluster.run(&["put", file.path.to_str().unwrap(), "file"]).expect_success();
    let mount = cluster.mount_with("slow", &SLOW);
    let mut reader = File::open(mount.path().join("file")).unwrap();
    cluster.freeze("master-1");
    // The kernel sends lookups of one name in turn, and holds back all of them during a create.
    let scripts = [["stat missing"; 8], ["touch new-$$"; 8]].concat();
    thread::scope(|scope| {
        for script in scripts {
            let path = mount.path();
            scope.spawn(move || {
                let failed = shell(&format!("export LC_ALL=C; {script}"), path, BULK_DEADLINE).expect_failure();
                assert!(["timed out", "No route to host"].iter().any(|why| failed.stderr.contains(why)), "{failed}");
                assert!(failed.elapsed < REQUEST_LIMIT, "the call took {:?}: {failed}", failed.elapsed);
            });
        }
        let mut bytes = vec![0; usize::try_from(FILE_BYTES).unwrap()];
        reader.read_exact(&mut bytes).unwrap();
        assert!(workload::checksum(&bytes) == file.sum, "the file read back with different contents");
    });
    cluster.thaw("master-1");
    let works = || shell("touch new", mount.path(), COMMAND_DEADLINE).succeeded();
    wait::until_true("the mount works again", COMMAND_DEADLINE, works);
    assert_eq!(cluster.run(&["ls"]).expect_success().text(), "file\nnew\n");
}
