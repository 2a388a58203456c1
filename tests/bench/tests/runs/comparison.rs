//! Goal: the comparison runs its rows, counts bytes and sees the syncs of a real cluster, and leaves nothing behind.

use std::process::Command;

use cairn_tests::binary::{cairn_binary, has_gateway};
use cairn_tests::tools::{BULK_DEADLINE, assert_installed};
use cairn_tests::{CommandOutput, fuse};
use nix::unistd::Uid;

#[test]
fn tiny_plans_run_on_cairn_and_the_local_disk() {
    if !fuse::is_usable() || !Uid::effective().is_root() || !has_gateway() {
        fuse::notice("skipped: the comparison needs root, FUSE and the S3 gateway");
        return;
    }
    assert_installed("strace");
    let mut command = Command::new("python3");
    command.args(["-B", "compare/test_rounds.py"]).env("CAIRN_PROGRAM", cairn_binary());
    CommandOutput::run(&mut command, BULK_DEADLINE).expect_success();
}
