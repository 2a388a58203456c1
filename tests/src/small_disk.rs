//! A disk that is soon full: a file system of its own, in memory.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use nix::errno::Errno;
use nix::fcntl::{FallocateFlags, fallocate};
use nix::sys::statvfs::statvfs;
use nix::unistd::Uid;

use crate::finished::Finished;
use crate::fuse::{detach, notice};

/// Mounting what is in memory.
const DEADLINE: Duration = Duration::from_secs(30);

/// A mounted file system; taken away when dropped.
#[derive(Debug)]
pub struct SmallDisk(PathBuf);

impl SmallDisk {
    /// Whether this process may mount. If not, the test that asks says so and shows nothing.
    #[must_use]
    pub fn is_usable() -> bool {
        let usable = Uid::effective().is_root();
        if !usable {
            notice("skipped: a small disk takes root, to mount one");
        }
        usable
    }

    /// A new, empty one, mounted at a folder that does not exist yet.
    ///
    /// # Panics
    /// When it cannot be made.
    #[must_use]
    pub fn new(mount: &Path, size_bytes: u64) -> Self {
        fs::create_dir_all(mount).expect("the test's folder can be written");
        let mut command = Command::new("mount");
        command.args(["-t", "tmpfs", "-o", &format!("size={size_bytes}"), "small-disk"]).arg(mount);
        Finished::of(&mut command, DEADLINE).expect_success();
        Self(mount.to_owned())
    }

    /// Has something else take all but so many bytes, whatever those who live on the disk take meanwhile.
    ///
    /// # Panics
    /// When less is free.
    pub fn fill_up_to(&self, left_bytes: u64) {
        let filler = File::options().create(true).append(true).open(self.filler()).expect("the disk can be written");
        let taken = filler.metadata().expect("the file is open").len();
        let (mut taken, mut free) = (i64::try_from(taken).expect("a small disk"), self.free_bytes());
        assert!(free >= left_bytes, "{free} bytes are free");
        while free > left_bytes {
            let more = i64::try_from(free - left_bytes).expect("a small disk");
            match fallocate(&filler, FallocateFlags::empty(), taken, more) {
                Ok(()) => taken += more,
                // Others were quicker.
                Err(Errno::ENOSPC) => {}
                Err(error) => panic!("the disk cannot be filled: {error}"),
            }
            free = self.free_bytes();
        }
    }

    fn free_bytes(&self) -> u64 {
        let disk = statvfs(&self.0).expect("the disk is mounted");
        disk.blocks_available() * disk.fragment_size()
    }

    /// Gives back what [`Self::fill_up_to`] took.
    ///
    /// # Panics
    /// When it took nothing.
    pub fn empty(&self) {
        fs::remove_file(self.filler()).expect("it was filled");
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
