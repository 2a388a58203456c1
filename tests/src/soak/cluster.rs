//! The clusters on which the soak test can run.

mod dev;
mod reference;

use std::fmt;
use std::path::PathBuf;

use clap::ValueEnum;

use crate::Process;
pub(super) use dev::Dev;
pub(super) use reference::{CLIENT_HOST, NODE_PORTS, Reference, SERVER_HOSTS};

/// The name of the S3 gateway.
pub(super) const GATEWAY: &str = "s3";

/// The cluster of a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
#[non_exhaustive]
pub enum ClusterKind {
    /// Three hosts with four disks each, run by `cairn server`; needs root
    Server,
    /// The same hosts and disks, with separately started daemons; needs root
    Separate,
    /// Seven nodes of `cairn dev`, without faults of hosts, disks or links
    Dev,
    /// The same with four more nodes in a second pool, and changing placement rules
    Pools,
}

impl ClusterKind {
    pub(super) fn is_dev(self) -> bool {
        matches!(self, Self::Dev | Self::Pools)
    }
}

impl fmt::Display for ClusterKind {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::Server => "three hosts with four disks each, run by `cairn server`",
            Self::Separate => "three hosts with four disks each, with separately started daemons",
            Self::Dev => "seven nodes of `cairn dev`",
            Self::Pools => "eleven nodes of `cairn dev`, in two pools",
        })
    }
}

/// The daemons of a running cluster, by name.
pub(super) trait Cluster {
    /// Returns the comma-separated master addresses.
    fn masters(&self) -> String;

    /// Returns the file with an administrator's access key, if the cluster has credentials.
    fn access_key(&self) -> Option<PathBuf>;

    /// Returns the file with the gateway's address and credentials, if the cluster has a gateway.
    fn s3_env(&self) -> Option<PathBuf>;

    fn master_names(&self) -> Vec<String>;

    fn node_names(&self) -> Vec<String>;

    /// Returns a node's data directory.
    fn data(&self, name: &str) -> PathBuf;

    /// Returns the process of a daemon's last [`Self::start`], or `None` if that process has exited.
    fn process(&self, name: &str) -> Option<Process>;

    /// Prevents automatic restarts of a daemon until the next [`Self::start`] on its host.
    fn suspend_restarts(&self, name: &str);

    /// Starts a daemon unless it is running, and waits for it.
    fn start(&self, name: &str) -> Result<(), String>;

    /// Deletes all data of a stopped node, and lets it start as a new node.
    fn wipe(&self, name: &str);

    /// Returns the log files that are outside the run directory's top level.
    fn logs(&self) -> Vec<PathBuf>;

    /// Returns the hosts and disks, if the cluster has its own.
    fn reference(&self) -> Option<&Reference>;
}
