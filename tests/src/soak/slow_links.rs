//! Bandwidth limits for ports on the loopback device of a private network namespace.

use std::process::Command;

use nix::unistd::Uid;

use crate::private_network::in_private_network;
use crate::{COMMAND_DEADLINE, CommandOutput, fuse};

const RATE: &str = "4mbit";
const ADD_ROOT: &str = "qdisc add dev lo root handle 1: htb";
const DELETE_ROOT: &str = "qdisc del dev lo root";

/// A handle for limiting bandwidth. It exists only inside a private network namespace, so the host's traffic is never
/// affected.
#[derive(Debug, Clone, Copy)]
pub(super) struct SlowLinks(());

impl SlowLinks {
    /// Calls `run` in a private network namespace if possible, and passes `None` if links cannot be slowed.
    pub(super) fn with(run: impl FnOnce(Option<Self>) + Send) {
        if !Uid::effective().is_root() {
            fuse::notice("skipping the slow-links fault: creating a network namespace requires root");
            return run(None);
        }
        in_private_network(|| {
            let is_supported = tc(ADD_ROOT).succeeded() && tc(DELETE_ROOT).succeeded();
            if !is_supported {
                fuse::notice("skipping the slow-links fault: the kernel does not support the HTB qdisc");
            }
            run(is_supported.then_some(Self(())));
        });
    }

    /// Limits the bandwidth to and from each address while `during` runs.
    #[expect(clippy::unused_self, reason = "the value proves that the namespace is private")]
    pub(super) fn limit(self, addresses: &[String], during: impl FnOnce()) {
        tc(ADD_ROOT).expect_success();
        let ports = addresses.iter().filter_map(|address| address.rsplit(':').next());
        for (class, (port, direction)) in (1..).zip(ports.flat_map(|port| [(port, "sport"), (port, "dport")])) {
            tc(&format!("class add dev lo parent 1: classid 1:{class} htb rate {RATE}")).expect_success();
            let filter = format!("u32 match ip {direction} {port} 0xffff flowid 1:{class}");
            tc(&format!("filter add dev lo parent 1: protocol ip prio 1 {filter}")).expect_success();
        }
        during();
        tc(DELETE_ROOT).expect_success();
    }
}

fn tc(arguments: &str) -> CommandOutput {
    CommandOutput::run(Command::new("tc").args(arguments.split(' ')), COMMAND_DEADLINE)
}
