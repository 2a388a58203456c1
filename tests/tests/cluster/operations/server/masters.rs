//! The masters of one host follow its disks.

use cairn_tests::power_cut_disk::PowerCutDisk;

use super::{COMPARE, Hosts, PUT, REDUNDANT};

/// Runs `test` on a healthy host with four file systems. Its client lists only the first port.
fn with_three_masters(test: impl FnOnce(&Hosts) + Send) {
    Hosts::with(1, |hosts| {
        hosts.set_masters(1, "127.0.0.1:7001");
        hosts.run(1, "for disk in /mnt/disk?; do mount -t tmpfs disk $disk; done; start /mnt/disk{1..4}");
        hosts.run(1, &format!("{REDUNDANT}; [ \"$(voters)\" = '127.0.0.1 disk2 disk3' ]"));
        hosts.wait_until(1, "cairn status | grep -z ' healthy.*May fail   2 disks (at most 1 with a master)'");
        test(hosts);
    });
}

#[test]
fn first_disk_is_retired_despite_an_interruption() {
    with_three_masters(|hosts| {
        hosts.refuses(1, "retire disk9 --yes", 3, "no host or node");
        hosts.refuses(1, "retire 127.0.0.1 --yes", 5, "0 working disks would remain");
        hosts.run(1, &format!("{PUT} --layout 1+2; cairn server retire disk1 | grep '1 master.*nothing was changed'"));
        hosts.wait_until(1, "active 4");
        hosts.run(1, "exec 3< <(exec cairn server retire disk1 --yes 2>&1); grep -m1 'waiting for' <&3; kill $!");
        hosts.run(
            1,
            "cairn server retire disk1 --yes; [ \"$(CAIRN_MASTERS=127.0.0.1:7002 voters)\" = 'disk2 disk3 disk4' ]",
        );
        hosts.wait_until(1, "[ -e /mnt/disk1/master.removed ]");
        hosts.wait_for_log(1, "disk1 is retired");
        hosts.wait_until(1, "status=$(cairn status) && [[ $status != *'Attention: host'* ]]");
        hosts.run(1, &format!("stop; grep -x 0 /tmp/exit; start /mnt/disk{{2..4}}; {REDUNDANT}; {COMPARE}"));
    });
}

#[test]
#[ignore = "extends cluster_outlives_its_hardware"]
fn failed_disk_loses_its_master_to_a_spare_disk() {
    with_three_masters(|hosts| {
        hosts.run(1, &format!("{PUT} --layout 1+3; {REDUNDANT}"));
        hosts.refuses(1, "retire disk1 --yes", 5, "stored data would survive fewer failures");
        hosts.wait_until(1, "active 4 && cairn status | grep 'layout 2+2'");
        hosts.run(1, "mount -t tmpfs empty /mnt/disk1");
        hosts.wait_until(1, "[ \"$(voters)\" = 'disk2 disk3 disk4' ]");
        hosts.run(1, &format!("{PUT}; umount /mnt/disk1"));
        hosts.wait_until(1, "[ -e /mnt/disk1/master.removed ]");
        hosts.run(1, &format!("{REDUNDANT}; {COMPARE}; [ \"$(voters)\" = 'disk2 disk3 disk4' ]"));
    });
}

#[test]
#[ignore = "extends cluster_outlives_its_hardware"]
fn follower_whose_disk_hangs_redirects_clients() {
    if !PowerCutDisk::is_usable() {
        return;
    }
    Hosts::with(1, |hosts| {
        hosts.set_masters(1, "127.0.0.1:7001");
        hosts.run(1, "truncate -s 8G /tmp/image; mkfs.ext4 -q /tmp/image; mount -o loop /tmp/image /mnt/disk1");
        hosts.run(1, &format!("start /mnt/disk{{1..3}}; {REDUNDANT}; {PUT}; cairn master transfer-leader 2"));
        let freeze = "trap 'fsfreeze --unfreeze /mnt/disk1' EXIT; fsfreeze --freeze /mnt/disk1";
        let change = "for key in 1 2 3; do timeout 30 cairn put /etc/hosts $key; done";
        hosts.run(1, &format!("{freeze}; {change}; timeout 60 {COMPARE}"));
    });
}

#[test]
#[ignore = "extends first_disk_is_retired_despite_an_interruption"]
fn all_disks_with_masters_are_retired_together() {
    Hosts::with(1, |hosts| {
        hosts.set_masters(1, "127.0.0.1:7001");
        hosts.run(1, &format!("mkdir /mnt/disk{{5,6}}; start --layout 1+2 /mnt/disk{{1..6}}; {REDUNDANT}; {PUT}"));
        hosts.run(1, "cairn server retire disk{1..3} --yes; [ \"$(voters)\" = 'disk4 disk5 disk6' ]");
        hosts.run(1, COMPARE);
    });
}

#[test]
fn successor_of_the_newest_master_starts_with_an_unused_id() {
    with_three_masters(|hosts| {
        hosts.run(1, "stop; rm -r /mnt/disk3/*; cairn server replace-disk --force /mnt/disk3; start /mnt/disk{1..4}");
        hosts.wait_for_log(1, "master 4 is a member of the group");
        hosts.run(1, "! grep 'was used before' $LOG");
    });
}
