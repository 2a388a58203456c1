use std::time::Duration;

/// The programs among which `flock` and `fcntl` locks apply.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[non_exhaustive]
pub enum LockScope {
    /// The programs of all mounts of the cluster.
    #[default]
    Cluster,
    /// The programs of this mount. A lock needs no request to the masters.
    Local,
}

/// The optional features of a mount. Start from the default, and set the fields that differ.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct MountFeatures {
    /// Whether the key `a/b/c` is shown as a path. Otherwise the mount is one flat directory.
    pub directories: bool,
    /// Whether programs can store extended attributes in the `user` namespace.
    pub user_attributes: bool,
    /// Whether `link` creates an independent file that shares the data. Otherwise it fails.
    pub copies_hard_links: bool,
    /// The scope of file locks.
    pub locks: LockScope,
    /// The time between commits of the files that are open with `O_APPEND`. With `None` or zero, they wait for `close`.
    pub commit_interval: Option<Duration>,
}
