//! Automatic backups, `cairn server recover`, and the return of the masters that it has replaced.

use super::{COMPARE, Hosts, PUT, REDUNDANT};

/// The arguments of a cluster whose only master is on `h1`.
const PAIR: &str = "--hosts h1,h2 --insecure /mnt/disk1";
const ACCEPT: &str = "cairn orphans adopt --all; cairn orphans delete --yes --force";

/// Starts two hosts, and stores a file after each has a backup.
fn with_pair(test: impl FnOnce(&mut Hosts) + Send) {
    Hosts::with(2, |hosts| {
        for host in [1, 2] {
            hosts.set_masters(host, "h1:7001,h2:7001");
            hosts.run(host, &format!("start {PAIR}"));
        }
        hosts.wait_until(2, "cairn status | grep 'Metadata backups: h1 (1 disk.*h2 (1 disk'");
        hosts.run(2, &format!("{REDUNDANT}; {PUT}"));
        test(hosts);
    });
}

/// Starts the recovered `h2`, and renames the file, which only the new master then knows.
fn resume(hosts: &Hosts) {
    hosts.run(2, &format!("start {PAIR}"));
    hosts.wait_until(2, "cairn node list | grep 'h2-disk1.* active '");
    hosts.run(2, &format!("{ACCEPT}; {COMPARE}; cairn mv file renamed"));
}

fn assert_first_host_rejoins(hosts: &Hosts) {
    hosts.wait_until(1, "[ -e /mnt/disk1/master.removed ] && active 2");
    hosts.run(1, &format!("cairn cat renamed | cmp - /srv/file; {REDUNDANT}; {PUT}; {COMPARE}"));
}

#[test]
fn second_host_recovers_from_its_backup_and_the_first_returns() {
    with_pair(|hosts| {
        let recover = format!("recover --yes {PAIR}");
        hosts.refuses(2, &recover, 1, "the masters have a quorum");
        hosts.run(1, "stop KILL");
        hosts.refuses(2, &recover, 1, "stop this host's server first");
        hosts.run(2, "stop; mv /mnt/disk1/backups /tmp");
        hosts.refuses(2, &recover, 3, "no intact master and no backup");
        hosts.run(2, "cp -a /tmp/backups /mnt/disk1; truncate -s -100 /mnt/disk1/backups/*");
        hosts.refuses(2, &recover, 3, "the backup is damaged");
        hosts.refuses(2, &format!("{recover} --backup /srv/file"), 1, "not a master backup");
        hosts.run(
            2,
            &format!("cp /tmp/backups/* /mnt/disk1/backups; cairn server recover {PAIR}; [ ! -e /mnt/disk1/master ]"),
        );
        let started = "[ -e /mnt/disk1/recovery/backup/identity.toml ] || ! kill -0 $!";
        hosts.run(
            2,
            &format!("cairn server {recover} & until {started}; do sleep 0.01; done; kill -KILL $! || true; wait"),
        );
        hosts.run(
            2,
            &format!("TMPDIR=/absent cairn server {recover}; cairn server {recover}; [ ! -e /mnt/disk1/recovery ]"),
        );
        resume(hosts);
        hosts.run(1, &format!("start {PAIR}"));
        assert_first_host_rejoins(hosts);
    });
}

#[test]
#[ignore = "extends second_host_recovers_from_its_backup_and_the_first_returns"]
fn cut_off_master_stops_after_a_recovery_from_an_outside_backup() {
    with_pair(|hosts| {
        hosts.run(2, "echo small | cairn put - small; cairn master backup /srv/outside; stop");
        hosts.run(1, "ip link set eth0 down");
        hosts.run(2, "start --base-port 8000 /mnt/disk2");
        hosts.wait_until(2, "cairn master backup /srv/foreign --masters 127.0.0.1:8001");
        hosts.run(2, "stop");
        hosts.refuses(2, &format!("recover --yes --backup /srv/foreign {PAIR}"), 2, "another cluster");
        hosts.run(2, &format!("cairn server recover --yes --json --backup /srv/outside {PAIR} | grep '\"files\":2'"));
        resume(hosts);
        hosts.run(1, "ip link set eth0 up");
        assert_first_host_rejoins(hosts);
        hosts.run(1, "cairn cat small");
    });
}

#[test]
#[ignore = "extends second_host_recovers_from_its_backup_and_the_first_returns"]
fn old_majority_stays_stopped_when_its_disks_return() {
    Hosts::with(1, |hosts| {
        hosts.set_masters(1, "127.0.0.1:7001");
        hosts.run(1, "for disk in /mnt/disk?; do mount -t tmpfs disk $disk; done; start /mnt/disk{1..4}");
        hosts.wait_until(1, "ls /mnt/disk{1..3}/master /mnt/disk4/backups/*");
        hosts.run(1, &format!("{REDUNDANT}; {PUT}; stop"));
        hosts.refuses(1, "recover --yes /mnt/disk{1..4}", 1, "the masters have a quorum");
        hosts.run(1, "for disk in /mnt/disk{1,2}; do mount -t tmpfs empty $disk; done");
        hosts.run(1, "cairn server recover /mnt/disk{1..4} | grep 'surviving master in /mnt/disk3/master'");
        hosts.run(1, "truncate -s 10 /mnt/disk3/master/state/*/MANIFEST-*");
        hosts.run(1, "cairn server recover --yes /mnt/disk{1..4} | grep -z 'of the backup.*orphans delete --yes'");
        hosts.run(1, "umount /mnt/disk{1,2}; start /mnt/disk{1..4}");
        hosts.wait_until(1, "ls /mnt/disk{1,2}/master.removed && active 4");
        hosts.run(1, &format!("{ACCEPT}; {COMPARE}; {REDUNDANT}; {PUT}"));
    });
}

#[test]
#[ignore = "extends second_host_recovers_from_its_backup_and_the_first_returns"]
fn host_that_is_replaced_before_the_recovery_waits_for_it() {
    with_pair(|hosts| {
        hosts.run(1, &format!("stop; rm -r /mnt/disk1/*; cairn server replace-disk --force /mnt/disk1; start {PAIR}"));
        hosts.wait_for_log(1, "cairn server recover");
        hosts.refuses(1, &format!("recover --yes {PAIR}"), 1, "on a host that still has a disk");
        hosts.run(2, &format!("stop; cairn server recover --yes {PAIR}; start {PAIR}"));
        hosts.wait_until(2, "active 2");
        hosts.run(2, &format!("{ACCEPT}; {COMPARE}; {REDUNDANT}; {PUT}"));
    });
}

#[test]
fn small_files_survive_the_disk_of_the_only_master() {
    const INLINE: &str = "inline() { cairn stat $1 | grep -i inline; }";
    Hosts::with(1, |hosts| {
        hosts.set_masters(1, "127.0.0.1:7001");
        hosts.run(1, "for disk in /mnt/disk{1,2}; do mount -t tmpfs disk $disk; done; start /mnt/disk1");
        // Chunks on the master's own disk would protect nothing.
        hosts.wait_until(1, &format!("{INLINE}; echo earlier | cairn put - earlier && inline earlier"));
        hosts.run(1, "stop; start /mnt/disk{1,2}");
        hosts.wait_until(1, "ls /mnt/disk2/backups/*.backup && cairn status --json | grep -F '\"layout\":\"1+1\"'");
        hosts.run(
            1,
            "echo put | cairn put - put; mkdir /srv/m; cairn mount /srv/m --daemon
            echo one >/srv/m/log; echo two >>/srv/m/log; ln -s log /srv/m/link; cairn umount /srv/m
            stop KILL; find /mnt/disk1 -mindepth 1 -delete
            cairn server recover --yes /mnt/disk{1,2}; start /mnt/disk{1,2}",
        );
        hosts.wait_until(1, "active 1");
        hosts.run(
            1,
            &format!("{ACCEPT}; [ \"$(cairn cat earlier put log link | xargs)\" = 'earlier put one two log' ]"),
        );
    });
}

#[test]
fn second_recovery_replaces_the_masters_of_an_unaccepted_one() {
    const TRIO: &str = "--hosts h1,h2,h3 --insecure /mnt/disk1";
    Hosts::with(3, |hosts| {
        let on_all = |script: &str| (1..=3).for_each(|host| hosts.run(host, script));
        (1..=3).for_each(|host| hosts.set_masters(host, "h1:7001,h2:7001,h3:7001"));
        on_all(&format!("start {TRIO}"));
        hosts.run(1, &format!("{REDUNDANT}; cairn master backup /srv/old; : | cairn put - newer"));
        hosts.run(1, "cairn master backup /srv/new");
        on_all("stop; rm -r /mnt/disk1/master");
        hosts.run(1, &format!("cairn server recover --yes --backup /srv/old {TRIO}"));
        on_all(&format!("start {TRIO}"));
        hosts.wait_until(1, "[ \"$(voters)\" = 'h1 h2 h3' ]");
        on_all("stop");
        hosts.run(1, &format!("cairn server recover --yes --backup /srv/new {TRIO}"));
        on_all(&format!("start {TRIO}"));
        for host in [2, 3] {
            hosts.wait_until(host, &format!("cairn ls --masters h{host}:7001 | grep newer"));
        }
    });
}

#[test]
fn backups_rotate_and_a_failure_is_in_the_status() {
    Hosts::with(1, |hosts| {
        hosts.set_masters(1, "127.0.0.1:7001");
        hosts.run(
            1,
            "echo 'master.backup = { every = \"1s\", keep = 2 }' >/tmp/config; start --config /tmp/config /mnt/disk1",
        );
        hosts.wait_until(1, "[ $(grep -c 'wrote a backup' $LOG) -gt 2 ] && [ $(ls /mnt/disk1/backups | wc -l) = 2 ]");
        let metrics = "curl -s --noproxy '*' http://127.0.0.1:7091/metrics";
        hosts.wait_until(1, &format!("{metrics} | grep '^cairn_master_backup_timestamp_seconds [1-9]'"));
        hosts.run(1, "mount -t tmpfs -o ro none /mnt/disk1/backups");
        hosts.wait_until(1, "[ $(cairn status | grep -c -e 'automatic backup.*Read-only' -e 'backups: .*none') = 2 ]");
        hosts.run(1, "umount -l /mnt/disk1/backups");
        hosts.wait_until(1, "cairn status --json | grep -F '\"failing_jobs\":[]'");
    });
}
