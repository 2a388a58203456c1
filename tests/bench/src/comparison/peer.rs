//! Control of a local cluster of Cairn or a peer, through its script in `bench/peers/`.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use cairn_tests::binary::cairn_binary;
use cairn_tests::command_output::CommandOutput;
use cairn_tests::disk_usage::allocated_bytes;
use cairn_tests::fuse;
use cairn_tests::process::Process;

use super::big_file::Durability;
use super::page_cache::drop_page_cache;
use super::system::System;
use super::system_error::SystemError;
use super::system_under_test::{Daemon, SystemUnderTest};

/// Timeout for a script, long enough to install packages.
const SCRIPT_TIMEOUT: Duration = Duration::from_mins(10);

// The scripts are embedded so that the binary also works outside the checkout.
const SCRIPTS: [(&str, &str); 9] = [
    ("cairn.sh", include_str!("../../peers/cairn.sh")),
    ("namespace.sh", include_str!("../../peers/namespace.sh")),
    ("gluster.sh", include_str!("../../peers/gluster.sh")),
    ("moosefs.sh", include_str!("../../peers/moosefs.sh")),
    ("seaweedfs.sh", include_str!("../../peers/seaweedfs.sh")),
    ("juicefs-on-minio.sh", include_str!("../../peers/juicefs-on-minio.sh")),
    ("minio-server.sh", include_str!("../../peers/minio-server.sh")),
    ("minio-cluster.sh", include_str!("../../peers/minio-cluster.sh")),
    ("minio.sh", include_str!("../../peers/minio.sh")),
];

/// The way in which the workload reaches a cluster. The script of a peer offers only one.
#[derive(Debug, Clone, Copy)]
pub(super) enum Access {
    Flat,
    Directories,
    S3,
}

/// A cluster's control script and data directory.
#[derive(Debug, Clone)]
pub(super) struct PeerScript {
    name: String,
    directory: PathBuf,
}

impl PeerScript {
    /// Creates the script handle for `system`, whose data directory is under `work_directory`.
    pub(super) fn new(system: System, work_directory: &Path) -> Self {
        Self::named(&system.to_string(), work_directory)
    }

    /// Creates the handle for the script `name.sh`.
    pub(super) fn named(name: &str, work_directory: &Path) -> Self {
        Self { name: name.to_owned(), directory: work_directory.join(name) }
    }

    /// Starts an empty cluster.
    pub(super) fn start(&self, access: Access) -> Result<(), SystemError> {
        let access = match access {
            Access::Flat => "flat",
            Access::Directories => "directories",
            Access::S3 => "s3",
        };
        self.run_with("up", &[access]).map(drop)
    }

    /// Returns the cluster's running processes.
    pub(super) fn daemons(&self) -> Result<Vec<Daemon>, SystemError> {
        let text = self.run("processes")?;
        text.lines()
            .map(|line| daemon(line).ok_or_else(|| SystemError::failed("invalid line in the process list", &line)))
            .collect()
    }

    /// Stops the cluster and removes its data. Prints any error, because callers are destructors.
    pub(super) fn shut_down(&self) {
        if let Err(error) = self.run("down") {
            fuse::notice(&format!("cannot shut down {}: {error}", self.name));
        }
    }

    /// Runs one action of the script and returns its output.
    pub(super) fn run(&self, action: &str) -> Result<String, SystemError> {
        self.run_with(action, &[])
    }

    fn run_with(&self, action: &str, arguments: &[&str]) -> Result<String, SystemError> {
        let scripts = self.directory.with_extension("scripts");
        let script = scripts.join(format!("{}.sh", self.name));
        let write = || {
            fs::create_dir_all(&scripts)?;
            SCRIPTS.iter().try_for_each(|(name, text)| fs::write(scripts.join(name), text))
        };
        write().map_err(|error| SystemError::failed(format!("cannot write {}", scripts.display()), &error))?;
        let mut command = Command::new("bash");
        command.arg(&script).arg(action).arg(&self.directory).args(arguments).env("CAIRN_PROGRAM", cairn_binary());
        let finished = CommandOutput::run(&mut command, SCRIPT_TIMEOUT);
        if finished.succeeded() {
            Ok(finished.text())
        } else {
            Err(SystemError::failed(format!("{}.sh failed", self.name), &finished))
        }
    }
}

/// A running cluster with a mount, which is shut down on drop.
#[derive(Debug)]
pub(super) struct MountedCluster {
    system: System,
    script: PeerScript,
}

impl MountedCluster {
    /// Starts an empty cluster.
    pub(super) fn start(system: System, access: Access, work_directory: &Path) -> Result<Self, SystemError> {
        let cluster = Self { system, script: PeerScript::new(system, work_directory) };
        cluster.script.start(access)?;
        Ok(cluster)
    }
}

impl SystemUnderTest for MountedCluster {
    fn system(&self) -> System {
        self.system
    }

    fn directory(&self) -> PathBuf {
        self.script.directory.join("mnt")
    }

    fn daemons(&self) -> Result<Vec<Daemon>, SystemError> {
        self.script.daemons()
    }

    fn prepare_writes(&mut self, durability: Durability) -> Result<(), SystemError> {
        if self.system.needs_sync_attribute() {
            self.script.run(if durability == Durability::Fsync { "synced-writes" } else { "unsynced-writes" })?;
        }
        Ok(())
    }

    /// Restarts Cairn, because a node writes its logged cells to a table when it opens its store.
    fn flush_write_buffers(&mut self) -> Result<(), SystemError> {
        if self.system == System::Cairn {
            self.script.run("restart")?;
        }
        Ok(())
    }

    fn restart_and_drop_caches(&mut self) -> Result<(), SystemError> {
        self.script.run("restart")?;
        drop_page_cache()
    }

    fn kill_two_nodes(&mut self) -> Result<bool, SystemError> {
        self.script.run("lose")?;
        Ok(true)
    }

    /// Returns the disk usage of the data directory, excluding the mount point inside it.
    fn stored_bytes(&self) -> u64 {
        let entries = fs::read_dir(&self.script.directory).into_iter().flatten().flatten();
        let kept = entries.map(|entry| entry.path()).filter(|path| *path != self.directory());
        kept.map(|path| allocated_bytes(&path)).sum()
    }
}

/// Parses a line of the form `name pid`.
fn daemon(line: &str) -> Option<Daemon> {
    let (name, pid) = line.split_once(' ')?;
    let pid = pid.parse::<u32>().ok().filter(|pid| (2..=i32::MAX.unsigned_abs()).contains(pid))?;
    Some(Daemon { name: name.to_owned(), process: Process::new(pid) })
}

impl Drop for MountedCluster {
    fn drop(&mut self) {
        self.script.shut_down();
    }
}

#[cfg(test)]
mod tests {
    use super::{SCRIPTS, System, daemon};

    #[test]
    fn every_peer_has_a_script() {
        for peer in System::PEERS {
            assert!(SCRIPTS.iter().any(|(name, _)| *name == format!("{peer}.sh")), "{peer}");
        }
    }

    #[test]
    fn parses_process_name_and_pid() {
        let found = daemon("node-3 1234").unwrap();
        assert_eq!((found.name.as_str(), found.process.id()), ("node-3", 1234));
        for line in ["node-3", "node-3 x", "node-3 1", "node-3 99999999999", ""] {
            assert_eq!(daemon(line), None, "{line:?}");
        }
    }
}
