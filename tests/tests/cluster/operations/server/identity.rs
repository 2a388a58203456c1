//! Hosts whose addresses change, and disks that are moved or copied.

use super::{COMPARE, Hosts, PUT, REDUNDANT};

const START: &str = "start --insecure --hosts h1,h2,h3";

/// Runs `test` on the hosts 1 to 3, which have one disk each and store a file. Host 4 is their client.
fn with_three_hosts(test: impl FnOnce(&Hosts) + Send) {
    Hosts::with(4, |hosts| {
        for host in 1..=3 {
            hosts.run(host, &format!("{START} /mnt/disk1"));
        }
        hosts.set_masters(4, "h1:7001,h2:7001,h3:7001");
        hosts.wait_until(4, "active 3 && [ $(cairn master list | grep -cw voter) = 3 ]");
        hosts.run(4, &format!("{REDUNDANT}; {PUT}; {REDUNDANT}"));
        test(hosts);
    });
}

#[test]
fn all_addresses_change_at_once_and_then_one() {
    with_three_hosts(|hosts| {
        let renumber = |host, last: u8| {
            hosts.run(host, &format!("stop; ip address flush dev eth0; ip address add 10.0.0.{last}/24 dev eth0"));
        };
        // The first host takes the address of the second.
        for (host, last) in [(3, 63), (2, 62), (1, 32)] {
            renumber(host, last);
        }
        hosts.run(4, "ip neighbour flush all");
        hosts.refuses(1, "/mnt/disk1", 2, "pass --hosts");
        for host in 1..=3 {
            hosts.run(host, "start --insecure --hosts 10.0.0.63,h2,10.0.0.62 /mnt/disk1");
        }
        hosts.set_masters(4, "h2:7001,10.0.0.62:7001");
        hosts.wait_until(4, "[ $(cairn master list | grep -cE '(h2|10.0.0.6.):7001') = 3 ] && active 3");
        hosts.run(4, &format!("{REDUNDANT}; {COMPARE}; cairn node list | grep 'h1-disk1.*h2:7011'"));

        renumber(3, 73);
        hosts.refuses(3, "--insecure --hosts h2,10.0.0.62 --host h2 /mnt/disk1", 1, "also runs as host h2");
        hosts.run(3, "start --insecure --hosts h2,10.0.0.62,10.0.0.73 /mnt/disk1");
        hosts.wait_until(4, "cairn master list | grep 10.0.0.73:7001");
        hosts.run(4, &format!("{REDUNDANT}; {PUT}; {COMPARE}"));
    });
}

#[test]
fn copies_are_refused_and_a_moved_disk_joins_with_its_data() {
    with_three_hosts(|hosts| {
        hosts.run(3, &format!("stop; cp -a /mnt/disk1 /srv/copy; {START} /mnt/disk1"));
        hosts.run(4, REDUNDANT);
        hosts.refuses(4, "--insecure --hosts h1,h2,h4 /srv/copy", 2, "a copy of those of host \"h3\"");
        hosts.refuses(4, "--insecure --hosts h1,h2,h3 --host h3 /srv/copy", 2, "running at h3:7011");
        hosts.refuses(2, "install --insecure --hosts h1,h2,h3 /mnt/disk1 /srv/copy", 2, "running at h3:7011");
        // The master refuses too, for a server that cannot reach the others at its start.
        let master = "cairn master --config /srv/master.toml 2>&1 | grep 'copy of that of the master at h3:7001'";
        let edit = "s,/mnt/disk1,/srv/copy,; s/10.0.0.33/10.0.0.34/; s/h3:/h4:/g";
        hosts.run(3, &format!("sed '{edit}' /mnt/disk1/run/master.toml >/srv/master.toml"));
        hosts.run(4, master);
        hosts.run(3, "stop; mv /mnt/disk1 /srv/moved");
        hosts.run(4, master);

        hosts.run(2, &format!("stop; {START} /mnt/disk1 /srv/moved"));
        hosts.wait_until(4, "cairn node list | grep 'h2-disk2.*h2:7012' && active 3");
        hosts.run(4, "[ $(cairn node list | grep -c -e -disk) = 3 ]; [ -z \"$(cairn node list --json | grep h3)\" ]");
        hosts.run(4, &format!("{COMPARE}; cairn fsck --deep"));
        hosts.refuses(2, "install --insecure --hosts h1,h2 /mnt/disk1 /srv/{moved,copy}", 2, "copies of one disk");
    });
}
