//! Options for test clusters.

use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::watchdog::MAX_LIFETIME;

/// The configuration of a [`DevCluster`](crate::DevCluster). The default matches `cairn dev`, without a mount.
#[derive(Debug, Clone)]
#[must_use]
#[allow(clippy::struct_excessive_bools, reason = "each is a flag of `cairn dev`")]
pub struct ClusterOptions {
    pub(crate) masters: usize,
    pub(crate) nodes: usize,
    pub(crate) devices: usize,
    pub(crate) layout: String,
    pub(crate) mounted: bool,
    pub(crate) directories: bool,
    pub(crate) write_once: bool,
    pub(crate) secure: bool,
    pub(crate) s3: bool,
    pub(crate) max_lifetime: Duration,
    pub(crate) preload: Option<PathBuf>,
    pub(crate) parent: Option<PathBuf>,
    pub(crate) existing: Option<PathBuf>,
}

impl Default for ClusterOptions {
    fn default() -> Self {
        let layout = "4+2".to_owned();
        Self {
            masters: 3,
            nodes: 6,
            devices: 1,
            layout,
            mounted: false,
            directories: false,
            write_once: false,
            secure: false,
            s3: false,
            max_lifetime: MAX_LIFETIME,
            preload: None,
            parent: None,
            existing: None,
        }
    }
}

impl ClusterOptions {
    /// Returns the default options with a single master, for tests that focus on nodes.
    pub fn one_master() -> Self {
        Self { masters: 1, ..Self::default() }
    }

    /// Returns options for a small cluster: one master and three nodes with layout 2+1.
    pub fn small() -> Self {
        Self { masters: 1, nodes: 3, layout: "2+1".to_owned(), ..Self::default() }
    }

    /// Sets the number of masters.
    pub fn masters(mut self, masters: usize) -> Self {
        self.masters = masters;
        self
    }

    /// Sets the number of nodes.
    pub fn nodes(mut self, nodes: usize) -> Self {
        self.nodes = nodes;
        self
    }

    /// Sets the number of devices per node.
    pub fn devices(mut self, devices: usize) -> Self {
        self.devices = devices;
        self
    }

    /// Sets the layout, such as `4+2`.
    pub fn layout(mut self, layout: &str) -> Self {
        layout.clone_into(&mut self.layout);
        self
    }

    /// Forbids overwriting keys.
    pub fn write_once(mut self) -> Self {
        self.write_once = true;
        self
    }

    /// Enables encrypted connections and access keys.
    pub fn secure(mut self) -> Self {
        self.secure = true;
        self
    }

    /// Makes `cairn dev` run an S3 gateway.
    pub fn s3(mut self) -> Self {
        self.s3 = true;
        self
    }

    /// Loads `library` into the daemons and the commands.
    pub fn preloading(mut self, library: PathBuf) -> Self {
        self.preload = Some(library);
        self
    }

    /// Puts the cluster in a new subdirectory of `parent`, instead of beside the other test clusters.
    pub fn inside(mut self, parent: &Path) -> Self {
        self.parent = Some(parent.to_owned());
        self
    }

    /// Starts the stopped cluster in `dir` instead of a new one. `dir` is renamed, so it must be on the same disk.
    pub fn existing(mut self, dir: PathBuf) -> Self {
        self.existing = Some(dir);
        self
    }

    /// Extends the watchdog timeout by `extra`.
    pub fn extend_lifetime(mut self, extra: Duration) -> Self {
        self.max_lifetime += extra;
        self
    }

    /// Makes `cairn dev` mount the cluster.
    pub fn mounted(mut self) -> Self {
        self.mounted = true;
        self
    }

    /// Makes `cairn dev` mount the cluster with directories.
    pub fn mounted_with_directories(mut self) -> Self {
        self.directories = true;
        self.mounted()
    }
}
