use std::io::{BufRead, BufReader, Write};
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};
use std::time::Duration;

use cairn_tests::wait::within;

use super::HeartbeatsError;

/// Heartbeats per node to wait for before measuring.
const WARM_UP_HEARTBEATS: u64 = 3;
/// Timeout for all nodes to join and respond to their first heartbeats.
pub(super) const JOIN_TIMEOUT: Duration = Duration::from_mins(1);

/// A child process that simulates all nodes, so that their CPU time is not attributed to the master. It exits on drop.
#[derive(Debug)]
pub(super) struct NodeProcess {
    child: Child,
    /// The child's standard input. Closing it makes the child exit.
    stdin: Option<ChildStdin>,
    stdout: BufReader<ChildStdout>,
}

impl NodeProcess {
    /// Starts a process that simulates `nodes` nodes.
    pub(super) fn start(nodes: u32, master: &str) -> Result<Self, HeartbeatsError> {
        let mut command = Command::new(std::env::current_exe()?);
        command.args(["simulated-nodes", "--nodes", &nodes.to_string(), "--master", master]);
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
        let (stdin, stdout) = (child.stdin.take(), child.stdout.take().expect("stdout is piped"));
        Ok(Self { child, stdin, stdout: BufReader::new(stdout) })
    }

    /// Waits until the nodes have responded to `WARM_UP_HEARTBEATS` heartbeats each, on average.
    pub(super) fn wait_until_joined(&mut self, nodes: u32) -> Result<(), HeartbeatsError> {
        let first_beats = WARM_UP_HEARTBEATS * u64::from(nodes);
        let received = || self.beats().map(|beats| (beats >= first_beats).then_some(())).transpose();
        within(JOIN_TIMEOUT, received).ok_or(HeartbeatsError::JoinTimeout)?
    }

    /// Returns the number of heartbeats that the nodes have responded to so far.
    pub(super) fn beats(&mut self) -> Result<u64, HeartbeatsError> {
        writeln!(self.stdin.as_mut().expect("stdin is open until drop"))?;
        let mut response = String::new();
        self.stdout.read_line(&mut response)?;
        response.trim_end().parse().map_err(|_| HeartbeatsError::Nodes(response))
    }
}

impl Drop for NodeProcess {
    fn drop(&mut self) {
        drop(self.stdin.take());
        // The child exits when its input closes. An error means that it has already exited.
        drop(self.child.wait());
    }
}
