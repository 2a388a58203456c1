//! Goal: shared and memory-mapped open files behave as on a local disk.

use cairn_tests::{COMMAND_DEADLINE, ClusterOptions, CommandOutput, DevCluster, fuse, tools};
use nix::unistd::Uid;

#[track_caller]
fn run(script: &str, cluster: &DevCluster) -> CommandOutput {
    tools::shell(script, &cluster.mount_path(), COMMAND_DEADLINE)
}

/// Script that modifies a file of 10,000 bytes through a memory mapping.
const MMAP_SCRIPT: &str = r#"
import mmap
with open("f", "a+b") as file:
    file.write(b"x" * 10000)
    file.flush()
    with mmap.mmap(file.fileno(), 0) as mapped:
        mapped[5000:5007] = b"changed"
        mapped.flush()
    file.write(b"end")
with open("f", "rb") as file:
    assert file.read() == b"x" * 5000 + b"changed" + b"x" * 4993 + b"end"
"#;

#[test]
fn mmap_write_stays_in_place_on_a_file_opened_for_append() {
    if !fuse::is_usable() {
        return;
    }
    let cluster = DevCluster::start(ClusterOptions::small().mounted());
    run(&format!("python3 - <<'END'{MMAP_SCRIPT}END"), &cluster).expect_success();
    let elsewhere = tools::shell("wc -c < f", cluster.mount("second").path(), COMMAND_DEADLINE);
    assert_eq!(elsewhere.expect_success().text(), "10003\n");
}

/// Script that creates files with `O_EXCL` and overwrites them before they are closed.
const EXCLUSIVE_OVERWRITE_SCRIPT: &str = r#"
import os
for name in "12345":
    first = os.open(name, os.O_CREAT | os.O_EXCL | os.O_WRONLY)
    os.write(first, b"x" * 3000000)
    with open(name, "wb", buffering=0) as second:
        second.write(b"y" * 1000000)
    os.close(first)
    with open(name, "rb") as file:
        assert file.read() == b"y" * 1000000
"#;

#[test]
fn exclusively_created_file_can_be_overwritten_while_open() {
    if !fuse::is_usable() {
        return;
    }
    let cluster = DevCluster::start(ClusterOptions::small().mounted());
    run(&format!("python3 - <<'END'{EXCLUSIVE_OVERWRITE_SCRIPT}END"), &cluster).expect_success();
}

#[test]
fn s62_other_user_can_use_inherited_descriptor() {
    if !fuse::is_usable() {
        return;
    }
    if !Uid::effective().is_root() {
        fuse::notice("skipped: only root can run programs as another user");
        return;
    }
    let cluster = DevCluster::start(ClusterOptions::small().mounted());
    let script = "setpriv --reuid 65534 --clear-groups dd if=/etc/hostname status=none > f && cmp /etc/hostname f";
    run(script, &cluster).expect_success();
    let script = "setpriv --reuid 65534 --clear-groups dd status=none < f | cmp /etc/hostname";
    run(script, &cluster).expect_success();
    let refused = run("setpriv --reuid 65534 --clear-groups cat f", &cluster).expect_failure();
    assert!(
        refused.stderr.contains("Permission denied"),
        "another user should not be able to open the file: {refused}"
    );
}
