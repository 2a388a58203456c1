//! Goal: in a write-once cluster, every attempt to modify a stored file fails with "File exists".

use std::fs;

use cairn_tests::{COMMAND_DEADLINE, ClusterOptions, DevCluster, fuse, tools};

#[test]
fn s48_modifying_a_file_fails_with_eexist() {
    if !fuse::is_usable() {
        return;
    }
    let cluster = DevCluster::start(ClusterOptions::small().write_once().mounted());
    let mount = cluster.mount_path();
    let run = |script: &str| tools::shell(script, &mount, COMMAND_DEADLINE);
    run("exec 3> f; echo a >&3; /bin/echo b >&3; exec 3>&-; cat f").expect_success();
    run("echo other > g").expect_success();
    for script in ["echo c > f", "echo c >> f", "truncate -s 1 f", "cp g f", "mv -f g f", "dd if=g of=f conv=notrunc"] {
        let refused = run(script);
        assert!(!refused.succeeded() && refused.stderr.contains("File exists"), "{script}: {refused}");
        assert_eq!(fs::read_to_string(mount.join("f")).unwrap(), "a\nb\n", "after {script}");
    }
    run("chmod 600 f; touch -d 2020-01-01 f; rm g; echo c > g; mv g h; cat h").expect_success();
    run("rm f; echo new > f; cat f").expect_success();
}

#[test]
fn commands_exit_with_4_if_key_exists() {
    let cluster = DevCluster::start(ClusterOptions::small().write_once());
    let source = cluster.scratch_dir("source").join("file");
    fs::write(&source, "one").unwrap();
    let source = source.to_str().unwrap();
    cluster.run(&["put", source, "a"]).expect_success();
    cluster.run(&["put", source, "b"]).expect_success();
    fs::write(source, "two").unwrap();
    for refused in [["put", source, "a"], ["mv", "b", "a"]] {
        let output = cluster.run(&refused).expect_code(4);
        assert!(output.stderr.contains("exists"), "{output}");
    }
    assert_eq!(cluster.run(&["cat", "a"]).expect_success().text(), "one");
    // The setting survives a restart.
    cluster.kill_everything();
    cluster.restart();
    assert_eq!(cluster.run(&["put", source, "a"]).code(), Some(4));
    cluster.run(&["rm", "a"]).expect_success();
    cluster.run(&["put", source, "a"]).expect_success();
    assert_eq!(cluster.run(&["cat", "a"]).expect_success().text(), "two");
}
