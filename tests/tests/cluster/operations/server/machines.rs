//! Servers that share a machine or a drive, as containers do, are not counted as separate hosts.

use super::{COMPARE, Hosts, PUT, REDUNDANT};

const START: &str = "start --insecure --hosts h1,h2,h3";
/// Lets the server find the kernel that all simulated machines share.
const SAME_KERNEL: &str = "unset CAIRN_MACHINE";

#[track_caller]
fn wait_for_status(hosts: &Hosts, pattern: &str) {
    hosts.wait_until(1, &format!("cairn status | grep -z '{pattern}'"));
    hosts.run(1, REDUNDANT);
}

#[test]
fn servers_on_one_drive_survive_nothing_until_each_has_its_own_machine() {
    Hosts::with(3, |hosts| {
        hosts.set_masters(1, "h1:7001,h2:7001,h3:7001");
        (1..=3).for_each(|host| hosts.run(host, &format!("{SAME_KERNEL}; {START} /mnt/disk1")));
        wait_for_status(
            hosts,
            " degraded.*May fail   nothing: .*h1, h2, h3 run on one machine, and share a disk.*fine for a trial",
        );
        hosts.run(1, &format!("cairn status --json | grep shared_machine; {PUT}"));

        // The harness names each machine. Like clones, they still have the same devices and serial numbers.
        hosts.run(3, &format!("stop; {START} /mnt/disk1"));
        wait_for_status(hosts, " degraded.*Attention: the hosts h1, h2 run on one machine");
        hosts.run(2, &format!("stop; {START} /mnt/disk1"));
        // The machine of a restarted node is unknown until its server has reported it.
        hosts.wait_until(1, "cairn status | grep -z ' healthy.*May fail   any one host' | grep -zv machine");
        hosts.run(1, &format!("{REDUNDANT}; {COMPARE}"));
    });
}

#[test]
fn servers_on_one_machine_survive_only_disks_and_an_unknown_machine_is_named() {
    Hosts::with(3, |hosts| {
        hosts.set_masters(1, "h1:7001,h2:7001,h3:7001");
        let start = format!("{SAME_KERNEL}; {START} /mnt/disk1");
        (1..=3).for_each(|host| hosts.run(host, &format!("mount -t tmpfs disk /mnt/disk1; {start}")));
        wait_for_status(hosts, " healthy.*May fail   1 disk, but no host.*h1, h2, h3 run on one machine");

        let hide = "echo 1 >/tmp/id; mount --bind /tmp/id /proc/sys/kernel/random/boot_id";
        hosts.run(3, &format!("stop; {hide}; {start}"));
        wait_for_status(hosts, " degraded.*the machines of h3 are unknown.*may not survive the loss of that machine");
    });
}
