//! The status reports cut and slow links, and facts that it lacks. A distant host is monitored like a near one.

use cairn_proto::transport::SUPPORTED_ROUND_TRIP;

use super::{COMPARE, Hosts, PUT, REDUNDANT};

const SERVERS: [u8; 3] = [1, 2, 3];
/// The host that runs the commands. It has no server.
const CLIENT: u8 = 4;
const START: &str = "start --insecure --hosts h1,h2,h3 /mnt/disk1";

/// Returns a script that succeeds if the cluster is not redundant, and has a problem of this `kind`.
fn blocked_by(kind: &str) -> String {
    format!("{{ cairn ready --redundant --json >/tmp/ready; [ $? = 5 ]; }} && grep {kind} /tmp/ready")
}

/// Starts three servers with one small disk each, and stores a file.
fn start(hosts: &Hosts) {
    for host in SERVERS {
        hosts.run(host, &format!("mount -t tmpfs -o size=1G disk /mnt/disk1; {START}"));
    }
    hosts.set_masters(CLIENT, "h1:7001,h2:7001,h3:7001");
    hosts.wait_until(CLIENT, "active 3 && [ \"$(voters)\" = 'h1 h2 h3' ]");
    hosts.run(CLIENT, &format!("{REDUNDANT}; {PUT}"));
}

/// Waits until the status matches `pattern`, across lines, while the master of `h1` is elected.
#[track_caller]
fn wait_for_status(hosts: &Hosts, pattern: &str) {
    let elect = r"cairn master transfer-leader $(cairn master list | grep -oP '\d+(?= +h1 )')";
    hosts.wait_until(CLIENT, &format!("{elect} && cairn status | grep -z '{pattern}'"));
}

#[test]
fn hosts_that_cannot_reach_each_other_are_named_until_the_link_works() {
    Hosts::with(CLIENT, |hosts| {
        start(hosts);
        wait_for_status(hosts, " healthy");
        hosts.cut(2, 3);
        wait_for_status(hosts, "May fail   unknown.*each other: h2 to h3 (port 7001 7011: .*, h3 to h2 ");
        hosts.wait_until(CLIENT, &blocked_by("links_down"));

        // A firewall that refuses only new connections to a node stops the rebuilds that read from it.
        hosts.set_firewall(3, "ip saddr h2 tcp dport 7011 tcp flags syn reject with tcp reset");
        wait_for_status(hosts, "each other: h2 to h3 (port 7011: Connection refused[^;,]*; ");
        hosts.wait_until(CLIENT, &blocked_by("links_down"));

        // The links of a client do not change the cluster's health.
        hosts.set_firewall(3, &format!("ip saddr h{CLIENT} tcp dport 7011 drop"));
        wait_for_status(hosts, " healthy.*this machine cannot connect to h3:7011, so");
        hosts.set_firewall(3, "");
        hosts.run(CLIENT, REDUNDANT);
        hosts.0.power_off("h1");
        hosts.wait_until(CLIENT, COMPARE);
    });
}

#[test]
fn distant_master_is_monitored_and_forms_a_quorum() {
    Hosts::with(CLIENT, |hosts| {
        let _link = hosts.0.delay("h3", SUPPORTED_ROUND_TRIP / 5);
        start(hosts);
        wait_for_status(hosts, "May fail   any one host");
        hosts.run(3, "cat /dev/zero >/mnt/disk1/other || true");
        wait_for_status(hosts, " degraded.*h3  *active  *h3:7001  *[0-9].*Attention: h3 has [^;]* free on ");
        hosts.run(3, "rm /mnt/disk1/other");
        hosts.run(CLIENT, REDUNDANT);
        hosts.0.power_off("h1");
        hosts.wait_until(CLIENT, &format!("{COMPARE} && cairn put /srv/file again"));
    });
}

#[test]
#[ignore = "extends distant_master_is_monitored_and_forms_a_quorum"]
fn masters_at_the_supported_distance_keep_their_lease_and_store_files() {
    Hosts::with(CLIENT, |hosts| {
        start(hosts);
        let _links = SERVERS.map(|host| hosts.0.delay(&format!("h{host}"), SUPPORTED_ROUND_TRIP / 2));
        let put = "head -c 20000 /dev/urandom >/srv/file; cairn put /srv/file $RANDOM$$; cairn put /srv/file file";
        hosts.wait_until(CLIENT, put);
        let epoch = r#"$(cairn master leader --json | grep -o '"epoch":[0-9]*')"#;
        hosts.run(CLIENT, &format!("before={epoch}; {put}; {COMPARE}; [ $before = {epoch} ]"));
    });
}

#[test]
#[ignore = "extends distant_master_is_monitored_and_forms_a_quorum"]
fn new_client_reaches_one_distant_host_among_near_ones() {
    Hosts::with(CLIENT, |hosts| {
        start(hosts);
        wait_for_status(hosts, " healthy");
        let _link = hosts.0.delay("h3", SUPPORTED_ROUND_TRIP * 9 / 10);
        wait_for_status(hosts, "May fail   any one host");
        hosts.run(CLIENT, "cairn status >/tmp/status; ! grep 'this machine cannot connect' /tmp/status");
        hosts.run(CLIENT, "cairn put /srv/file distant; cairn stat distant >/tmp/stat; ! grep missing /tmp/stat");
    });
}

#[test]
#[ignore = "extends distant_master_is_monitored_and_forms_a_quorum"]
fn master_beyond_the_supported_distance_is_named_until_it_is_near() {
    Hosts::with(CLIENT, |hosts| {
        start(hosts);
        wait_for_status(hosts, " healthy");
        let link = hosts.0.delay("h3", SUPPORTED_ROUND_TRIP * 7 / 5);
        wait_for_status(hosts, "too far apart: [^;]*to h3 ([0-9]* ms).*a round trip of 2000 ms");
        hosts.wait_until(CLIENT, &blocked_by("links_slow"));
        drop(link);
        wait_for_status(hosts, " healthy");
        hosts.run(CLIENT, COMPARE);
    });
}

#[test]
fn server_that_stops_reporting_is_unknown_until_it_is_restarted() {
    Hosts::with(1, |hosts| {
        hosts.set_masters(1, "127.0.0.1:7001");
        hosts.run(1, "for disk in /mnt/disk[1-3]; do mount -t tmpfs disk $disk; done; start /mnt/disk[1-3]");
        hosts.wait_until(1, "cairn status | grep -z ' healthy.*/mnt/disk1.*/mnt/disk2.*/mnt/disk3'");
        hosts.run(1, &format!("{PUT}; kill -STOP $(</tmp/pid)"));
        let fact = r#""unknown_facts":\[{"fact":"server_report","of":"127.0.0.1","earlier_release":false}"#;
        hosts.wait_until(1, &format!("{{ sleep 2; cairn status --json; }} | grep '{fact}'"));
        hosts.run(1, "cairn status | grep -z ' degraded.*unknown faults .*: 127.0.0.1;.*restart cairn server'");
        hosts.wait_until(1, &blocked_by("facts_unknown"));
        hosts.run(1, "stop KILL");
        hosts.wait_until(1, "! ls -l /proc/[0-9]*/exe | grep -q cairn");
        hosts.run(1, "start /mnt/disk[1-3]");
        hosts.wait_until(1, "cairn status | grep -z ' healthy'");
        hosts.run(1, COMPARE);
    });
}
