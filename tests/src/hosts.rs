//! Simulated hosts: one network namespace each, connected by links that can be cut, slowed and measured.

use std::fs::File;
use std::ops::RangeInclusive;
use std::os::fd::AsRawFd;
use std::path::Path;
use std::process::{self, Command};
use std::time::Duration;

use nix::unistd::Uid;
use serde::Deserialize;

use crate::command_output::CommandOutput;
use crate::foreground_daemon::ForegroundDaemon;
use crate::fuse::notice;
use crate::private_network::{in_existing_network, in_private_network};

/// All ports on which daemons listen. Outgoing connections use higher ones.
pub const LISTENING_PORTS: RangeInclusive<u16> = 1..=32_767;

/// The command that runs a program in a network namespace. `ip netns exec` would also create a mount namespace, in
/// which disks that other tests unmount would stay mounted.
const NSENTER: &str = "nsenter";
/// Timeout for one command that configures the network.
const DEADLINE: Duration = Duration::from_secs(30);
/// The index of the bridge's namespace.
const SWITCH: usize = 0;
/// The queue of a slow link. It must hold a few packets, which have up to 64 KiB before segmentation.
const QUEUE_BYTES: u64 = 256 << 10;
/// Cuts drop packets on arrival, because a sender is notified of a drop on its own host.
const ADD_CUT_CHAIN: &str = "add table ip faults; add chain ip faults cuts { type filter hook input priority 0; }";

/// A set of network namespaces, numbered from 1, that are connected by a bridge and to nothing else.
///
/// Several sets can coexist. The namespaces have no names, so the kernel deletes them once the set is dropped and their
/// processes have exited.
#[derive(Debug)]
pub struct Hosts {
    namespaces: Vec<File>,
}

#[derive(Deserialize)]
struct Link {
    stats64: Statistics,
}

#[derive(Deserialize)]
struct Statistics {
    rx: Bytes,
    tx: Bytes,
}

#[derive(Deserialize)]
struct Bytes {
    bytes: u64,
}

/// Byte counters of a host's link.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Traffic {
    /// Bytes that left the host.
    pub sent_bytes: u64,
    /// Bytes that entered the host.
    pub received_bytes: u64,
}

impl Traffic {
    /// Returns the traffic since the `earlier` reading.
    #[must_use]
    pub fn since(self, earlier: Self) -> Self {
        Self {
            sent_bytes: self.sent_bytes - earlier.sent_bytes,
            received_bytes: self.received_bytes - earlier.received_bytes,
        }
    }
}

impl Hosts {
    /// Returns true if this process may create network namespaces. Otherwise prints a notice that the test is skipped.
    #[must_use]
    pub fn is_supported() -> bool {
        let possible = Uid::effective().is_root();
        if !possible {
            notice("skipped: creating network namespaces requires root");
        }
        possible
    }

    /// Creates `count` hosts with all links up.
    ///
    /// # Panics
    /// Panics if a namespace or link cannot be created.
    #[must_use]
    pub fn new(count: usize) -> Self {
        let hosts = Self { namespaces: (0..=count).map(|_| new_namespace()).collect() };
        hosts.configure(SWITCH, "ip link add name switch up type bridge");
        for host in hosts.numbers() {
            let (namespace, link) = (hosts.namespace(host), link(host));
            hosts.configure(SWITCH, &format!("ip link add {link} type veth peer name eth0 netns {namespace}"));
            hosts.configure(SWITCH, &format!("ip link set {link} master switch up"));
            hosts.configure(host, &format!("ip address add {}/24 dev eth0", hosts.address(host)));
            hosts.configure(host, "ip link set eth0 up");
        }
        hosts
    }

    /// Returns the host numbers, starting at 1.
    pub fn numbers(&self) -> impl Iterator<Item = usize> + use<> {
        1..self.namespaces.len()
    }

    /// Returns a host's IP address.
    #[must_use]
    pub fn address(&self, host: usize) -> String {
        format!("10.77.0.{}", 10 + host)
    }

    /// Returns a command that runs `program` on a host.
    #[must_use]
    pub fn command(&self, host: usize, program: &Path) -> Command {
        let mut command = Command::new(NSENTER);
        command.arg(format!("--net={}", self.namespace(host))).arg(program);
        command
    }

    /// Runs `work` on a host. The sockets, threads and processes that `work` creates stay there.
    pub fn enter<T: Send>(&self, host: usize, work: impl FnOnce() -> T + Send) -> T {
        in_existing_network(Path::new(&self.namespace(host)), work).expect("failed to enter a network namespace")
    }

    /// Starts a daemon on a host.
    ///
    /// # Panics
    /// Panics if the process cannot be spawned.
    #[must_use]
    pub fn daemon(&self, host: usize, program: &Path, arguments: &[&str], log: &Path) -> ForegroundDaemon {
        self.enter(host, || {
            let mut command = Command::new(program);
            ForegroundDaemon::spawn_command(command.args(arguments).env("CAIRN_MACHINE", host.to_string()), log)
        })
    }

    /// Disconnects or reconnects a host.
    pub fn set_connected(&self, host: usize, connected: bool) {
        self.configure(SWITCH, &format!("ip link set {} {}", link(host), if connected { "up" } else { "down" }));
    }

    /// Silently drops all packets from one host to another. TCP then fails in both directions.
    pub fn cut(&self, from: usize, to: usize) {
        self.drop_packets(from, to, "");
    }

    /// Silently drops the packets from one host to `ports` of another. Connections that `to` opens still work.
    pub fn cut_ports(&self, from: usize, to: usize, ports: RangeInclusive<u16>) {
        let (first, last) = ports.into_inner();
        self.drop_packets(from, to, &format!("tcp dport {first}-{last}"));
    }

    fn drop_packets(&self, from: usize, to: usize, condition: &str) {
        let source = self.address(from);
        self.configure(to, &format!("nft {ADD_CUT_CHAIN}; add rule ip faults cuts ip saddr {source} {condition} drop"));
    }

    /// Undoes every [`Self::cut`] and [`Self::cut_ports`].
    pub fn remove_cuts(&self) {
        for host in self.numbers() {
            self.configure(host, "nft flush ruleset");
        }
    }

    /// Limits the traffic between other hosts and each of a host's `ports`, separately in each direction.
    ///
    /// # Panics
    /// Panics if the host already has limits.
    pub fn limit_rate(&self, host: usize, ports: &[u16], bytes_per_second: u64) {
        for (namespace, device, field) in [(host, "eth0", "sport"), (SWITCH, &link(host), "dport")] {
            let add = |object: &str, rest: &str| {
                self.configure(namespace, &format!("tc {object} add dev {device} {rest}"));
            };
            add("qdisc", "root handle 1: htb");
            for (class, port) in (1..).zip(ports) {
                add("class", &format!("parent 1: classid 1:{class} htb rate {bytes_per_second}bps"));
                add("qdisc", &format!("parent 1:{class} bfifo limit {QUEUE_BYTES}"));
                let filter = format!("u32 match ip {field} {port} 0xffff flowid 1:{class}");
                add("filter", &format!("parent 1: protocol ip prio 1 {filter}"));
            }
        }
    }

    /// Limits all traffic that a host sends to other hosts.
    pub fn limit_uplink(&self, host: usize, bytes_per_second: u64) {
        let limits = format!("rate {bytes_per_second}bps burst 128k limit {}", 4 * QUEUE_BYTES);
        self.configure(host, &format!("tc qdisc replace dev eth0 root tbf {limits}"));
    }

    /// Undoes [`Self::limit_rate`].
    pub fn remove_rate_limits(&self, host: usize) {
        self.configure(host, "tc qdisc del dev eth0 root");
        self.configure(SWITCH, &format!("tc qdisc del dev {} root", link(host)));
    }

    /// Returns the byte counters of a host's link.
    ///
    /// # Panics
    /// Panics if the link statistics cannot be read.
    #[must_use]
    pub fn traffic(&self, host: usize) -> Traffic {
        let links: Vec<Link> = self.configure(SWITCH, &format!("ip -j -s link show {}", link(host))).json();
        let counted = &links.first().expect("`ip link show` listed no link").stats64;
        // Counted at the bridge, which receives what the host sends.
        Traffic { sent_bytes: counted.rx.bytes, received_bytes: counted.tx.bytes }
    }

    /// Runs a command line without quotes in a namespace, and asserts that it succeeds.
    #[track_caller]
    fn configure(&self, namespace: usize, line: &str) -> CommandOutput {
        let (program, arguments) = line.split_once(' ').expect("the command has arguments");
        let mut command = self.command(namespace, Path::new(program));
        CommandOutput::run(command.args(arguments.split_whitespace()), DEADLINE).expect_success()
    }

    fn namespace(&self, index: usize) -> String {
        format!("/proc/{}/fd/{}", process::id(), self.namespaces[index].as_raw_fd())
    }
}

fn new_namespace() -> File {
    let mut namespace = None;
    in_private_network(|| namespace = Some(File::open("/proc/thread-self/ns/net")));
    namespace.expect("creating a network namespace requires root").expect("failed to open the network namespace")
}

fn link(host: usize) -> String {
    format!("to-{host}")
}

#[cfg(test)]
mod tests {
    use std::io::{self, Write};
    use std::net::{TcpListener, TcpStream};
    use std::thread;
    use std::time::{Duration, Instant};

    use super::{DEADLINE, Hosts, LISTENING_PORTS};

    fn listen(hosts: &Hosts, host: usize, port: u16) -> TcpListener {
        hosts.enter(host, || TcpListener::bind((hosts.address(host), port)).unwrap())
    }

    fn connect(hosts: &Hosts, from: usize, to: &TcpListener, timeout: Duration) -> io::Result<TcpStream> {
        hosts.enter(from, || TcpStream::connect_timeout(&to.local_addr()?, timeout))
    }

    #[test]
    fn cuts_affect_only_their_hosts_ports_and_direction() {
        if !Hosts::is_supported() {
            return;
        }
        let hosts = Hosts::new(3);
        let (first, second, other_port) = (listen(&hosts, 1, 80), listen(&hosts, 2, 80), listen(&hosts, 2, 81));
        let reaches = |from, to| connect(&hosts, from, to, DEADLINE).is_ok();
        let is_cut = |from, to| connect(&hosts, from, to, Duration::from_millis(200)).is_err();
        hosts.cut_ports(1, 2, 80..=80);
        assert!(reaches(1, &other_port) && reaches(3, &second) && is_cut(1, &second));
        hosts.cut_ports(1, 2, LISTENING_PORTS);
        assert!(reaches(2, &first) && is_cut(1, &other_port));
        hosts.cut(1, 2);
        assert!(reaches(3, &first) && is_cut(2, &first));
        hosts.remove_cuts();
        assert!(reaches(1, &second));
        hosts.set_connected(2, false);
        assert!(is_cut(1, &second));
    }

    #[test]
    fn link_limits_and_counts_traffic() {
        if !Hosts::is_supported() {
            return;
        }
        let hosts = Hosts::new(2);
        let listener = listen(&hosts, 2, 80);
        hosts.limit_rate(2, &[80], 1_000_000);
        let mut sender = connect(&hosts, 1, &listener, DEADLINE).unwrap();
        let start = Instant::now();
        thread::spawn(move || sender.write_all(&vec![0; 600_000]).unwrap());
        assert_eq!(io::copy(&mut listener.accept().unwrap().0, &mut io::sink()).unwrap(), 600_000);
        assert!(start.elapsed() > Duration::from_millis(400));
        assert!(hosts.traffic(1).sent_bytes > 600_000 && hosts.traffic(2).received_bytes > 600_000);
        hosts.remove_rate_limits(2);
    }
}
