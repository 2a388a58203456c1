//! Cuts the links of one process of a cluster that runs on the loopback device.

use std::process::Command;

use cairn_tests::private_network::in_private_network;
use cairn_tests::{COMMAND_DEADLINE, CommandOutput, Process, fuse};
use nix::unistd::geteuid;

/// Runs `test` in a network of its own, so that no rule of the script `cut-links` outlasts it.
pub(crate) fn with_cuttable_links(test: impl FnOnce() + Send) {
    if geteuid().is_root() {
        in_private_network(test);
    } else {
        fuse::notice("skipped: cutting links requires root, so the mounts are paused instead");
        test();
    }
}

/// Starts or stops dropping the packets of the connections that `process` has.
pub(crate) fn set_cut(process: Process, is_cut: bool) {
    let mut script = Command::new("tests/cluster/mount/cut-links");
    script.arg(if is_cut { "cut" } else { "restore" }).arg(process.id().to_string());
    CommandOutput::run(&mut script, COMMAND_DEADLINE).expect_success();
}
