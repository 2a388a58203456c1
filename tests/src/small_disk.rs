//! A small tmpfs for tests that fill a disk.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use nix::errno::Errno;
use nix::fcntl::{FallocateFlags, fallocate};
use nix::sys::statvfs::statvfs;
use nix::unistd::Uid;

use crate::command_output::CommandOutput;
use crate::fuse::{detach, notice};

/// Timeout for mounting the tmpfs.
const DEADLINE: Duration = Duration::from_secs(30);

/// A mounted tmpfs of limited size. Dropping this value unmounts it.
#[derive(Debug)]
pub struct SmallDisk(PathBuf);

impl SmallDisk {
    /// Returns true if this process may mount a disk. Otherwise prints a notice that the test is skipped.
    #[must_use]
    pub fn is_usable() -> bool {
        let usable = Uid::effective().is_root();
        if !usable {
            notice("skipped: mounting a small disk requires root");
        }
        usable
    }

    /// Creates the directory `mount` and mounts an empty tmpfs of `size_bytes` there.
    ///
    /// # Panics
    /// Panics if the tmpfs cannot be mounted.
    #[must_use]
    pub fn new(mount: &Path, size_bytes: u64) -> Self {
        fs::create_dir_all(mount).expect("failed to write to the test directory");
        let mut command = Command::new("mount");
        command.args(["-t", "tmpfs", "-o", &format!("size={size_bytes}"), "small-disk"]).arg(mount);
        CommandOutput::run(&mut command, DEADLINE).expect_success();
        Self(mount.to_owned())
    }

    /// Grows a filler file until at most `left_bytes` are free, even while other processes write to the disk.
    ///
    /// # Panics
    /// Panics if fewer than `left_bytes` are free at the start.
    pub fn fill_up_to(&self, left_bytes: u64) {
        let filler =
            File::options().create(true).append(true).open(self.filler()).expect("failed to write to the disk");
        let taken = filler.metadata().expect("failed to stat the filler file").len();
        let (mut taken, mut free) = (i64::try_from(taken).expect("size out of range"), self.free_bytes());
        assert!(free >= left_bytes, "only {free} bytes are free");
        while free > left_bytes {
            let more = i64::try_from(free - left_bytes).expect("size out of range");
            match fallocate(&filler, FallocateFlags::empty(), taken, more) {
                Ok(()) => taken += more,
                // Another process used some of the space first, so measure again.
                Err(Errno::ENOSPC) => {}
                Err(error) => panic!("cannot fill the disk: {error}"),
            }
            free = self.free_bytes();
        }
    }

    fn free_bytes(&self) -> u64 {
        let disk = statvfs(&self.0).expect("failed to query the free space");
        disk.blocks_available() * disk.fragment_size()
    }

    /// Frees the space that [`Self::fill_up_to`] allocated.
    ///
    /// # Panics
    /// Panics if the disk has not been filled.
    pub fn empty(&self) {
        fs::remove_file(self.filler()).expect("failed to remove the filler file");
    }

    fn filler(&self) -> PathBuf {
        self.0.join("something-else")
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        detach(&self.0);
    }
}
