use std::fs;
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use cairn_proto::transport::ReservedAddress;

use super::{BareCluster, DaemonMode};

#[test]
fn daemon_ports_are_reserved_before_start() {
    let mut cluster = BareCluster::with_masters(3, "1+0", DaemonMode::Cairn);
    cluster.add_node("node-1", DaemonMode::Cairn);
    cluster.add_node("node-2", DaemonMode::Cairn);
    let listen_addresses = listen_addresses(cluster.root());
    assert_eq!(listen_addresses.len(), 5);
    for address in listen_addresses {
        assert_eq!(ReservedAddress::hold(address).unwrap_err().kind(), ErrorKind::AddrInUse);
    }
}

/// Returns the listen addresses of all configuration files in `directory`.
fn listen_addresses(directory: &Path) -> Vec<SocketAddr> {
    let files = fs::read_dir(directory).unwrap().map(|file| file.unwrap().path());
    let configs = files.filter(|path| path.extension().is_some_and(|extension| extension == "toml"));
    let listen = |path: PathBuf| {
        let config: toml::Table = fs::read_to_string(path).unwrap().parse().unwrap();
        config["listen"].as_str().unwrap().parse().unwrap()
    };
    configs.map(listen).collect()
}
