//! Goal: a node avoids BBR for clients on its own host, and keeps the host's algorithm for all others.

use std::fs;
use std::io::Read;
use std::net::TcpStream;
use std::path::Path;

use cairn_tests::host_cluster::HostCluster;
use cairn_tests::hosts::Hosts;
use cairn_tests::{COMMAND_DEADLINE, CommandOutput, fuse, wait};

const SERVER: usize = 1;

#[test]
fn only_connections_from_other_hosts_use_bbr() {
    if !Hosts::is_supported() {
        return;
    }
    let mut cluster = HostCluster::new(1);
    if let Err(error) = cluster.hosts().enter(SERVER, || fs::write("/proc/sys/net/ipv4/tcp_congestion_control", "bbr"))
    {
        return fuse::notice(&format!("skipped: a network namespace cannot use BBR: {error}"));
    }
    cluster.start_masters(&[SERVER], "");
    let node = cluster.add_node(SERVER, "");
    let hosts = cluster.hosts();
    let address = format!("{}:{}", hosts.address(SERVER), cluster.port_of(&node));
    for (host, expected) in [(cluster.client_host(), "bbr"), (SERVER, "reno"), (cluster.client_host(), "bbr")] {
        let connect = || hosts.enter(host, || TcpStream::connect(&address).ok());
        let mut stream = wait::until("the node listens", COMMAND_DEADLINE, connect);
        // The node's HTTP/2 preface shows that it has accepted the connection.
        stream.read_exact(&mut [0; 9]).unwrap();
        let mut list = hosts.command(SERVER, Path::new("ss"));
        list.args(["--tcp", "--info", "--numeric", "src", &address, "dst", &stream.local_addr().unwrap().to_string()]);
        let socket = CommandOutput::run(&mut list, COMMAND_DEADLINE).expect_success().text();
        assert!(socket.split_whitespace().any(|word| word == expected), "host {host}: {socket}");
    }
}
