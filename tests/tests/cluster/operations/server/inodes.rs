//! A disk without free inodes is avoided and named, and a file system without a limit raises no alarm.

use super::{COMPARE, Hosts, PUT, REDUNDANT};

/// Defines `fill`, which uses all inodes of a disk as another program would.
const FILL: &str = "fill() { mkdir $1/other; touch $1/other/{1..2000} 2>/dev/null || true; }";

#[track_caller]
fn wait_for_status(hosts: &Hosts, pattern: &str) {
    hosts.wait_until(1, &format!("cairn status | grep -z '{pattern}'"));
}

#[test]
fn disks_without_inodes_are_avoided_and_named_until_files_are_deleted() {
    Hosts::with(1, |hosts| {
        hosts.set_masters(1, "127.0.0.1:7001");
        hosts.run(1, "for disk in /mnt/disk[124]; do mount -t tmpfs -o nr_inodes=2000 disk $disk; done");
        hosts.run(1, "mount -t tmpfs -o nr_inodes=0 unlimited /mnt/disk3; start --layout 1+2 /mnt/disk{1..4}");
        hosts.wait_until(1, "[ \"$(voters | wc -w)\" = 3 ] && active 4 && cairn status | grep -w healthy");
        hosts.run(1, &format!("{REDUNDANT}; {PUT}"));

        // The first disk also has the elected master.
        hosts.run(1, &format!("{FILL}; fill /mnt/disk1"));
        wait_for_status(hosts, " degraded.*too few free inodes: disk1 (/mnt/disk1), master [^ ]* (/mnt/disk1/master);");
        hosts.run(1, "cairn status --json | grep inodes_low");
        hosts.wait_until(1, "cairn put /srv/file after");
        hosts.run(
            1,
            "for key in {1..8}; do cairn put /srv/file $key; cairn stat $key --json | grep '\"spare\":2'; done",
        );

        hosts.run(1, &format!("{FILL}; fill /mnt/disk2"));
        wait_for_status(hosts, " critical.*refuse new data: [^;]* has too few free inodes on /mnt/disk");
        hosts.run(1, "if echo x | cairn put - refused 2>/tmp/error; then false; fi; grep inodes /tmp/error");
        hosts.run(1, COMPARE);

        hosts.run(
            1,
            "for disk in /mnt/disk[12]; do rm -r $(du --inodes -x $disk | sort -n | tail -2 | cut -f2 | head -1); done",
        );
        wait_for_status(hosts, " healthy");
        hosts.run(1, &format!("{REDUNDANT}; {COMPARE}; cairn cat 8 | cmp - /srv/file; {PUT}; {COMPARE}; cairn fsck"));
    });
}

#[test]
fn node_whose_writes_failed_on_a_full_disk_is_named_and_resumes() {
    let fill_bytes = "fill() { mkdir $1/other; cat /dev/zero >$1/other/file || true; }";
    Hosts::with(1, |hosts| {
        hosts.set_masters(1, "127.0.0.1:7001");
        hosts.run(1, "for disk in /mnt/disk?; do mount -t tmpfs -o nr_inodes=2000,size=400m disk $disk; done");
        hosts.run(1, &format!("start --layout 2+2 /mnt/disk{{1..4}}; {REDUNDANT}; {PUT}"));
        hosts.run(1, "[ ! -e /mnt/disk4/master ]; cairn settings set --history off --yes");
        hosts.run(1, "cairn settings set --collection-grace 1s; mkdir /tmp/many");
        hosts.run(1, "for n in $(seq 100); do head -c 200K /dev/urandom >/tmp/many/$n; done");
        for fill in [FILL, fill_bytes] {
            // The deletions make the node write to its log, and begin a new one to reclaim their space.
            hosts.run(1, &format!("cairn put -r /tmp/many many; {fill}; fill /mnt/disk4; cairn rm -r many --yes"));
            wait_for_status(hosts, " degraded.*nodes whose writes fail: disk4 [^;]*No space left");
            hosts.run(1, "cairn status --json | grep writes_failing; rm -r /mnt/disk4/other");
            wait_for_status(hosts, " healthy");
            hosts.wait_until(1, "cairn put /srv/file after && cairn stat after --json | grep '\"spare\":2'");
        }
        hosts.run(1, &format!("{REDUNDANT}; {COMPARE}; cairn fsck"));
    });
}
