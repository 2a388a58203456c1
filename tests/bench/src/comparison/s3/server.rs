//! The S3 servers under test.

use std::fmt;
use std::path::Path;

use cairn_tests::private_network::in_existing_network;
use cairn_tests::s3_client::S3Endpoint;
use serde::Serialize;

use crate::comparison::peer::{Access, PeerScript};
use crate::comparison::system_error::SystemError;
use crate::comparison::system_under_test::Daemon;

/// A system that the S3 benchmark measures.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, clap::ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub enum S3System {
    /// `cairn server` on three hosts of two disks, with one gateway, TLS between the daemons and layout 3+2
    Cairn,
    /// MinIO with one server, six drives and erasure coding 4+2
    Minio,
    /// MinIO with the same drives in three servers
    MinioCluster,
}

impl S3System {
    /// All systems.
    pub const ALL: [Self; 3] = [Self::Cairn, Self::Minio, Self::MinioCluster];
    pub(crate) const PEERS: [Self; 2] = [Self::Minio, Self::MinioCluster];

    pub(super) fn script(self, work_directory: &Path) -> PeerScript {
        PeerScript::named(&self.to_string(), work_directory)
    }

    /// Returns each kind of server process, with the text that begins the names of its daemons.
    pub(super) fn process_kinds(self) -> &'static [(&'static str, &'static str)] {
        match self {
            Self::Cairn => &[("gateway", "s3"), ("masters", "master-"), ("nodes", "node-")],
            Self::Minio | Self::MinioCluster => &[("server", "minio")],
        }
    }

    pub(super) fn title(self) -> &'static str {
        match self {
            Self::Cairn => "Cairn",
            Self::Minio => "MinIO",
            Self::MinioCluster => "MinIO cluster",
        }
    }
}

impl fmt::Display for S3System {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.pad(&self.title().to_lowercase().replace(' ', "-"))
    }
}

/// A running system. Dropping it stops the system and removes its data.
pub(super) struct Server {
    pub(super) system: S3System,
    pub(super) endpoint: S3Endpoint,
    pub(super) daemons: Vec<Daemon>,
    _cluster: RunningCluster,
}

struct RunningCluster(PeerScript);

impl Drop for RunningCluster {
    fn drop(&mut self) {
        self.0.shut_down();
    }
}

impl Server {
    /// Starts an empty system with its data under `work_directory`.
    pub(super) fn start(system: S3System, work_directory: &Path) -> Result<Self, SystemError> {
        let cluster = RunningCluster(system.script(work_directory));
        cluster.0.start(Access::S3)?;
        let endpoint = S3Endpoint::from_env_file(&work_directory.join(system.to_string()).join("s3.env"));
        Ok(Self { system, endpoint, daemons: cluster.0.daemons()?, _cluster: cluster })
    }

    /// Runs `work` in the network namespace in which the endpoint is reachable.
    pub(super) fn in_its_network(
        &self,
        work: impl FnOnce() -> Result<(), SystemError> + Send,
    ) -> Result<(), SystemError> {
        let namespace = match self.system {
            S3System::Cairn => "/run/netns/cairn-bench-cairn",
            S3System::Minio | S3System::MinioCluster => "/run/netns/cairn-bench-minio",
        };
        in_existing_network(Path::new(namespace), work)
            .map_err(|error| SystemError::failed(format!("cannot join the network namespace {namespace}"), &error))?
    }
}
