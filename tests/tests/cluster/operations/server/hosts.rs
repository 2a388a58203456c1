//! Clusters of several hosts.

use cairn_tests::binary::workspace_root;
use cairn_tests::fuse;

use super::{COMPARE, Hosts, PUT, REDUNDANT};

const MASTERS: &str = "h1:7001,h2:7001,h3:7001";
const THREE_VOTERS: &str = "[ $(cairn master list | grep -cw voter) = 3 ]";
/// A tree of source files of many sizes.
const TREE: &str = "codec";

#[test]
fn installed_cluster_serves_a_tree_with_each_host_powered_off() {
    if !fuse::is_usable() {
        return;
    }
    Hosts::with(4, |hosts| {
        let cluster = format!("--masters {MASTERS} --access-key /srv/security/administrator.pem");
        let mount = format!("cairn mount /mnt/disk1 -o directories --daemon --log-file /var/lib/mount.log {cluster}");
        let redundant = format!("{REDUNDANT} {cluster}");
        // These are all commands from the installed package to a mount.
        hosts.run(4, "cairn security init /srv/security");
        for host in [3, 1, 2] {
            hosts.run(host, "cairn server install --hosts h1,h2,h3 --security /srv/security /mnt/disk{1..4}");
        }
        hosts.run(4, &redundant);
        hosts.run(4, &mount);

        hosts.wait_for_log(1, "3 hosts, 12 disks, 3 masters");
        hosts.wait_for_log(1, "May fail   any one host");
        hosts.run(1, "grep 'Layout     4+2' $LOG; [ ! -e /etc/cairn/security/authority.pem ]");
        hosts.run(4, "curl -sf --noproxy '*' http://h2:7091/readyz >/dev/null");
        hosts.0.share(&workspace_root().join(TREE));
        hosts.run(4, "cp -r /srv/codec /tmp/tree; cp /bin/bash /tmp/tree; cp -r /tmp/tree /mnt/disk1");
        for host in 1..=3 {
            hosts.run(4, &format!("cairn umount /mnt/disk1; {redundant}"));
            hosts.0.power_off(&format!("h{host}"));
            hosts.run(4, &format!("{mount}; diff -r /tmp/tree /mnt/disk1/tree"));
            hosts.run(4, &format!("tee {{/tmp,/mnt/disk1}}/tree/without-{host} </bin/bash >/dev/null"));
            hosts.boot(host);
            hosts.run(host, "systemctl start cairn-server");
        }
    });
}

#[test]
fn hosts_must_agree_at_first_and_later_start_alone() {
    const ARGUMENTS: &str = "--insecure --hosts 10.0.0.31,10.0.0.32 /mnt/disk1";
    Hosts::with(2, |hosts| {
        hosts.run(1, &format!("start {ARGUMENTS}"));
        hosts.wait_for_log(1, "waiting for 10.0.0.32");
        hosts.refuses(2, "--insecure --hosts 10.0.0.32,10.0.0.31 /mnt/disk1", 1, "disagrees about the list");
        hosts.run(2, &format!("start {ARGUMENTS}"));
        hosts.wait_for_log(2, "2 hosts, 2 disks, 1 master");
        hosts.set_masters(1, "h1:7001");
        hosts.run(1, PUT);

        hosts.run(2, "stop");
        hosts.run(2, "mv /mnt/disk1 /mnt/away; mkdir /mnt/disk1");
        hosts.refuses(2, ARGUMENTS, 1, "their disks are missing");
        hosts.run(2, "rmdir /mnt/disk1");
        hosts.run(1, &format!("stop; start {ARGUMENTS}"));
        hosts.wait_until(1, COMPARE);
    });
}

#[test]
#[ignore = "extends grown_cluster_is_degraded_until_its_exposed_files_are_recoded"]
fn one_host_grows_to_three_and_replaces_the_disk_of_a_master() {
    Hosts::with(3, |hosts| {
        hosts.set_masters(1, "127.0.0.1:7001");
        hosts.run(1, "start /mnt/disk{1,2}");
        hosts.wait_for_log(1, "1 host, 2 disks");
        hosts.run(1, &format!("{PUT}; stop"));
        // Debian resolves a host's own name to loopback.
        hosts.run(2, "sed -i s/10.0.0.32/127.0.1.1/ /etc/hosts");
        let start = "start --insecure --hosts h1,h2,h3 /mnt/disk{1,2}";
        hosts.set_masters(3, MASTERS);
        hosts.run(3, start);
        hosts.run(1, start);
        hosts.wait_for_log(3, "2 hosts, 4 disks, 3 masters");
        hosts.run(2, start);
        hosts.run(3, &format!("{REDUNDANT}; {THREE_VOTERS}"));
        hosts.wait_for_log(1, "3 hosts, 6 disks, 3 masters");
        hosts.wait_for_log(1, "Layout     3+2");
        hosts.run(3, REDUNDANT);

        hosts.run(1, "mv /mnt/disk1 /mnt/failed; mkdir /mnt/disk1");
        hosts.wait_for_log(1, "cannot start disk1: refusing /mnt/disk1");
        hosts.run(1, "[ -z \"$(ls /mnt/disk1)\" ]; cairn server replace-disk --force /mnt/disk1");
        hosts.run(3, &format!("{REDUNDANT}; {THREE_VOTERS}"));
        hosts.wait_for_log(1, "removed master 1,");
        hosts.wait_for_log(1, "which disk1 has replaced");
        hosts.0.power_off("h2");
        hosts.run(3, &format!("{COMPARE}; {PUT}; {COMPARE}"));
    });
}

#[test]
#[ignore = "extends cluster_outlives_its_hardware"]
fn host_without_a_master_serves_clients_while_one_master_hangs() {
    Hosts::with(4, |hosts| {
        let start = "start --security /srv/security /mnt/disk1 --hosts h1,h2,h3";
        let key = "--access-key /srv/security/administrator.pem";
        hosts.run(4, "cairn security init /srv/security");
        (1..=3).for_each(|host| hosts.run(host, start));
        hosts.run(4, &format!("{REDUNDANT} --masters {MASTERS} {key}; {start},h4"));
        hosts.set_masters(4, "h4:7001");
        let master = "$(sed -n 's/.*started master pid=//p' $LOG | tail -1)";
        for host in [2, 3, 1] {
            hosts.run(4, &format!("{REDUNDANT} {key}"));
            hosts.run(host, &format!("kill -STOP {master}"));
            hosts.run(4, &format!("{PUT} {key}"));
            hosts.run(host, &format!("kill -CONT {master}"));
        }
    });
}

#[test]
fn hosts_with_ipv6_names_meet_although_their_own_names_are_loopback() {
    Hosts::with(2, |hosts| {
        for (own, other) in [(1, 2), (2, 1)] {
            hosts.run(own, &format!("ip address add fd00::{own}/64 dev eth0 nodad"));
            hosts.run(own, &format!("printf '%s\\n' '127.0.1.1 h{own}' 'fd00::{other} h{other}' >/etc/hosts"));
            hosts.run(own, "start --insecure --hosts h1,h2 /mnt/disk1");
        }
        hosts.set_masters(2, "h1:7001");
        hosts.wait_for_log(2, "2 hosts, 2 disks");
        hosts.run(2, &format!("{PUT}; {COMPARE}"));
    });
}
