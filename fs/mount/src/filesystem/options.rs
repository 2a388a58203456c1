//! The settings of a file system.

use std::time::Duration;

use cairn_codec::Layout;

/// Default of [`FileSystemOptions::row_memory_bytes`].
const ROW_MEMORY_BYTES: usize = 96 << 20;
/// Default of [`FileSystemOptions::inode_limit`].
const INODE_LIMIT: usize = 200_000;
/// Default of [`FileSystemOptions::directory_mode`].
const DIRECTORY_MODE: u32 = 0o755;

/// Default of [`FileSystemOptions::commit_interval`].
const COMMIT_INTERVAL: Duration = Duration::from_secs(30);

/// The policy for uncommitted data of a writer that is killed by a signal.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum KilledWriter {
    /// Commit the data written so far, and record the signal with the blob.
    #[default]
    Commits,
    /// Discard the uncommitted data. The key keeps its last commit.
    Aborts,
}

/// The options of a file system.
#[derive(Debug, Clone, PartialEq, Eq)]
#[allow(clippy::struct_excessive_bools, reason = "the flags are independent options")]
pub struct FileSystemOptions {
    /// The layout of new files. `None` selects the cluster's default.
    pub layout: Option<Layout>,
    /// The memory limit for buffered rows, shared by all open files. Writers wait when it is reached.
    pub row_memory_bytes: usize,
    /// The number of inodes above which the kernel is asked to evict the oldest.
    pub inode_limit: usize,
    /// The policy for files whose writer is killed by a signal.
    pub killed_writer: KilledWriter,
    /// The directory's owner, unless one is stored in the cluster.
    pub uid: u32,
    /// The directory's group, unless one is stored in the cluster.
    pub gid: u32,
    /// The directory's permission bits, unless they are stored in the cluster.
    pub directory_mode: u32,
    /// Whether the key `a/b/c` is shown as a path. Otherwise the mount is one flat directory.
    pub directories: bool,
    /// Whether programs can store extended attributes in the `user` namespace.
    pub user_attributes: bool,
    /// Whether `link` creates a copy that shares the data. Otherwise it fails.
    pub copies_hard_links: bool,
    /// Whether new entries get the owner and group of their directory instead of their creator's.
    pub inherits_owner: bool,
    /// The scope of file locks.
    pub locks: LockScope,
    /// The age at which the changes of an open file are stored: appends by a commit, and others as an unfinished version.
    /// With `None` or zero, they wait for `close`.
    pub commit_interval: Option<Duration>,
    /// Whether open files are committed instead of saved as unfinished versions. Other clients can then see a part.
    pub commits_all: bool,
    /// The time without progress after which a write or a commit fails, which discards the file's uncommitted data.
    /// With `None`, they wait for as long as that data can still be stored.
    pub write_timeout: Option<Duration>,
    /// Whether an open for reading may rely on the watch instead of asking the masters (`nocto`).
    pub trusts_watch: bool,
}

impl Default for FileSystemOptions {
    fn default() -> Self {
        Self {
            layout: None,
            row_memory_bytes: ROW_MEMORY_BYTES,
            inode_limit: INODE_LIMIT,
            killed_writer: KilledWriter::default(),
            uid: nix::unistd::getuid().as_raw(),
            gid: nix::unistd::getgid().as_raw(),
            directory_mode: DIRECTORY_MODE,
            directories: false,
            user_attributes: false,
            copies_hard_links: false,
            inherits_owner: false,
            locks: LockScope::default(),
            commit_interval: Some(COMMIT_INTERVAL),
            commits_all: false,
            write_timeout: None,
            trusts_watch: false,
        }
    }
}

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
