//! The facts about this host on which the meaning of a name depends.

use std::collections::HashSet;
use std::ffi::OsString;
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use cairn_mount::fuse::{MountEntry, mount_table};

use crate::mount_description::MountDescription;

/// A Cairn mount, or a bind mount of one.
#[derive(Debug)]
pub(super) struct Mount {
    pub(super) root: PathBuf,
    /// The directory of the file system that is at `root`. It is empty except for a bind mount.
    pub(super) bound: PathBuf,
    pub(super) is_read_only: bool,
    pub(super) description: MountDescription,
}

impl Mount {
    /// Returns the key prefix of the directory that has these parts of a key.
    pub(super) fn directory_of(&self, components: &[String]) -> String {
        components.iter().fold(self.description.prefix.clone(), |prefix, component| prefix + component + "/")
    }
}

/// An entry of the mount table, with its description once that was requested.
type TableRow = (MountEntry, OnceLock<Option<Arc<Mount>>>);

/// The object at a local path.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Local {
    Missing,
    File,
    Directory,
    Link(PathBuf),
}

/// The process's view of the file system. Every path is absolute, and has no link above its last name.
pub(super) trait Host: Send + Sync {
    /// Returns the key of the file for which a queue's worker has started this process.
    fn queue_key(&self) -> Option<&str>;

    /// Returns the working directory, even a deleted one. Returns `None` if its file system was detached, or if it has
    /// moved away from its path.
    fn working_directory(&self) -> Option<&Path>;

    fn has_mounts(&self) -> bool;

    /// Returns the mount point of the Cairn mount that has `path`.
    fn root_of(&self, path: &Path) -> Option<&Path>;

    /// Returns the mount at `root`, unless it does not respond.
    fn mount_at(&self, root: &Path) -> Option<Arc<Mount>>;

    fn local(&self, path: &Path) -> io::Result<Local>;

    /// Returns false if `name` is certainly no directory or link in the working directory. Is fast for many names.
    fn may_lead_elsewhere(&self, name: &str) -> bool;
}

/// Reads each fact when it is first needed.
pub(super) struct ThisHost {
    queue_key: Option<String>,
    working_directory: OnceLock<Option<PathBuf>>,
    /// Empty if no Cairn mount exists.
    mounts: OnceLock<Vec<TableRow>>,
    /// `None` if the working directory cannot be listed.
    directories_and_links: OnceLock<Option<HashSet<OsString>>>,
}

impl ThisHost {
    pub(super) fn new() -> Self {
        Self {
            queue_key: std::env::var_os("CAIRN_QUEUE").and_then(|_| std::env::var("CAIRN_KEY").ok()),
            working_directory: OnceLock::new(),
            mounts: OnceLock::new(),
            directories_and_links: OnceLock::new(),
        }
    }

    fn mounts(&self) -> &[TableRow] {
        self.mounts.get_or_init(|| {
            // A process without `/proc` can still use keys.
            let table = mount_table().ok().filter(|table| table.iter().any(MountEntry::is_cairn));
            table.into_iter().flatten().map(|entry| (entry, OnceLock::new())).collect()
        })
    }

    fn topmost_at(&self, root: &Path) -> Option<&TableRow> {
        self.mounts().iter().rfind(|(entry, _)| entry.path() == root)
    }
}

impl Host for ThisHost {
    fn queue_key(&self) -> Option<&str> {
        self.queue_key.as_deref()
    }

    fn working_directory(&self) -> Option<&Path> {
        let deleted = || {
            let link = std::fs::read_link("/proc/self/cwd").ok()?;
            link.to_str()?.strip_suffix(" (deleted)").map(PathBuf::from)
        };
        let is_current = |path: &PathBuf| self.root_of(path).is_none() || !has_moved_from(path);
        self.working_directory
            .get_or_init(|| std::env::current_dir().ok().or_else(deleted).filter(is_current))
            .as_deref()
    }

    fn has_mounts(&self) -> bool {
        !self.mounts().is_empty()
    }

    fn root_of(&self, path: &Path) -> Option<&Path> {
        let (entry, _) = path.ancestors().find_map(|root| self.topmost_at(root))?;
        entry.is_cairn().then(|| entry.path())
    }

    fn mount_at(&self, root: &Path) -> Option<Arc<Mount>> {
        let (entry, mount) = self.topmost_at(root)?;
        let describe = || {
            let (root, bound) = (root.to_owned(), entry.bound_directory().to_owned());
            let (is_read_only, description) = (entry.is_read_only(), MountDescription::of(entry)?);
            Some(Arc::new(Mount { root, bound, is_read_only, description }))
        };
        mount.get_or_init(describe).clone()
    }

    fn local(&self, path: &Path) -> io::Result<Local> {
        match path.symlink_metadata() {
            Ok(found) if found.is_symlink() => path.read_link().map(Local::Link),
            Ok(found) => Ok(if found.is_dir() { Local::Directory } else { Local::File }),
            Err(error) => match error.kind() {
                ErrorKind::NotFound | ErrorKind::NotADirectory | ErrorKind::InvalidFilename => Ok(Local::Missing),
                _ => Err(error),
            },
        }
    }

    fn may_lead_elsewhere(&self, name: &str) -> bool {
        let list = || -> io::Result<_> {
            let mut names = HashSet::new();
            for entry in std::fs::read_dir(".")? {
                let entry = entry?;
                names.extend((!entry.file_type()?.is_file()).then(|| entry.file_name()));
            }
            Ok(names)
        };
        let names = self.directories_and_links.get_or_init(|| list().ok());
        names.as_ref().is_none_or(|names| names.contains(std::ffi::OsStr::new(name)))
    }
}

/// Returns whether the working directory has files, but `path` no longer leads to it. The kernel keeps the old path
/// after a rename on another mount.
fn has_moved_from(path: &Path) -> bool {
    let inode = |path: &Path| path.metadata().ok().map(|found| found.ino());
    inode(path) != inode(Path::new("."))
        && std::fs::read_dir(".").is_ok_and(|mut entries| matches!(entries.next(), Some(Ok(_))))
}
