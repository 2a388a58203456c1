//! Goal: masters stay reachable by host name when the names resolve to new addresses.

use std::net::TcpListener;
use std::time::{Duration, Instant};

use cairn_tests::bare_cluster::{BareCluster, DaemonMode};
use cairn_tests::binary::cairn_binary;
use cairn_tests::private_hosts::PrivateHosts;
use cairn_tests::value_load::ValueLoad;
use cairn_tests::{ForegroundDaemon, wait};

const CLIENTS: u64 = 4;
const MASTERS: u8 = 3;
/// Host name that resolves to all masters.
const GROUP: &str = "masters.cairn.test";
/// Time allowed for service to resume after an address change.
const SERVICE_LIMIT: Duration = Duration::from_secs(15);
const COMMAND_DEADLINE: Duration = Duration::from_secs(30);

/// The last byte of each master's current address.
type HostBytes = [u8; MASTERS as usize];

#[test]
fn clients_and_masters_follow_dns_changes() {
    PrivateHosts::with(|hosts| {
        let port = free_port();
        let mut host_bytes: HostBytes = [1, 2, 3];
        hosts.set(&host_entries(host_bytes));
        let member = |id: u64| (id, format!("{}:{port}", own_name(id)));
        let listen = |id: u64, host_bytes: HostBytes| {
            format!("{}:{port}", address(host_bytes[usize::try_from(id - 1).unwrap()]))
        };
        let ids = 1..=u64::from(MASTERS);
        let listening: Vec<_> = ids.clone().map(|id| (id, listen(id, host_bytes))).collect();
        let members = ids.clone().map(member).collect();
        let mut cluster = BareCluster::with_members(members, &listening, "1+0", DaemonMode::Cairn);
        cluster.start_all();
        let group = format!("{GROUP}:{port}");
        let load = ValueLoad::start(vec![group.clone()], CLIENTS);
        load.warm_up();
        for id in ids {
            load.responses().require_load(Duration::from_secs(1));
            cluster.kill(&format!("master-{id}"));
            host_bytes[usize::try_from(id - 1).unwrap()] += 10;
            hosts.set(&host_entries(host_bytes));
            cluster.set_listen(id, &listen(id, host_bytes));
            let moved_at = Instant::now();
            cluster.start(&format!("master-{id}"));
            // After the second move, no majority remains at the original addresses.
            println!("master {id} moved: served after {:?}", load.wait_for_recovery(moved_at, SERVICE_LIMIT));
            load.wait_for_responses(300);
        }
        let key = load.current_keys().pick();
        load.end().check();
        check_command_waits_for_dns_change(hosts, &cluster, &group, key.as_str(), host_bytes);
    });
}

/// Checks that a new client, which knows only the host name, retries until the name resolves to the masters.
fn check_command_waits_for_dns_change(
    hosts: &PrivateHosts,
    cluster: &BareCluster,
    group: &str,
    key: &str,
    host_bytes: HostBytes,
) {
    let nowhere = host_bytes.map(|host_byte| host_byte + 10);
    hosts.set(&host_entries(nowhere));
    let log = cluster.root().join("command.log");
    let mut command = ForegroundDaemon::spawn(&cairn_binary(), &["kv", "get", "--masters", group, key], &log);
    wait::until_true("the command reports that it found no master", COMMAND_DEADLINE, || {
        assert_eq!(
            command.exit_status(),
            None,
            "inconclusive: the command exited before the address changed: {}",
            command.read_log()
        );
        command.read_log().contains("elected master yet")
    });
    hosts.set(&host_entries(host_bytes));
    let status = command.wait_for_exit(COMMAND_DEADLINE);
    assert!(status.success(), "{status}: {}", command.read_log());
}

fn own_name(id: u64) -> String {
    format!("master-{id}.cairn.test")
}

fn address(host_byte: u8) -> String {
    format!("127.77.0.{host_byte}")
}

/// Returns the host entries: one name per master, and [`GROUP`] for all of them.
fn host_entries(host_bytes: HostBytes) -> Vec<(String, String)> {
    let own = (1..).zip(host_bytes).map(|(id, host_byte)| (own_name(id), address(host_byte)));
    own.chain(host_bytes.map(|host_byte| (GROUP.to_owned(), address(host_byte)))).collect()
}

/// Returns a port that is free on all test addresses. Checking one is enough, because only this test uses them.
fn free_port() -> u16 {
    TcpListener::bind((address(1), 0)).unwrap().local_addr().unwrap().port()
}
