//! The interface to a system under test: its directory, its daemons, restarts and faults.

use std::fs;
use std::path::{Path, PathBuf};

use cairn_tests::disk_usage::allocated_bytes;
use cairn_tests::fuse::notice;
use cairn_tests::process::Process;

use super::big_file::Durability;
use super::page_cache::drop_page_cache;
use super::system::System;
use super::system_error::SystemError;

/// A process of a system under test.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Daemon {
    /// The process name: `master-N` for a metadata server, `node-N` for a data server, or anything else for other
    /// roles.
    pub(super) name: String,
    pub(super) process: Process,
}

/// A running system under test. Dropping it stops the system and removes its data.
pub(super) trait SystemUnderTest {
    fn system(&self) -> System;

    /// Returns the directory in which the workload runs.
    fn directory(&self) -> PathBuf;

    /// Returns the system's running processes.
    fn daemons(&self) -> Result<Vec<Daemon>, SystemError>;

    /// Configures the system for writes of the given durability, and waits until it accepts them.
    fn prepare_writes(&mut self, _durability: Durability) -> Result<(), SystemError> {
        Ok(())
    }

    /// Writes data that is so far stored only in a write-ahead log to its final place.
    fn flush_write_buffers(&mut self) -> Result<(), SystemError> {
        Ok(())
    }

    /// Writes the dirty pages of all file systems to their disks.
    fn flush_dirty_pages(&self) {
        nix::unistd::sync();
    }

    /// Restarts all daemons and the mount, and drops the page cache.
    fn restart_and_drop_caches(&mut self) -> Result<(), SystemError>;

    /// Kills two nodes. Returns false if the system has no nodes.
    fn kill_two_nodes(&mut self) -> Result<bool, SystemError>;

    /// Returns the disk space that the system uses, summed over all of its data directories.
    fn stored_bytes(&self) -> u64;
}

/// A directory on the local disk, used as a baseline.
#[derive(Debug)]
pub(super) struct DiskBaseline {
    directory: PathBuf,
    removed: bool,
}

impl DiskBaseline {
    /// Uses an existing directory, which is kept on drop.
    pub(super) fn new(directory: &Path) -> Self {
        Self { directory: directory.to_path_buf(), removed: false }
    }

    /// Creates a directory under `work_directory`, which is removed on drop.
    pub(super) fn new_in(work_directory: &Path) -> Result<Self, SystemError> {
        let directory = work_directory.join("disk");
        fs::create_dir_all(&directory).map_err(|error| SystemError::failed(directory.display().to_string(), &error))?;
        Ok(Self { directory, removed: true })
    }
}

impl SystemUnderTest for DiskBaseline {
    fn system(&self) -> System {
        System::Disk
    }

    fn directory(&self) -> PathBuf {
        self.directory.clone()
    }

    fn daemons(&self) -> Result<Vec<Daemon>, SystemError> {
        Ok(Vec::new())
    }

    fn restart_and_drop_caches(&mut self) -> Result<(), SystemError> {
        drop_page_cache()
    }

    fn kill_two_nodes(&mut self) -> Result<bool, SystemError> {
        Ok(false)
    }

    fn stored_bytes(&self) -> u64 {
        allocated_bytes(&self.directory)
    }
}

impl Drop for DiskBaseline {
    fn drop(&mut self) {
        if self.removed && fs::remove_dir_all(&self.directory).is_err() {
            notice(&format!("cannot remove {}", self.directory.display()));
        }
    }
}
