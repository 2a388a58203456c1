//! Control of a local etcd cluster through `bench/peers/etcd.sh`.

use std::fs;
use std::io;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use cairn_tests::command_output::CommandOutput;
use cairn_tests::fuse;
use cairn_tests::process::Process;
use tokio::time::{Instant, MissedTickBehavior, interval, timeout_at};

use super::error::KvError;
use super::etcd_client::is_leader;

/// Timeout for the script, long enough to install the package.
const SCRIPT_TIMEOUT: Duration = Duration::from_mins(5);
/// Timeout for the first leader election.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(30);
/// Interval between polls for the leader.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The control script, embedded so that the binary also works outside the checkout.
const SCRIPT: &str = include_str!("../../peers/etcd.sh");

/// A temporary etcd cluster. Dropping it stops the members and removes their data.
#[derive(Debug)]
pub(super) struct EtcdMembers {
    directory: PathBuf,
    addresses: Vec<String>,
}

impl EtcdMembers {
    /// Installs etcd if it is missing, and starts `count` members with their data under `directory`.
    pub(super) fn start(directory: &Path, count: usize) -> Result<Self, KvError> {
        let ports = free_ports(2 * count)
            .map_err(|error| KvError::Cluster { operation: "cannot find free ports", message: error.to_string() })?;
        let pairs: Vec<String> = ports.chunks(2).map(|pair| format!("{}:{}", pair[0], pair[1])).collect();
        let addresses = ports.chunks(2).map(|pair| format!("127.0.0.1:{}", pair[0])).collect();
        let members = Self { directory: directory.to_path_buf(), addresses };
        members.script("install", &[])?;
        members.script("up", &pairs)?;
        Ok(members)
    }

    /// Waits for a leader and returns its address. Clients connect to the leader so that no request is forwarded.
    pub(super) async fn leader(&self) -> Result<String, KvError> {
        let deadline = Instant::now() + ELECTION_TIMEOUT;
        let mut polls = interval(POLL_INTERVAL);
        polls.set_missed_tick_behavior(MissedTickBehavior::Delay);
        while timeout_at(deadline, polls.tick()).await.is_ok() && Instant::now() < deadline {
            for address in &self.addresses {
                if is_leader(address).await? == Some(true) {
                    return Ok(address.clone());
                }
            }
        }
        Err(KvError::Cluster { operation: "timed out waiting for an etcd leader", message: self.logs() })
    }

    pub(super) fn processes(&self) -> Vec<Process> {
        self.member_directories().filter_map(|member| Process::from_pid_file(&member.join("pid"))).collect()
    }

    fn member_directories(&self) -> impl Iterator<Item = PathBuf> {
        (1..=self.addresses.len()).map(|number| self.directory.join(format!("member-{number}")))
    }

    fn logs(&self) -> String {
        self.member_directories().filter_map(|member| fs::read_to_string(member.join("log")).ok()).collect()
    }

    fn script(&self, action: &str, ports: &[String]) -> Result<(), KvError> {
        let failed = |message: String| KvError::Cluster { operation: "bench/peers/etcd.sh", message };
        let script = self.directory.with_extension("sh");
        fs::write(&script, SCRIPT).map_err(|error| failed(format!("cannot write {}: {error}", script.display())))?;
        let mut command = Command::new("bash");
        command.arg(script).arg(action).arg(&self.directory).args(ports);
        let finished = CommandOutput::run(&mut command, SCRIPT_TIMEOUT);
        if finished.succeeded() { Ok(()) } else { Err(failed(finished.to_string())) }
    }
}

impl Drop for EtcdMembers {
    fn drop(&mut self) {
        if let Err(error) = self.script("down", &[]) {
            fuse::notice(&format!("cannot shut down etcd: {error}"));
        }
    }
}

/// Returns `count` unused ports. Keeps each one bound until all are found, so that they are distinct.
fn free_ports(count: usize) -> io::Result<Vec<u16>> {
    let held = (0..count).map(|_| TcpListener::bind(("127.0.0.1", 0))).collect::<io::Result<Vec<_>>>()?;
    held.iter().map(|listener| Ok(listener.local_addr()?.port())).collect()
}
