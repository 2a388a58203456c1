use std::path::{Path, PathBuf};
use std::{fs, io};

use cairn_disk::replace_file;
use cairn_proto::ids::{ClusterId, IncarnationId, NodeId};
use serde::{Deserialize, Serialize};

use crate::devices::{DeviceError, KnownDevice, is_damaged_text};

/// Format version of the node directory. Increase it whenever an older binary could misread the contents.
pub const FORMAT_VERSION: u32 = 2;

/// Format version written for a node without `devices`, so that binaries without device support can still read it.
const FORMAT_WITHOUT_DEVICES: u32 = 1;

pub(crate) const IDENTITY_FILE: &str = "identity.toml";
/// Temporary file that remains if the process crashes while writing the identity file.
pub(crate) const IDENTITY_TEMP_FILE: &str = "identity.toml.new";

/// The contents of `identity.toml`: the ids of the node, its incarnation and its cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Identity {
    /// The node id.
    pub node: NodeId,
    /// The incarnation id, which changes when all of the node's data is lost.
    pub incarnation: IncarnationId,
    /// The cluster id, or `None` before the node first joins a cluster.
    pub cluster: Option<ClusterId>,
    /// The name that the node had when the directory was created.
    pub name: String,
    /// The node's devices. Empty if chunks are stored directly in the node directory.
    pub(crate) devices: Vec<KnownDevice>,
}

/// An error that prevents a node from using its directory. The data in the directory is left unchanged.
#[derive(Debug, thiserror::Error)]
pub enum IdentityError {
    /// A file system operation failed.
    #[error("{path}: {source}")]
    Io {
        /// The affected path.
        path: PathBuf,
        /// The underlying I/O error.
        source: io::Error,
    },
    /// Another process has locked the directory.
    #[error("{0} is in use by another node process; stop that process first")]
    Locked(PathBuf),
    /// The directory contains files but no identity file.
    #[error("{0} is not empty and is not a node directory; set dir to an empty directory or to this node's directory")]
    NotANode(PathBuf),
    /// The directory was written by a newer version of Cairn.
    #[error(
        "{dir} has format {found}, but this version supports only formats up to {FORMAT_VERSION}; run a newer version"
    )]
    UnsupportedFormat {
        /// The node directory.
        dir: PathBuf,
        /// The format version in the identity file.
        found: u32,
    },
    /// The identity file cannot be parsed.
    #[error("{path} is damaged ({why}); restore the file, or use an empty directory to start as a new node")]
    Damaged {
        /// The path of the identity file.
        path: PathBuf,
        /// The parse error.
        why: String,
    },
    /// The directory belongs to a node with a different name.
    #[error(
        "{dir} belongs to node {theirs}, but this node is {ours}; check whether node directories were swapped or \
     copied"
    )]
    WrongNode {
        /// The node directory.
        dir: PathBuf,
        /// The node name in the identity file.
        theirs: String,
        /// The node name in the configuration.
        ours: String,
    },
    /// A device cannot be used.
    #[error(transparent)]
    Device(#[from] DeviceError),
    /// The node already belongs to a different cluster than the masters.
    #[error(
        "this node belongs to cluster {ours} and the masters to cluster {theirs}; \
             correct the list of masters, or give the node an empty directory"
    )]
    WrongCluster {
        /// The cluster id in the identity file.
        ours: ClusterId,
        /// The cluster id of the masters.
        theirs: ClusterId,
    },
}

#[derive(Serialize, Deserialize)]
struct IdentityToml {
    format: u32,
    name: String,
    /// The name and id of each device. Written before the required fields, so that a truncated file fails to parse
    /// instead of listing fewer devices.
    #[serde(skip_serializing_if = "Vec::is_empty", default)]
    devices: Vec<(String, String)>,
    node: String,
    incarnation: String,
    #[serde(skip_serializing_if = "Option::is_none", default)]
    cluster: Option<String>,
}

#[derive(Deserialize)]
struct FormatHeader {
    format: u32,
}

impl Identity {
    /// Generates the identity of a new node that has not joined a cluster.
    pub(crate) fn new(name: &str) -> Self {
        Self {
            node: NodeId::generate(),
            incarnation: IncarnationId::generate(),
            cluster: None,
            name: name.to_owned(),
            devices: Vec::new(),
        }
    }

    /// Reads the identity file in `dir`. Fails if it does not belong to the node called `name`.
    pub fn read(dir: &Path, name: &str) -> Result<Self, IdentityError> {
        let path = dir.join(IDENTITY_FILE);
        let text = match fs::read_to_string(&path) {
            Ok(text) => text,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Err(IdentityError::NotANode(dir.into())),
            Err(error) if is_damaged_text(&error) => {
                return Err(IdentityError::Damaged { path, why: error.to_string() });
            }
            Err(source) => return Err(IdentityError::Io { path, source }),
        };
        let damaged = |why: String| IdentityError::Damaged { path: path.clone(), why };
        let format = toml::from_str::<FormatHeader>(&text).map_err(|error| damaged(error.message().to_owned()))?.format;
        if format > FORMAT_VERSION {
            return Err(IdentityError::UnsupportedFormat { dir: dir.into(), found: format });
        }
        let text = toml::from_str::<IdentityToml>(&text).map_err(|error| damaged(error.message().to_owned()))?;
        let id = |error: uuid::Error| damaged(error.to_string());
        let known =
            |(name, device): (String, String)| Ok::<_, uuid::Error>(KnownDevice { device: device.parse()?, name });
        let identity = Self {
            devices: text.devices.into_iter().map(known).collect::<Result<_, _>>().map_err(id)?,
            node: text.node.parse().map_err(id)?,
            incarnation: text.incarnation.parse().map_err(id)?,
            cluster: text.cluster.map(|cluster| cluster.parse()).transpose().map_err(id)?,
            name: text.name,
        };
        if identity.name != name {
            return Err(IdentityError::WrongNode { dir: dir.into(), theirs: identity.name, ours: name.to_owned() });
        }
        Ok(identity)
    }

    /// Replaces the identity file atomically and returns the identity. The file and its directory are synced, so no
    /// chunk is ever acknowledged under an identity that a power failure could roll back.
    pub(crate) fn save(self, dir: &Path) -> Result<Self, IdentityError> {
        let text = IdentityToml {
            format: if self.devices.is_empty() { FORMAT_WITHOUT_DEVICES } else { FORMAT_VERSION },
            name: self.name.clone(),
            devices: self.devices.iter().map(|known| (known.name.clone(), known.device.to_string())).collect(),
            node: self.node.to_string(),
            incarnation: self.incarnation.to_string(),
            cluster: self.cluster.map(|cluster| cluster.to_string()),
        };
        let text = toml::to_string(&text).expect("strings and integers always serialize to TOML");
        let path = dir.join(IDENTITY_FILE);
        replace_file(&path, text.as_bytes()).map_err(io_error(&path))?;
        Ok(self)
    }
}

pub(crate) fn io_error(path: &Path) -> impl FnOnce(io::Error) -> IdentityError {
    let path = path.to_owned();
    move |source| IdentityError::Io { path, source }
}
