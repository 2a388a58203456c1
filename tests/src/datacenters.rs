//! Simulated datacenters: one network namespace each, connected by links whose traffic the kernel counts.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use nix::unistd::Uid;
use serde::Deserialize;

use crate::command_output::CommandOutput;
use crate::foreground_daemon::ForegroundDaemon;
use crate::fuse::notice;

/// The command that runs a program in a network namespace. `ip netns exec` would also create a mount namespace, in
/// which disks that other tests unmount would stay mounted.
const NSENTER: &str = "nsenter";
/// Timeout for one `ip` command.
const DEADLINE: Duration = Duration::from_secs(30);

/// A set of network namespaces, numbered from 1, that are connected by a bridge.
///
/// The bridge has its own namespace, so the host's network is unchanged and several sets can coexist. Dropping the set
/// deletes all its namespaces.
#[derive(Debug)]
pub struct Datacenters {
    tag: String,
    count: usize,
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

/// Byte counters of a datacenter's link.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Traffic {
    /// Bytes that left the datacenter.
    pub sent_bytes: u64,
    /// Bytes that entered the datacenter.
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

impl Datacenters {
    /// Returns true if this process may create network namespaces. Otherwise prints a notice that the test is skipped.
    #[must_use]
    pub fn is_supported() -> bool {
        let possible = Uid::effective().is_root();
        if !possible {
            notice("skipped: creating network namespaces requires root");
        }
        possible
    }

    /// Creates `count` datacenters with all links up.
    ///
    /// # Panics
    /// Panics if a namespace or link cannot be created.
    #[must_use]
    pub fn new(count: usize) -> Self {
        // Constructed first, so that `Drop` cleans up if a later step fails.
        let datacenters = Self { tag: format!("cairn-{:08x}", rand::random::<u32>()), count };
        let hub = datacenters.hub();
        ip(&["netns", "add", &hub]);
        ip(&["-n", &hub, "link", "add", "bridge", "type", "bridge"]);
        ip(&["-n", &hub, "link", "set", "bridge", "up"]);
        for number in datacenters.numbers() {
            let (namespace, link) = (datacenters.namespace(number), link(number));
            ip(&["netns", "add", &namespace]);
            ip(&["-n", &hub, "link", "add", &link, "type", "veth", "peer", "name", "eth0", "netns", &namespace]);
            ip(&["-n", &hub, "link", "set", &link, "master", "bridge", "up"]);
            ip(&["-n", &namespace, "address", "add", &format!("{}/24", address(number)), "dev", "eth0"]);
            ip(&["-n", &namespace, "link", "set", "eth0", "up"]);
            ip(&["-n", &namespace, "link", "set", "lo", "up"]);
        }
        datacenters
    }

    /// Returns the datacenter numbers, starting at 1.
    pub fn numbers(&self) -> impl Iterator<Item = usize> + use<> {
        1..=self.count
    }

    /// Returns the IP address that all processes in a datacenter share.
    #[must_use]
    pub fn address(&self, number: usize) -> String {
        address(number)
    }

    /// Returns a command that runs `program` in a datacenter.
    #[must_use]
    pub fn command(&self, number: usize, program: &Path) -> Command {
        let mut command = Command::new(NSENTER);
        command.arg(self.network(number)).arg(program);
        command
    }

    /// Starts a daemon in a datacenter.
    ///
    /// # Panics
    /// Panics if the process cannot be spawned.
    #[must_use]
    pub fn daemon(&self, number: usize, program: &Path, arguments: &[&str], log: &Path) -> ForegroundDaemon {
        let (network, program) = (self.network(number), program.to_str().expect("the path is not UTF-8"));
        let words = [&[network.as_str(), program], arguments].concat();
        // `nsenter` execs the program, so the child process is the daemon itself.
        ForegroundDaemon::spawn(Path::new(NSENTER), &words, log)
    }

    /// Disconnects or reconnects a datacenter.
    pub fn set_connected(&self, number: usize, connected: bool) {
        ip(&["-n", &self.hub(), "link", "set", &link(number), if connected { "up" } else { "down" }]);
    }

    /// Returns the byte counters of a datacenter's link.
    ///
    /// # Panics
    /// Panics if the link statistics cannot be read.
    #[must_use]
    pub fn traffic(&self, number: usize) -> Traffic {
        let links: Vec<Link> = ip(&["-n", &self.hub(), "-j", "-s", "link", "show", &link(number)]).json();
        let counted = &links.first().expect("`ip link show` listed no link").stats64;
        // Counted at the bridge, which receives what the datacenter sends.
        Traffic { sent_bytes: counted.rx.bytes, received_bytes: counted.tx.bytes }
    }

    fn hub(&self) -> String {
        format!("{}-hub", self.tag)
    }

    fn network(&self, number: usize) -> String {
        format!("--net=/var/run/netns/{}", self.namespace(number))
    }

    fn namespace(&self, number: usize) -> String {
        format!("{}-{number}", self.tag)
    }
}

impl Drop for Datacenters {
    fn drop(&mut self) {
        for namespace in self.numbers().map(|number| self.namespace(number)).chain([self.hub()]) {
            // Do not panic on failure: the remaining namespaces must still be deleted.
            let deleted = Command::new("ip").args(["netns", "delete", &namespace]).output();
            if !deleted.is_ok_and(|output| output.status.success()) {
                notice(&format!("could not delete the network namespace {namespace}"));
            }
        }
    }
}

#[track_caller]
fn ip(arguments: &[&str]) -> CommandOutput {
    CommandOutput::run(Command::new("ip").args(arguments), DEADLINE).expect_success()
}

fn link(number: usize) -> String {
    format!("to-{number}")
}

fn address(number: usize) -> String {
    format!("10.77.0.{}", 10 + number)
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::process::Command;
    use std::time::Duration;

    use super::Datacenters;
    use crate::Machine;
    use crate::command_output::CommandOutput;

    const DEADLINE: Duration = Duration::from_secs(30);

    #[test]
    fn namespaces_are_deleted_on_panic() {
        if !Datacenters::is_supported() {
            return;
        }
        let _machine = Machine::shared();
        let tag = std::sync::Mutex::new(String::new());
        let failed = std::panic::catch_unwind(|| {
            let datacenters = Datacenters::new(2);
            tag.lock().unwrap().clone_from(&datacenters.tag);
            std::panic::resume_unwind(Box::new("planted"));
        });
        assert!(failed.is_err());
        let tag = tag.into_inner().unwrap();
        assert!(!tag.is_empty());
        let left = CommandOutput::run(Command::new("ip").args(["netns", "list"]), DEADLINE).expect_success().text();
        assert!(!left.contains(&tag), "{left}");
    }

    #[test]
    fn link_counts_traffic_and_can_be_cut() {
        if !Datacenters::is_supported() {
            return;
        }
        let _machine = Machine::shared();
        let datacenters = Datacenters::new(2);
        let (second, shell) = (datacenters.address(2), Path::new("bash"));
        let _server = datacenters.daemon(
            2,
            Path::new("python3"),
            &["-m", "http.server", "--directory", "/proc/self/fdinfo", "80"],
            Path::new("/dev/null"),
        );
        let connect = format!("exec 3<> /dev/tcp/{second}/80");
        let reaches = || CommandOutput::run(datacenters.command(1, shell).args(["-c", &connect]), DEADLINE).succeeded();
        crate::wait::until_true("the server is reachable", DEADLINE, reaches);
        let before = datacenters.traffic(1);
        assert!(before.sent_bytes > 0 && before.received_bytes > 0, "{before:?}");
        datacenters.set_connected(2, false);
        let cut = format!("timeout 1 bash -c '{connect}'");
        let refused = CommandOutput::run(datacenters.command(1, shell).args(["-c", &cut]), DEADLINE);
        assert!(!refused.succeeded(), "{refused}");
    }
}
