//! `--disk-sleep` and `--master-disk`.

use std::time::Duration;

use cairn_tests::sleeping_disks::SleepingDisks;

use super::{COMPARE, Hosts, PUT, REDUNDANT};

/// `ages` prints the probe age of each disk that may sleep. `rest N` waits until all are at least N seconds old, so
/// that no such disk has synced for that long.
const AGES: &str = r#"ages() { cairn status --json | grep -oP '"disk_probe_age_s": ?\K\d+' | sort -n; }
rest() { SECONDS=0; until age=$(ages | head -1); [ "${age:-0}" -ge $1 ]; do [ $SECONDS -lt 120 ]; sleep 2; done; }
"#;
/// Gives each disk a device, because masters avoid a shared one. Without these options, the kernel would write to an
/// idle file system by itself.
const MOUNT_IMAGES: &str = "for n in 1 2 3 4; do
    mkfs.ext4 -q -E lazy_itable_init=0,lazy_journal_init=0 /tmp/image$n 1G
    mount -o loop,noatime /tmp/image$n /mnt/disk$n
done";
/// Prints the sectors that the first disk's device has read and written, including everything that was only cached.
const SECTORS: &str =
    "sync -f /mnt/disk1; read -r -a io </sys/dev/block/$(mountpoint -d /mnt/disk1)/stat; echo ${io[2]} ${io[6]}";
const WAKE_TIME: Duration = Duration::from_secs(15);

#[test]
fn disk_without_a_master_gets_no_io_while_idle() {
    Hosts::with(1, |hosts| {
        hosts.set_masters(1, "127.0.0.1:7001");
        hosts.run(1, &format!("{MOUNT_IMAGES}; start --disk-sleep --master-disk=/mnt/disk{{2..4}} /mnt/disk{{1..4}}"));
        // The first disk creates the cluster.
        hosts.wait_until(1, "[ \"$(voters)\" = 'disk2 disk3 disk4' ] && [ -e /mnt/disk1/master.removed ]");
        hosts.run(1, &format!("{AGES}{REDUNDANT}; {PUT}; rest 12; ({SECTORS}) >/tmp/before"));
        // Nor do changes of the metadata and elections concern the disk. Every periodic task runs within 20 s.
        hosts.run(1, "cairn ls; cairn mv file moved; cairn mv moved file");
        let ids = r"cairn master list | grep -oP '^\W*\K\d+' | head -2";
        hosts.run(1, &format!("ids=$({ids}); [ \"$ids\" ]; for id in $ids; do cairn master transfer-leader $id; done"));
        hosts.run(1, &format!("{AGES}rest $(($(ages) + 20)); ({SECTORS}) | diff /tmp/before -"));
        hosts.run(1, "cairn status | grep 'Disk sleep on 1 node; the oldest probe, of disk1, was .* ago'");
        hosts.run(1, &format!("{REDUNDANT}; {COMPARE}"));
    });
}

#[test]
fn disks_that_take_15_s_to_wake_serve_cp_and_cat() {
    let mut disks = SleepingDisks::new("/mnt/disk[456]/*", WAKE_TIME);
    Hosts::with(1, |hosts| {
        hosts.set_masters(1, "127.0.0.1:7001");
        let preload = format!("export LD_PRELOAD={}", disks.library().display());
        hosts.run(1, &format!("mkdir /mnt/disk{{5,6}}; {preload}; start --disk-sleep --layout 4+2 /mnt/disk{{1..6}}"));
        hosts.run(1, &format!("{REDUNDANT}; head -c 8M /dev/urandom >/srv/file; mkdir /mnt/blobs"));
        for command in ["cp /srv/file /mnt/blobs/file", "cat /mnt/blobs/file | cmp - /srv/file"] {
            hosts.run(1, &format!("{AGES}cairn mount --daemon --log-file /var/lib/mount.log /mnt/blobs; rest 6"));
            disks.spin_down();
            // The duration shows that the command has met sleeping disks.
            hosts.run(1, &format!("SECONDS=0; {command}; [ $SECONDS -ge 10 ]; cairn umount /mnt/blobs"));
        }
        hosts.run(1, &format!("{REDUNDANT}; cairn heal status --json | grep -E '\"rebuilt_chunks\": ?0'"));
        hosts.run(1, "! grep -E 'is offline|restarting|disk[456].*(NODE_STATE_DEAD|a disk sync took)' $LOG");
    });
}

#[test]
#[ignore = "extends disks_that_take_15_s_to_wake_serve_cp_and_cat"]
fn probe_finds_a_sleeping_disk_that_never_wakes() {
    let mut disks = SleepingDisks::new("/mnt/disk4/*", Duration::from_hours(1));
    Hosts::with(1, |hosts| {
        hosts.set_masters(1, "127.0.0.1:7001");
        let variables = format!("LD_PRELOAD={} CAIRN_SERVER_DISK_PROBE_INTERVAL=5s", disks.library().display());
        hosts.run(1, &format!("(export {variables}; start --disk-sleep /mnt/disk{{1..4}}); {REDUNDANT}"));
        disks.spin_down();
        hosts.wait_for_log(1, "disk4.*the disk has not responded for 30 s");
        hosts.wait_until(1, "cairn status | grep 'unreachable nodes: disk4'");
    });
}

#[test]
fn ready_wakes_the_disks_and_fails_for_one_that_hangs() {
    let mut disks = SleepingDisks::new("/mnt/disk4/*", Duration::from_hours(1));
    Hosts::with(1, |hosts| {
        hosts.set_masters(1, "127.0.0.1:7001");
        let preload = format!("export LD_PRELOAD={}", disks.library().display());
        hosts.run(1, &format!("({preload}; start --disk-sleep /mnt/disk{{1..4}}); {REDUNDANT}"));
        let ready = "cairn ready --redundant --accept-no-tolerance";
        // The status leaves the disk alone, or its probe would not age.
        hosts.run(1, &format!("{AGES}rest 6; {ready}; until [ $(ages) -lt 6 ]; do sleep 0.2; done; rest 6"));
        disks.spin_down();
        hosts.run(1, &format!("if {ready}; then false; else [ $? = 5 ]; fi"));
        hosts.wait_for_log(1, "disk4.*the disk has not responded for 30 s");
    });
}
