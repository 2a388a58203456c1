//! The scratch directory of a recovery. It is on the new master's disk, and so is encrypted if that disk is.

use std::cmp::Reverse;
use std::fs::{self, File, TryLockError};
use std::io;
use std::path::{Path, PathBuf};

use cairn_disk::{create_data_dir, if_exists, sync_dir};
use cairn_master::{Config, ConfigFile};
use cairn_proto::wire::Encryption;
use cairn_report::{Failure, Reporter};

use crate::backups::space;
use crate::daemon_config::{self, Group, MasterSettings};
use crate::disk::{Disk, MASTER_DIR, RUN_DIR};
use crate::failure::ServerFailure;
use crate::host::Host;
use crate::master_directory;

const SCRATCH_DIR: &str = "recovery";
/// The parts of a master's directory that hold its data. Its markers would prevent the copy from being opened.
const MASTER_PARTS: [&str; 3] = ["identity.toml", "log", "state"];

/// A readable disk of the cluster.
pub(super) struct LabelledDisk {
    pub(super) disk: Disk,
    pub(super) root: PathBuf,
    pub(super) master_name: String,
}

/// A directory that is deleted on drop, or else by the next recovery.
pub(super) struct Workspace<'a> {
    host: &'a Host,
    pub(super) disk: &'a LabelledDisk,
    path: PathBuf,
    pub(super) reporter: &'a dyn Reporter,
}

/// Locks the masters' directories. A server in another container can use them without occupying this host's ports.
pub(super) fn lock_masters(disks: &[LabelledDisk]) -> Result<Vec<File>, ServerFailure> {
    // A directory that cannot be read is reported when it is copied.
    let files = disks.iter().filter_map(|disk| Some((disk, File::open(disk.root.join(MASTER_DIR).join("lock")).ok()?)));
    let lock = |(LabelledDisk { disk, .. }, file): (&LabelledDisk, File)| match file.try_lock() {
        Ok(()) => Ok(file),
        Err(TryLockError::WouldBlock) => Err(format!("a master is running on {disk}; stop its server first")),
        Err(TryLockError::Error(error)) => Err(format!("cannot lock the master on {disk}: {error}; check the disk")),
    };
    files.map(lock).collect::<Result<_, _>>().map_err(ServerFailure::Disk)
}

impl<'a> Workspace<'a> {
    /// Creates the directory on the first writable disk that has at least half the free space of any other.
    pub(super) fn create(
        host: &'a Host,
        disks: &'a [LabelledDisk],
        reporter: &'a dyn Reporter,
    ) -> Result<Self, ServerFailure> {
        let mut writable = Vec::new();
        for disk in disks {
            let path = disk.root.join(SCRATCH_DIR);
            let created = if_exists(fs::remove_dir_all(&path)).and_then(|_| create_data_dir(&path));
            match created.and_then(|()| space(&path)) {
                Ok((free_bytes, _)) => writable.push((Self { host, disk, path, reporter }, free_bytes)),
                Err(error) => reporter.warning(&format_args!("cannot write to {}: {error}", disk.disk)),
            }
        }
        let enough_bytes = writable.iter().map(|(_, free_bytes)| free_bytes / 2).max().unwrap_or(0);
        // While a host is being converted, metadata must not move from an encrypted disk to a plain one.
        let best = writable.into_iter().min_by_key(|(Self { disk, .. }, free_bytes)| {
            (!Encryption::of_directory(&disk.root).is_encrypted(), Reverse(enough_bytes.min(*free_bytes)))
        });
        let none =
            || ServerFailure::Disk("no disk is writable; run this command as root, or check the disks".to_owned());
        best.map(|(workspace, _)| workspace).ok_or_else(none)
    }

    /// Returns the configuration of master `id` in the subdirectory `name`.
    pub(super) fn config(&self, name: &str, id: u64) -> Result<Config, Failure> {
        let settings = MasterSettings { id, name: self.disk.master_name.clone(), slot: 0, group: Group::Existing };
        let table = daemon_config::master(self.host, &self.disk.root, &settings);
        let ConfigFile { config, .. } = daemon_config::parse("master", table)?;
        Ok(Config { dir: self.path.join(name), ..config })
    }

    /// Durably makes the complete master in `directory` the master of this disk.
    pub(super) async fn install(&self, directory: &Path) -> Result<(), Failure> {
        let LabelledDisk { disk, root, .. } = self.disk;
        master_directory::set_aside(disk).await?;
        let install = || {
            // Without a former configuration, the master gets the first port, which its group has recorded.
            if_exists(fs::remove_file(root.join(RUN_DIR).join("master.toml")))?;
            fs::rename(directory, root.join(MASTER_DIR))?;
            sync_dir(root)
        };
        install().map_err(Failure::file("install the master on", &disk.path))
    }
}

impl Drop for Workspace<'_> {
    fn drop(&mut self) {
        if let Err(error) = fs::remove_dir_all(&self.path) {
            self.reporter.warning(&format_args!("cannot delete {}: {error}", self.path.display()));
        }
    }
}

/// Copies the data of a stopped master durably.
pub(super) fn copy_master(from: &Path, to: &Path) -> io::Result<()> {
    create_data_dir(to)?;
    MASTER_PARTS.iter().try_for_each(|part| copy_tree(&from.join(part), &to.join(part)))?;
    sync_dir(to)
}

fn copy_tree(from: &Path, to: &Path) -> io::Result<()> {
    if fs::symlink_metadata(from)?.is_dir() {
        create_data_dir(to)?;
        for entry in fs::read_dir(from)? {
            let name = entry?.file_name();
            copy_tree(&from.join(&name), &to.join(&name))?;
        }
    } else {
        // Tables are immutable, so a copy on the same disk can share them.
        let is_linked = from.extension().is_some_and(|extension| extension == "sst") && fs::hard_link(from, to).is_ok();
        if !is_linked {
            fs::copy(from, to)?;
        }
    }
    File::open(to)?.sync_all()
}
