//! The life of a cluster, from one host until none of its first hosts is left. Each step follows the manual's section
//! that its comment names.

use super::{Hosts, REDUNDANT};

const CLIENT: u8 = 6;
/// Writes files until `/tmp/end` exists, and after each reads an earlier one. Each command starts from `cairn.toml`.
/// Only `/tmp/outage` excuses a failed command, and nothing excuses wrong bytes.
const VERIFIER: &str = r"mkdir /tmp/files; cd /tmp/files; count=0
round() {
    head -c 100K /dev/urandom >../new; cairn put ../new $count || return
    mv ../new $((count++)); key=$((RANDOM % count)); cairn cat $key >../read || return
    cmp ../read $key || exit
}
(trap 'touch /tmp/ended' EXIT; until [ -e /tmp/end ]; do round || [ -e /tmp/outage ] || exit; sleep 1; done) \
    >/var/lib/verifier.log 2>&1 </dev/null &";

fn install(hosts: &Hosts, host: u8, list: &str, disks: &str) {
    hosts.run(host, &format!("cairn server install --hosts {list} --security /srv/security --layout 1+2 {disks}"));
}

fn point_client_at(hosts: &Hosts, list: &str) {
    let masters = list.replace(',', ":7001,");
    let config = format!("masters = \"{masters}:7001\"\naccess_key = \"/srv/security/administrator.pem\"");
    hosts.run(CLIENT, &format!("cd /etc/cairn; echo '{config}' >new; mv new cairn.toml"));
}

/// Waits for a whole round of the verifier, and then reads all its files.
#[track_caller]
fn verify(hosts: &Hosts) {
    let round = "next=$(($(ls | wc -l) + 1)); until [ -e $next ]; do [ ! -e /tmp/ended ]; sleep 0.2; done";
    let read = "keys=$(ls); cairn cat $keys | cmp - <(cat $keys)";
    hosts.run(CLIENT, &format!("cd /tmp/files; {round}; rm -f /tmp/outage; {read}"));
}

#[track_caller]
fn settle(hosts: &Hosts, voters: &str) {
    hosts.wait_until(CLIENT, &format!("[ \"$(voters)\" = '{voters}' ]"));
    hosts.run(CLIENT, REDUNDANT);
    verify(hosts);
}

#[test]
fn cluster_outlives_its_hardware() {
    Hosts::with(CLIENT, |hosts| {
        // "Install a cluster"
        hosts.run(CLIENT, "cairn security init /srv/security");
        install(hosts, 1, "h1", "/mnt/disk{1..3}");
        point_client_at(hosts, "h1");
        hosts.run(CLIENT, &format!("{REDUNDANT}; {VERIFIER}"));
        settle(hosts, "h1 h1-disk2 h1-disk3");

        // "Repair a cluster"
        hosts.run(CLIENT, "touch /tmp/outage");
        hosts.run(1, "mv /mnt/disk1 /mnt/failed; mkdir /mnt/disk1");
        hosts.wait_for_log(1, "master \\(was killed\\|exited\\)");
        verify(hosts);
        hosts.run(1, "chown cairn /mnt/disk1; cairn server replace-disk --force /mnt/disk1");
        settle(hosts, "h1 h1-disk2 h1-disk3");

        // "Add a host"
        install(hosts, 2, "h1,h2,h3", "/mnt/disk1");
        install(hosts, 3, "h1,h2,h3", "/mnt/disk1");
        settle(hosts, "h1 h2 h3");

        // "Change the addresses"
        let list = "10.0.0.41,10.0.0.42,10.0.0.43";
        hosts.run(CLIENT, "touch /tmp/outage");
        (1..=3).for_each(|host| hosts.0.power_off(&format!("h{host}")));
        for host in 1..=3 {
            hosts.0.add(&format!("h{host}"), &format!("10.0.0.4{host}"));
            install(hosts, host, list, "");
        }
        point_client_at(hosts, list);
        settle(hosts, &list.replace(',', " "));

        // "Retire a disk or host"
        install(hosts, 4, &format!("{list},h4,10.0.0.35"), "/mnt/disk{1,2}");
        install(hosts, 5, &format!("{list},h4,10.0.0.35"), "/mnt/disk1");
        hosts.wait_until(CLIENT, "active 8");
        hosts.wait_until(CLIENT, "cairn ready --masters h4:7001 --access-key /srv/security/administrator.pem");
        point_client_at(hosts, "h4");
        for host in 1..=3 {
            hosts.run(CLIENT, &format!("{REDUNDANT}; cairn server retire 10.0.0.4{host} --yes"));
            hosts.0.power_off(&format!("h{host}"));
            verify(hosts);
        }
        hosts.run(CLIENT, "touch /tmp/outage");
        (4..=5).for_each(|host| install(hosts, host, "h4,10.0.0.35", ""));
        settle(hosts, "10.0.0.35 h4 h4-disk2");
        hosts.wait_until(CLIENT, "cairn status | grep -z 'May fail   one host other than h4.*share disks: h4-disk1'");
        hosts.run(CLIENT, "touch /tmp/end; until [ -e /tmp/ended ]; do sleep 0.2; done; cairn fsck --deep");
    });
}

/// Stores two more locked versions and a former version, and takes a snapshot.
fn store(hosts: &Hosts, stage: &str) {
    let put = "for key in vault/a vault/a plain plain; do head -c 600K /dev/urandom | cairn put - $key; done";
    hosts.run(CLIENT, &format!("{put}; cairn snapshot create {stage}; bash -e /tmp/describe >/tmp/expected"));
}

/// Asserts that all versions have the ids, times, locks and contents that they had at the last [`store`].
#[track_caller]
fn compare(hosts: &Hosts) {
    hosts.wait_until(CLIENT, "cairn ready");
    hosts.run(CLIENT, "bash -e /tmp/describe | diff /tmp/expected -");
}

const DESCRIBE: &str = r#"cat >/tmp/describe <<'END'
set -o pipefail
cairn versions vault/a --ids; cairn versions plain
for id in $(cairn versions vault/a --ids --json | grep -oP '"version_id":"\K[^"]+'); do
    cairn get vault/a - --version-id $id | md5sum
done
for at in $(cairn versions plain --json | grep -oP '"at":"\K[^"]+') first; do cairn get plain - --at $at | md5sum; done
END"#;

#[test]
fn locked_versions_and_the_history_outlive_their_hardware() {
    let install = |hosts: &Hosts, host: u8, list: &str, disks: &str| {
        hosts.run(host, &format!("cairn server install --hosts {list} --security /srv/security {disks}"));
    };
    let grow = |hosts: &Hosts, disks: u8, layout: &str| {
        hosts.wait_until(CLIENT, &format!("active {disks} && cairn status | grep 'layout {layout}'"));
        hosts.wait_until(CLIENT, "cairn ready --redundant 2>&1 | grep 'former versions unreadable'");
        hosts.wait_until(CLIENT, "cairn recode --exposed");
        hosts.run(CLIENT, REDUNDANT);
        compare(hosts);
    };
    Hosts::with(CLIENT + 1, |hosts| {
        hosts.run(CLIENT, &format!("cairn security init /srv/security; {DESCRIBE}"));
        install(hosts, 1, "h1", "/mnt/disk1");
        point_client_at(hosts, "h1");
        hosts.run(CLIENT, "cairn ready --wait --timeout 150s; cairn versioning vault --compliance 30d --yes");
        store(hosts, "first");

        hosts.run(1, "mkdir /mnt/disk{5,6}");
        install(hosts, 1, "h1", "/mnt/disk{1..6}");
        grow(hosts, 6, "[34]+2");
        store(hosts, "six-disks");

        (2..=3).for_each(|host| install(hosts, host, "h1,h2,h3", "/mnt/disk1"));
        point_client_at(hosts, "h1,h2,h3");
        grow(hosts, 8, "1+2");

        let mut list = vec![1, 2, 3];
        // Only the first four machines have names that resolve.
        let name = |host: &u8| if *host <= 4 { format!("h{host}") } else { format!("10.0.0.3{host}") };
        let names = |list: &[u8]| list.iter().map(name).collect::<Vec<_>>().join(",");
        for (new, disks) in [(4, 9), (5, 4), (7, 4)] {
            list.push(new);
            install(hosts, new, &names(&list), "/mnt/disk1");
            hosts.wait_until(CLIENT, &format!("active {disks} && cairn status | grep 'layout 2+2'"));
            store(hosts, &format!("with-h{new}"));
            let old = list.remove(0);
            point_client_at(hosts, &names(&list));
            hosts.run(CLIENT, &format!("{REDUNDANT}; cairn server retire h{old} --yes"));
            hosts.0.power_off(&format!("h{old}"));
            compare(hosts);
        }
        hosts.wait_until(CLIENT, "cairn status | grep -z ' healthy.*May fail   any one host'");
        hosts.run(CLIENT, "cairn fsck --deep");
        hosts.0.power_off("h4");
        hosts.wait_until(CLIENT, "bash -e /tmp/describe | diff /tmp/expected -");
    });
}
