//! Clusters that grow and shrink. Whenever one is healthy, its files survive what the status says may fail.

use cairn_tests::sample::seeds;
use cairn_tests::scale::sized;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::{COMPARE, Hosts, PUT, REDUNDANT};

const MASTERS: &str = "h1:7001,h2:7001,h3:7001";
const EXPOSED: &str = "cairn ready --redundant 2>&1 | grep 'make 1 file .*unreadable.*cairn recode --exposed'";

/// Starts the servers of hosts with these numbers of `disks`. Later hosts have smaller disks.
fn start_all(hosts: &Hosts, disks: &[u8]) {
    let list = (1..=disks.len()).map(|host| format!("h{host}")).collect::<Vec<_>>().join(",");
    let start = |count| format!("start --config /tmp/server.toml --insecure --hosts {list} /mnt/disk{{1..{count}}}");
    for (host, count) in (1..).zip(disks) {
        hosts.set_masters(host, if disks.len() < 3 { "h1:7001" } else { MASTERS });
        let config = format!("echo 'node.limit = \"{}MiB\"' >/tmp/server.toml", 1200 / u32::from(host));
        hosts.run(host, &format!("{config}; mkdir -p /mnt/disk{{1..{count}}}; {}", start(count)));
    }
    // A new host exits if no master is elected yet, and there is no systemd to restart it.
    for (host, count) in (1..).zip(disks) {
        hosts.wait_until(host, &format!("[ ! -s /tmp/exit ] || {}; grep -q 'started disk1' $LOG", start(count)));
    }
    hosts.wait_until(1, &format!("active {}", disks.iter().sum::<u8>()));
    hosts.run(1, "cairn ready --wait --timeout 150s");
}

/// Waits until the cluster is healthy, powers `host` off, and reads the file.
fn read_without(hosts: &mut Hosts, host: u8) {
    hosts.run(1, REDUNDANT);
    hosts.wait_until(1, "cairn status | grep -z ' healthy.*May fail   any one host'");
    hosts.0.power_off(&format!("h{host}"));
    hosts.wait_until(if host == 1 { 2 } else { 1 }, COMPARE);
}

#[test]
fn grown_cluster_is_degraded_until_its_exposed_files_are_recoded() {
    Hosts::with(3, |hosts| {
        start_all(hosts, &[6]);
        hosts.run(1, &format!("{PUT}; cairn put --layout 1+1 /srv/file mirrored; echo small | cairn put - inline"));
        hosts.run(1, "cairn snapshot create before; stop");
        start_all(hosts, &[6, 1, 1]);
        hosts.wait_until(2, EXPOSED);
        hosts.wait_for_log(1, "Layout     1+2");
        hosts.run(1, "[ $(grep -c 'any one host' $LOG) = 0 ]");
        hosts.run(2, "cairn recode --exposed | grep '^1 file .* recoded to 1+2$'");
        hosts.wait_until(2, "cairn status | grep -z 'free, limited by host h3.*1+1, which was chosen'");
        read_without(hosts, 1);
    });
}

#[test]
#[ignore = "extends grown_cluster_is_degraded_until_its_exposed_files_are_recoded"]
fn shrunk_cluster_is_degraded_until_its_exposed_files_are_recoded() {
    Hosts::with(3, |hosts| {
        start_all(hosts, &[3, 3, 3]);
        hosts.run(1, &format!("{REDUNDANT}; {PUT}"));
        hosts.run(3, r"rm /mnt/disk[23]/cairn-disk.toml; kill -KILL $(grep -oP 'started disk[23] pid=\K\d+' $LOG)");
        for disk in [2, 3] {
            hosts.wait_until(1, &format!("cairn node remove h3-disk{disk} --yes --force"));
        }
        hosts.wait_until(2, EXPOSED);
        hosts.run(2, "cairn recode --exposed | grep '^1 file .* recoded to 3+2$'");
        // The health has a fault for each disk that the server still lists and cannot start.
        hosts.wait_until(1, "cairn status --json | grep server_fault");
        hosts.run(3, "stop; start --config /tmp/server.toml --insecure --hosts h1,h2,h3 /mnt/disk1");
        read_without(hosts, 1);
    });
}

/// The master's unit tests run many more seeds, on simulated nodes.
#[test]
#[ignore = "extends installed_cluster_serves_a_tree_with_each_host_powered_off"]
fn file_of_a_random_cluster_survives_what_may_fail() {
    for seed in seeds("CAIRN_TOLERANCE_SEEDS").unwrap_or(0..sized(1, 4)) {
        let mut random = StdRng::seed_from_u64(seed);
        let count: u8 = random.random_range(3..=4);
        let disks: Vec<u8> =
            (0..count).map(|host| random.random_range(if host == 0 { 2..=5 } else { 1..=2 })).collect();
        let (initial, failing) = (random.random_range(1..count), random.random_range(1..=count));
        Hosts::with(count, |hosts| {
            start_all(hosts, &disks[..initial.into()]);
            hosts.run(1, PUT);
            (1..=initial).rev().for_each(|host| hosts.run(host, "stop"));
            start_all(hosts, &disks);
            hosts.wait_until(1, "cairn recode --exposed && cairn ready --redundant");
            read_without(hosts, failing);
        });
    }
}
