//! The section `[dev]` of `cairn.toml`.

use std::fmt;
use std::path::PathBuf;

use clap::ValueEnum;
use serde::{Deserialize, Serialize};

/// The settings of a dev cluster: the `[dev]` section of its `cairn.toml`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct DevSettings {
    /// Start of the cluster's port range, P. Masters listen from P+1 and nodes from P+11. The mount serves HTTP on
    /// P+10, and masters from P+91. The S3 gateway listens on P.
    pub(crate) base_port: u16,
    /// Number of masters.
    pub(crate) masters: u16,
    /// Number of storage nodes.
    pub(crate) nodes: u16,
    /// Number of devices per storage node. Each device is a directory with its own store.
    #[serde(default = "default_devices")]
    pub(crate) devices: u16,
    /// Number of data and code chunks, such as `4+2`.
    pub(crate) layout: String,
    /// Size of a cell in bytes.
    pub(crate) cell_size_bytes: u32,
    /// Policy for writes to an existing key.
    #[serde(default)]
    pub(crate) overwrite: OverwritePolicy,
    /// Whether connections are encrypted, and clients need an access key.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) secure: bool,
    /// The mount point, if the cluster has a mount.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) mount: Option<PathBuf>,
    /// Whether the mount shows keys as paths. It is omitted if false.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) directories: bool,
    /// Whether the cluster has an S3 gateway. It is omitted if false, like `directories`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) s3: bool,
}

/// The policy for writes to an existing key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum OverwritePolicy {
    /// Replace the existing file
    #[default]
    Replace,
    /// Refuse the write. Deletion stays allowed, so `cp -f` replaces a file; for object lock, see `cairn versioning`
    Worm,
}

impl fmt::Display for OverwritePolicy {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::Replace => "replace",
            Self::Worm => "worm",
        })
    }
}

/// Returns the default number of devices per node, which also applies if `cairn.toml` has no `devices` setting.
pub(crate) fn default_devices() -> u16 {
    1
}
