//! Goal: a mount that fetches files in advance requests only those that its access key may read.

use cairn_tests::{COMMAND_DEADLINE, fuse, tools};

use super::{create_key, start};

#[test]
fn s110_files_without_the_read_right_are_not_prefetched() {
    if !fuse::is_usable() {
        return;
    }
    let (cluster, file) = start();
    for key in ["a1", "a2", "a3", "a4", "a5", "a6", "b1", "b2"] {
        cluster.run(&["put", file.path.to_str().unwrap(), key]).expect_success();
    }
    let key = create_key(&cluster, "reader", &["--list", "", "--read", "a*", "--read", "cairn/"]);
    let mount = cluster.mount_with("mount", &["--access-key", key.to_str().unwrap(), "-o", "nocto"]);
    let read = tools::shell("cat a* | wc -c", mount.path(), COMMAND_DEADLINE).expect_success();
    assert_eq!(read.text().trim(), "1800000");
    let log = cluster.log("master-1");
    assert!(!log.contains("may not read"), "{log}");
    let refused = tools::shell("cat b1", mount.path(), COMMAND_DEADLINE).expect_failure();
    assert!(refused.stderr.contains("Permission denied"), "{refused}");
    assert!(cluster.log("master-1").contains("may not read"), "inconclusive: refusals are not logged");
}
