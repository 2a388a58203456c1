//! Fault injection for a [`DevCluster`]: killing, pausing and restarting daemons.

use std::path::PathBuf;

use nix::sys::signal::Signal;
use serde::Serialize;

use super::{DevCluster, REJOIN_DEADLINE};
use crate::command_output::CommandOutput;
use crate::foreground_daemon::ForegroundDaemon;
use crate::watchdog::processes_of;
use crate::{fuse, wait};

impl DevCluster {
    /// Kills a daemon with SIGKILL, bypassing `cairn dev`.
    #[track_caller]
    pub fn kill(&self, name: &str) {
        self.process(name).kill();
    }

    /// Pauses a daemon with SIGSTOP. The daemon stops responding, but its connections stay open.
    #[track_caller]
    pub fn freeze(&self, name: &str) {
        let process = self.process(name);
        process.signal(Signal::SIGSTOP);
        // The other threads keep serving until the one that receives the signal gets a processor.
        process.wait_stopped(REJOIN_DEADLINE);
    }

    /// Resumes a daemon with SIGCONT after [`freeze`](Self::freeze).
    #[track_caller]
    pub fn thaw(&self, name: &str) {
        self.process(name).signal(Signal::SIGCONT);
    }

    /// Kills all daemons, including the mount, with SIGKILL at the same time.
    #[track_caller]
    pub fn kill_everything(&self) {
        let processes = processes_of(&self.dir());
        for process in &processes {
            process.signal(Signal::SIGKILL);
        }
        for process in &processes {
            process.wait_for_exit(REJOIN_DEADLINE);
        }
        fuse::detach(&self.mount_path());
    }

    /// Runs `cairn dev kill`. Does not check the exit status.
    #[track_caller]
    pub fn dev_kill(&self, name: &str) -> CommandOutput {
        self.dev("kill", &[name])
    }

    /// Runs `cairn dev start`. Does not check the exit status.
    #[track_caller]
    pub fn dev_start(&self, name: &str) -> CommandOutput {
        self.dev("start", &[name])
    }

    /// Restarts the named daemons and waits until every node is active.
    #[track_caller]
    pub fn restart_daemons(&self, names: &[&str]) {
        for name in names {
            self.dev_start(name).expect_success();
        }
        self.wait_nodes(REJOIN_DEADLINE, "active", &self.node_names());
    }

    /// Restarts all nodes as child processes of the test, with a storage limit.
    ///
    /// # Panics
    /// Panics if a node does not become active.
    #[must_use]
    #[track_caller]
    pub fn restart_nodes_with_limit(&self, limit: &str) -> Vec<ForegroundDaemon> {
        let (names, directory) = (self.node_names(), self.scratch_dir("limited"));
        let restart = |name: &String| {
            let masters = self.masters().split(',').collect();
            let config = LimitedNode { name, dir: self.data(name), listen: self.address(name), masters, limit };
            self.dev_kill(name).expect_success();
            let file = directory.join(format!("{name}.toml"));
            let text = toml::to_string(&config).expect("the configuration has only strings");
            std::fs::write(&file, text).expect("failed to write to the test directory");
            ForegroundDaemon::start(
                &["node", "--config", &file.to_string_lossy()],
                &directory.join(format!("{name}.log")),
            )
        };
        let nodes: Vec<_> = names.iter().map(restart).collect();
        // The masters still show a node as active just after it was killed.
        wait::until_true("the new processes have joined", REJOIN_DEADLINE, || {
            nodes.iter().all(|node| node.read_log().contains("joined the cluster"))
        });
        self.wait_nodes(REJOIN_DEADLINE, "active", &names);
        nodes
    }
}

#[derive(Serialize)]
struct LimitedNode<'texts> {
    name: &'texts str,
    dir: PathBuf,
    listen: String,
    masters: Vec<&'texts str>,
    limit: &'texts str,
}
