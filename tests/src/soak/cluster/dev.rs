//! A `cairn dev` cluster, for runs without root.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use super::{Cluster, Reference};
use crate::binary::has_gateway;
use crate::watchdog::named_processes_of;
use crate::{ClusterOptions, DevCluster, Process};

/// Number of nodes: one more than layout 4+2 needs, so that a node can be drained or replaced.
const NODES: usize = 7;

pub(in crate::soak) struct Dev(DevCluster);

impl Dev {
    pub(in crate::soak) fn new(directory: &Path, duration: Duration, more_nodes: usize) -> Self {
        let options = ClusterOptions::default().nodes(NODES + more_nodes).inside(directory).extend_lifetime(duration);
        Self(DevCluster::start(if has_gateway() { options.s3() } else { options }))
    }
}

impl Cluster for Dev {
    fn masters(&self) -> String {
        self.0.masters().to_owned()
    }

    fn access_key(&self) -> Option<PathBuf> {
        None
    }

    fn s3_env(&self) -> Option<PathBuf> {
        Some(self.0.dir().join("s3.env")).filter(|file| file.exists())
    }

    fn master_names(&self) -> Vec<String> {
        self.0.master_names()
    }

    fn node_names(&self) -> Vec<String> {
        self.0.node_names()
    }

    fn data(&self, name: &str) -> PathBuf {
        self.0.data(name)
    }

    fn process(&self, name: &str) -> Option<Process> {
        named_processes_of(&self.0.dir()).into_iter().find_map(|(other, process)| (other == name).then_some(process))
    }

    /// Does nothing, because `cairn dev` never restarts a daemon.
    fn suspend_restarts(&self, _name: &str) {}

    fn start(&self, name: &str) -> Result<(), String> {
        let finished = self.0.dev_start(name);
        if finished.succeeded() { Ok(()) } else { Err(finished.to_string()) }
    }

    fn wipe(&self, name: &str) {
        fs::remove_dir_all(self.data(name)).expect("cannot remove the node's directory");
    }

    fn logs(&self) -> Vec<PathBuf> {
        let logs = fs::read_dir(self.0.dir().join("log")).expect("cannot list the cluster's logs");
        logs.flatten().map(|log| log.path()).collect()
    }

    fn reference(&self) -> Option<&Reference> {
        None
    }
}
