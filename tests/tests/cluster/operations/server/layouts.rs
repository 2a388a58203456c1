//! Changes of the layout when disks fill up, join or leave. Each test runs the next step that a command prints.

use super::{COMPARE, Hosts, PUT, REDUNDANT};

const OWN_FILE_SYSTEMS: &str = "for disk in /mnt/disk?; do mount -t tmpfs -o size=600m disk $disk; done";
const HEALTHY: &str = "cairn status | grep ' healthy'";

#[test]
fn recoding_with_a_full_disk_keeps_the_old_layout() {
    Hosts::with(1, |hosts| {
        hosts.set_masters(1, "127.0.0.1:7001");
        hosts.run(1, &format!("{OWN_FILE_SYSTEMS}; start /mnt/disk{{1..4}}; {REDUNDANT}; {PUT} --layout 1+2"));
        hosts.run(1, "fallocate -l $(($(df -B1 --output=avail /mnt/disk4 | tail -1) - 20000000)) /mnt/disk4/other");
        hosts.wait_until(1, "cairn status | grep 'new files get fewer code chunks'");
        hosts.run(1, "if cairn recode file --layout 2+2 2>/tmp/error; then exit 1; fi; grep 'add space' /tmp/error");
        hosts.run(1, "cairn stat file | grep -F 1+2; rm /mnt/disk4/other");
        hosts.wait_until(1, "cairn recode file --layout 2+2");
        hosts.run(1, &format!("cairn stat file | grep -F 2+2; {REDUNDANT}; {COMPARE}"));
    });
}

#[test]
fn single_disk_grows_until_it_is_healthy() {
    Hosts::with(1, |hosts| {
        hosts.set_masters(1, "127.0.0.1:7001");
        hosts.run(1, &format!("{OWN_FILE_SYSTEMS}; start /mnt/disk1; {REDUNDANT}"));
        hosts
            .run(1, "cairn ready --wait --redundant --timeout 150s 2>/tmp/error && exit 1; [ $? = 5 ]; cat /tmp/error");
        hosts.run(1, "grep -z 'only an operator can help.*loss of one disk loses data.*add a disk' /tmp/error");
        hosts.run(1, "curl -si --noproxy '*' 'http://127.0.0.1:7091/readyz?require=redundancy' | grep '^HTTP.* 503'");
        hosts.run(1, &format!("{PUT}; $(grep -o 'cairn ready --redundant --[a-z-]*' /tmp/error | tail -1) --wait"));
        hosts.run(1, "echo hello world | cairn put - inline; stop; start /mnt/disk{1..3}");
        hosts.wait_for_log(1, "Layout     1+2");
        hosts.run(1, &format!("{REDUNDANT} 2>/tmp/error || [ $? = 5 ]; cat /tmp/error"));
        hosts.run(1, "grep -z 'waiting: .*only an operator can help.*run cairn recode --exposed' /tmp/error");
        hosts.run(1, &format!("cairn recode --exposed | grep '^2 files .* recoded to 1+2$'; {REDUNDANT}"));
        hosts.wait_until(1, HEALTHY);
        hosts.run(1, "cairn ready --wait --redundant");
        hosts.run(1, &format!("{COMPARE}; cairn cat inline | grep -x 'hello world'"));
    });
}

#[test]
fn open_log_keeps_its_recoding_after_a_single_disk_has_grown() {
    Hosts::with(1, |hosts| {
        hosts.set_masters(1, "127.0.0.1:7001");
        hosts.run(1, &format!("{OWN_FILE_SYSTEMS}; start /mnt/disk1; cairn ready --wait --timeout 150s"));
        hosts.run(1, "mkdir /mnt/blobs; cairn mount --daemon --log-file /var/lib/mount.log /mnt/blobs");
        // The writer appends each line that it receives, and keeps the file open.
        let writer = "exec 3>>/mnt/blobs/log; while read -r n; do head -c $n /dev/urandom | tee -a /srv/log >&3; \
                      sync /mnt/blobs/log; touch /tmp/done$n; done";
        hosts.run(1, &format!("mkfifo /tmp/sizes; ({writer}) <>/tmp/sizes >/tmp/writer.log 2>&1 &"));
        let append = |bytes: u32| {
            hosts.run(1, &format!("echo {bytes} >/tmp/sizes"));
            hosts.wait_until(1, &format!("[ -e /tmp/done{bytes} ]"));
        };
        append(1_000_000);
        hosts.run(1, "stop; start /mnt/disk{1..3}");
        hosts.wait_for_log(1, "Layout     1+2");
        append(100);
        hosts.wait_until(1, "cairn recode --exposed");
        for bytes in [200, 300_000] {
            append(bytes);
            hosts.run(1, "cairn stat log | grep -F 1+2; cairn cat log | cmp - /srv/log");
        }
        hosts.run(1, REDUNDANT);
        hosts.wait_until(1, HEALTHY);
    });
}

#[test]
fn interrupted_retirement_ends_as_the_status_advises() {
    Hosts::with(1, |hosts| {
        hosts.set_masters(1, "127.0.0.1:7001");
        hosts.run(1, &format!("{OWN_FILE_SYSTEMS}; start --layout 1+2 /mnt/disk{{1..4}}; {REDUNDANT}; {PUT}"));
        hosts.wait_until(1, "cairn status | grep -z ' healthy.*/mnt/disk4'");
        // An interrupted command leaves the disk draining.
        hosts.run(1, "cairn node drain disk4 --yes");
        hosts.wait_until(1, "cairn status | grep '^Attention: a retirement .* cairn server retire disk4 --yes'");
        hosts.run(1, "umount -l /mnt/disk4");
        let advice = "cairn status | grep -oP 'unreachable nodes: .* only \\Kcairn server retire disk4 --yes'";
        hosts.wait_until(1, &format!("{advice} >/tmp/advice"));
        hosts.run(1, &format!(". /tmp/advice; stop; start --layout 1+2 /mnt/disk{{1..3}}; {REDUNDANT}; {COMPARE}"));
        hosts.wait_until(1, HEALTHY);
    });
}

#[test]
fn three_hosts_lose_one_and_shrink_to_one() {
    Hosts::with(3, |hosts| {
        hosts.set_masters(1, "h1:7001,h2:7001");
        for host in 1..=3 {
            hosts.run(host, &format!("{OWN_FILE_SYSTEMS}; start --insecure --hosts h1,h2,h3 /mnt/disk{{1,2}}"));
        }
        hosts.wait_until(1, "active 6 && cairn status | grep 'layout 3+2'");
        hosts.run(1, &format!("{REDUNDANT}; cairn settings set --collection-grace 1s; {PUT}"));
        hosts.run(1, "head -c 20K /srv/file | cairn put - small; cairn snapshot create unlocked");
        // Some of these files have a chunk on each disk of the other hosts, so none of their chunks can move.
        hosts.run(1, "mkdir /tmp/many; for n in $(seq 30); do head -c 200K /dev/urandom >/tmp/many/$n; done");
        hosts.run(1, "cairn put -r /tmp/many many");
        let compare = format!("{COMPARE}; cairn cat small | cmp - <(head -c 20K /srv/file)");

        hosts.0.power_off("h3");
        hosts.wait_until(1, "[ $(cairn node list | grep -cw dead) = 2 ]");
        hosts.run(1, "cairn server retire h3 | grep 'the layout 1+2; nothing was changed'");
        hosts.run(1, "cairn status | grep 'layout 3+2'; cairn server retire h3 --yes");
        hosts.run(1, &format!("{REDUNDANT}; cairn status | grep 'layout 1+2'; {compare}"));

        for arguments in ["retire h2", "retire h2 --yes"] {
            hosts.refuses(
                1,
                arguments,
                5,
                "loss of one host; add disks or hosts first, or run the command again with --accept-lower-tolerance",
            );
        }
        hosts.run(1, "cairn server retire h2 --accept-lower-tolerance | grep 'from 1+2 to 1+1'");
        hosts.run(1, "active 4; cairn status | grep 'layout 1+2'");
        hosts.run(1, "cairn server retire h2 --yes --accept-lower-tolerance | grep 'stop retired hosts'");
        hosts.0.power_off("h2");
        hosts.run(1, "stop; start --insecure --hosts h1 /mnt/disk{1,2}");
        hosts.run(1, &format!("{REDUNDANT}; active 2; cairn stat file | grep -F 1+1; {compare}"));
        hosts.run(1, "cairn get file - --at unlocked | cmp - /srv/file; cairn fsck --deep");
    });
}
