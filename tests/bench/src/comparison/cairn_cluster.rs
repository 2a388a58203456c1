use std::path::{Path, PathBuf};

use cairn_tests::disk_usage::allocated_bytes;
use cairn_tests::watchdog;
use cairn_tests::{ClusterOptions, DevCluster};

use super::page_cache::drop_page_cache;
use super::system::System;
use super::system_error::SystemError;
use super::system_under_test::{Daemon, SystemUnderTest};

/// The nodes that `kill_two_nodes` kills.
const LOST_NODES: [&str; 2] = ["node-2", "node-5"];

/// A mounted dev cluster with six nodes, three masters and layout 4+2.
#[derive(Debug)]
pub(super) struct CairnCluster(DevCluster);

impl CairnCluster {
    /// Starts a new cluster with its data under `directory`.
    pub(super) fn start(directory: &Path, with_directories: bool) -> Self {
        let options = ClusterOptions::default();
        let options = if with_directories { options.mounted_with_directories() } else { options.mounted() };
        Self(DevCluster::start(options.inside(directory)))
    }

    fn restart(&self) -> Result<(), SystemError> {
        let stopped = self.0.dev_stop();
        if !stopped.succeeded() {
            return Err(SystemError::failed("cairn dev stop", &stopped));
        }
        self.0.restart();
        Ok(())
    }
}

impl SystemUnderTest for CairnCluster {
    fn system(&self) -> System {
        System::Cairn
    }

    fn directory(&self) -> PathBuf {
        self.0.mount_path()
    }

    fn daemons(&self) -> Result<Vec<Daemon>, SystemError> {
        let processes = watchdog::named_processes_of(&self.0.dir()).into_iter();
        Ok(processes.map(|(name, process)| Daemon { name, process }).collect())
    }

    /// Restarts the cluster, because a node writes its logged cells to a table when it opens its store.
    fn flush_write_buffers(&mut self) -> Result<(), SystemError> {
        self.restart()
    }

    fn restart_and_drop_caches(&mut self) -> Result<(), SystemError> {
        self.restart()?;
        drop_page_cache()
    }

    fn kill_two_nodes(&mut self) -> Result<bool, SystemError> {
        for node in LOST_NODES {
            self.0.kill(node);
        }
        Ok(true)
    }

    fn stored_bytes(&self) -> u64 {
        allocated_bytes(&self.0.dir().join("data"))
    }
}
