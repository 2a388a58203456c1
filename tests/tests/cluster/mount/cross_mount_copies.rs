//! Goal: files copied into one mount read back identically on another.

use cairn_tests::scale::Scale;
use cairn_tests::{ClusterOptions, DevCluster, fuse, tools, workload};

#[test]
fn copied_files_read_back_on_second_mount() {
    if !fuse::is_usable() {
        return;
    }
    let scale = Scale::from_environment();
    let cluster = DevCluster::start(ClusterOptions::default().mounted());
    let (big, tree) = tools::copy_big_file_and_tree(&cluster, scale);

    let second = cluster.mount("second");
    tools::assert_read_back(second.path(), tree.iter().chain([&big]));
    let mut listed: Vec<_> =
        std::fs::read_dir(second.path()).unwrap().map(|entry| entry.unwrap().file_name()).collect();
    listed.sort();
    let mut expected: Vec<_> =
        tree.iter().chain([&big]).map(|file| file.name.clone().into()).collect::<Vec<std::ffi::OsString>>();
    expected.sort();
    assert_eq!(listed, expected, "the mount should list exactly the copied files");
}

#[test]
#[ignore = "extends copied_files_read_back_on_second_mount"]
fn files_read_back_in_narrow_and_wide_layouts() {
    if !fuse::is_usable() {
        return;
    }
    for (layout, nodes) in [("1+0", 1), ("1+2", 3), ("6+3", 9)] {
        let cluster = DevCluster::start(ClusterOptions::small().nodes(nodes).layout(layout).mounted());
        let files = workload::tree(&cluster.scratch_dir("tree"), 20, 3);
        tools::copy_all(&files, &cluster.mount_path());
        tools::assert_read_back(cluster.mount("second").path(), &files);
    }
}
