//! Faults of the reference cluster's hosts, disks and links.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use nix::sys::signal::Signal;

use super::{Reference, SERVER_HOSTS, all_disk_paths, disk_paths, pause};
use crate::power_cut_disk::PowerCutDisk;
use crate::soak::testbed::RECOVERY_TIMEOUT;
use crate::{COMMAND_DEADLINE, CommandOutput, Process, fuse, http, wait};

impl Reference {
    /// Stops a host's daemons with SIGTERM, as its service manager would.
    pub(in crate::soak) fn shut_down(&self, host: usize) {
        let daemons = self.processes(self.daemons_on(host));
        if let Some(mut server) = self.servers.borrow_mut().remove(&host) {
            server.process().signal(Signal::SIGTERM);
            let status = server.wait_for_exit(RECOVERY_TIMEOUT);
            assert!(status.success(), "`cairn server` on host-{host} ended with {status}");
        } else {
            for daemon in &daemons {
                daemon.signal(Signal::SIGTERM);
            }
        }
        for daemon in daemons {
            daemon.wait_for_exit(RECOVERY_TIMEOUT);
        }
    }

    /// Discards the unsynced writes on a disconnected host's disks, and kills its processes.
    pub(in crate::soak) fn cut_power(&self, host: usize) {
        let processes: Vec<_> = self.server(host).into_iter().chain(self.processes(self.daemons_on(host))).collect();
        let is_on_host = |disk: &&PowerCutDisk| disk_paths(&self.directory, host).any(|path| path == disk.path());
        pause(&processes);
        self.disks.iter().filter(is_on_host).for_each(PowerCutDisk::shut_down);
        Process::kill_all(&processes);
        self.servers.borrow_mut().remove(&host);
        self.disks.iter().filter(is_on_host).for_each(remount);
    }

    /// Fails every access to a node's disk with EIO for `duration`. The disk returns without its unsynced writes.
    pub(in crate::soak) fn fail_disk(&self, node: &str, duration: Duration) {
        let (disk, daemons) = self.disk_of(node);
        let processes = self.processes(daemons.clone());
        // The kernel may report success for a sync that races with the shutdown.
        pause(&processes);
        disk.shut_down();
        for process in processes {
            process.signal(Signal::SIGCONT);
        }
        wait::pause(duration);
        // The file system can be mounted again only after all its files are closed.
        self.pause_server(self.host_of(node));
        Process::kill_all(&self.processes(daemons.clone()));
        remount(disk);
        self.start_all(&daemons);
    }

    /// Blocks every write to a node's disk for `duration`. Its daemons may exit.
    pub(in crate::soak) fn hang_disk(&self, node: &str, duration: Duration) {
        let (disk, daemons) = self.disk_of(node);
        disk.freeze();
        wait::pause(duration);
        disk.thaw();
        self.start_all(&daemons);
    }

    /// Returns true if `node` is relaying a write at this moment.
    pub(in crate::soak) fn is_relaying(&self, node: &str) -> bool {
        let daemon = self.daemon(node);
        let address = format!("{}:{}", self.hosts.address(daemon.host), daemon.http_port);
        self.hosts.enter(daemon.host, || http::metric(&address, "cairn_node_used_relay_slots")) > Some(0)
    }

    /// Limits the bandwidth to and from each of `nodes` for `duration`.
    pub(in crate::soak) fn slow(&self, nodes: &[String], bytes_per_second: u64, duration: Duration) {
        for host in SERVER_HOSTS {
            let slowed = self.daemons_on(host).filter(|daemon| nodes.contains(&daemon.name));
            self.hosts.limit_rate(host, &slowed.map(|daemon| daemon.port).collect::<Vec<_>>(), bytes_per_second);
        }
        wait::pause(duration);
        for host in SERVER_HOSTS {
            self.hosts.remove_rate_limits(host);
        }
    }
}

/// Makes a disk cheap for the machine: deleted data leaves the image, and a sync ends at the loop device, whose writes
/// survive a simulated power cut anyway.
pub(super) fn tune(disk: &PowerCutDisk) {
    let mut mount = Command::new("mount");
    mount.args(["-o", "remount,discard,nobarrier,noinit_itable"]).arg(disk.path());
    CommandOutput::run(&mut mount, COMMAND_DEADLINE).expect_success();
}

fn remount(disk: &PowerCutDisk) {
    disk.unmount();
    disk.mount();
    tune(disk);
}

/// Thaws a run's disks, because a process cannot be killed while it waits for a frozen one.
pub(super) fn thaw_all(directory: &Path) {
    for path in all_disk_paths(directory).filter(|path| fuse::is_mounted(path)) {
        // Fails for the disks that are not frozen.
        CommandOutput::run(Command::new("fsfreeze").arg("--unfreeze").arg(path), COMMAND_DEADLINE);
    }
}
