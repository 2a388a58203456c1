use std::path::{Path, PathBuf};

use cairn_proto::security::{Authority, Peer, write_secret};
use cairn_report::Failure;

/// The directory that holds a cluster's certificate authority and initial credentials.
#[derive(Debug, Clone)]
pub struct CredentialsDirectory(PathBuf);

impl CredentialsDirectory {
    pub fn at(directory: impl Into<PathBuf>) -> Self {
        Self(directory.into())
    }

    /// Returns the path of the certificate authority, which signs all credentials.
    pub fn authority(&self) -> PathBuf {
        self.0.join("authority.pem")
    }

    pub fn administrator(&self) -> PathBuf {
        self.0.join("administrator.pem")
    }

    /// Returns the path of the credentials shared by all masters.
    pub fn master(&self) -> PathBuf {
        self.0.join("master.pem")
    }

    /// Returns the path of the credentials shared by all storage nodes.
    pub fn node(&self) -> PathBuf {
        self.0.join("node.pem")
    }

    /// Creates the authority and all credentials. Fails instead of overwriting an existing file.
    pub fn create(&self) -> Result<(), Failure> {
        std::fs::create_dir_all(&self.0).map_err(Failure::file("create", &self.0))?;
        let authority = Authority::create()?;
        let write = |path: &Path, text: &str| write_secret(path, text).map_err(Failure::file("write", path));
        write(&self.authority(), &authority.to_pem())?;
        write(&self.master(), &authority.issue(Peer::Master)?)?;
        write(&self.node(), &authority.issue(Peer::Node)?)?;
        write(&self.administrator(), &authority.issue(Peer::Administrator)?)
    }
}
