//! Goal: `cairn dev --directories` is kept for later starts, and can be turned off again.

use std::fs;

use cairn_tests::{ClusterOptions, DevCluster, fuse};

#[test]
fn dev_cluster_keeps_directories_until_they_are_turned_off() {
    if !fuse::is_usable() {
        return;
    }
    let cluster = DevCluster::start(ClusterOptions::small().mounted_with_directories());
    let (mount, directory) = (cluster.mount_path(), cluster.dir());
    let start =
        |flags: &[&str]| cluster.run(&[&["dev", "--daemon", "--dir", directory.to_str().unwrap()], flags].concat());
    fs::create_dir(mount.join("a")).unwrap();
    fs::write(mount.join("a/b"), "text").unwrap();

    let refused = start(&["--no-directories"]).expect_code(1);
    assert!(refused.stderr.contains("cannot turn directories on or off"), "{refused}");

    cluster.dev_stop().expect_success();
    start(&[]).expect_success();
    assert_eq!(fs::read_to_string(mount.join("a/b")).unwrap(), "text");

    cluster.dev_stop().expect_success();
    start(&["--directories", "--no-directories"]).expect_success();
    assert_eq!(fs::read_to_string(mount.join("a%2Fb")).unwrap(), "text");
    assert_eq!(fs::create_dir(mount.join("c")).unwrap_err().raw_os_error(), Some(libc::EPERM));
}
