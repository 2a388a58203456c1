//! A disk that simulates power cuts by discarding unsynced writes. It can also fail or hang.
//!
//! The disk is an ext4 image on a loop device. A power cut shuts down the file system without flushing its journal,
//! kills the processes that use it, and remounts it. Data that was only in the page cache is lost; data that reached
//! the device survives.

use std::fs::{self, File};
use std::io::Write;
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use nix::sys::signal::Signal;
use nix::unistd::Uid;

use crate::command_output::CommandOutput;
use crate::fuse::{detach, is_mounted, notice};
use crate::process::Process;
use crate::wait;

/// Timeout for creating, mounting or unmounting the file system.
const DEADLINE: Duration = Duration::from_secs(30);
/// The size of the sparse image file.
const SIZE_BYTES: u64 = 4 << 30;
/// The kernel's `FS_IOC_SHUTDOWN` ioctl: `_IOR('X', 125, __u32)`.
const SHUT_DOWN: libc::c_ulong = 0x8004_587d;
/// The shutdown flag that skips flushing the journal.
const NO_LOG_FLUSH: u32 = 2;

/// Returns true if the kernel can encrypt ext4. Otherwise prints a notice that the test is skipped.
#[must_use]
pub fn has_fscrypt() -> bool {
    let is_supported = Path::new("/sys/fs/ext4/features/encryption").exists();
    if !is_supported {
        notice("skipped: the kernel has no fscrypt");
    }
    is_supported
}

/// The state of the processes at the time of a power cut.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ProcessState {
    /// The processes are paused first, so everything that they acknowledged must survive.
    Stopped,
    /// The processes keep running, so the cut interrupts their writes. Acknowledgements after the cut begins are
    /// meaningless.
    Running,
}

/// A loop-mounted ext4 file system that can lose power. Dropping this value unmounts it.
#[derive(Debug)]
pub struct PowerCutDisk {
    image: PathBuf,
    mount: PathBuf,
}

impl PowerCutDisk {
    /// Returns true if this process may mount a disk. Otherwise prints a notice that the test is skipped.
    #[must_use]
    pub fn is_usable() -> bool {
        let usable = Uid::effective().is_root();
        if !usable {
            notice("skipped: mounting a disk for power cuts requires root");
        }
        usable
    }

    /// Creates an empty disk and mounts it at `mount`, which must not exist yet. The image file is stored next to
    /// `mount`.
    ///
    /// # Panics
    /// Panics if the disk cannot be created or mounted.
    #[must_use]
    pub fn new(mount: &Path) -> Self {
        let disk = Self { image: mount.with_extension("img"), mount: mount.to_owned() };
        let image = File::create_new(&disk.image).expect("failed to write to the test directory");
        image.set_len(SIZE_BYTES).expect("failed to resize the disk image");
        fs::create_dir(&disk.mount).expect("failed to write to the test directory");
        CommandOutput::run(Command::new("mkfs.ext4").args(["-q", "-F"]).arg(&disk.image), DEADLINE).expect_success();
        disk.mount();
        disk
    }

    /// Returns the mount point.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.mount
    }

    /// Simulates a power cut: discards unsynced writes, kills `processes` and remounts the disk. `processes` must
    /// include every process with open files on the disk.
    ///
    /// # Panics
    /// Panics if unsynced data survived the cut.
    #[track_caller]
    pub fn cut(&self, processes: &[Process], at_work: ProcessState) {
        if at_work == ProcessState::Stopped {
            // A sync that races with the cut could be acknowledged as successful, so pause the processes first.
            for process in processes {
                process.signal(Signal::SIGSTOP);
            }
            for process in processes {
                process.wait_stopped(DEADLINE);
            }
        }
        let canary = self.write_canary();
        if at_work == ProcessState::Running {
            self.sync_another_file();
        }
        self.shut_down();
        for process in processes {
            process.kill_if_alive();
        }
        self.unmount();
        self.mount();
        let left = fs::read_to_string(canary).unwrap_or_default();
        assert!(left.is_empty(), "inconclusive: unsynced data survived the power cut: {left:?}");
    }

    /// Syncs an unrelated file, as any other program on the disk might. This commits the journal, including the new
    /// sizes of files whose data has not been written yet.
    fn sync_another_file(&self) {
        let file = File::options().create(true).append(true).open(self.mount.join("another"));
        let synced = file.and_then(|mut file| file.write_all(b"synced").and_then(|()| file.sync_all()));
        synced.expect("failed to write to the disk");
    }

    /// Writes an unsynced file whose loss proves that the cut worked. The name is new each time, because ext4 eagerly
    /// flushes data that replaces the content of an existing file.
    fn write_canary(&self) -> PathBuf {
        let canary = self.mount.join(format!("canary-{:016x}", rand::random::<u64>()));
        fs::write(&canary, "not synced").expect("failed to write to the disk");
        canary
    }

    /// Blocks all writes to the disk until [`Self::thaw`]. A process that waits for the disk cannot be killed.
    pub fn freeze(&self) {
        self.fsfreeze("--freeze").expect_success();
    }

    /// Resumes the writes to a frozen disk.
    pub fn thaw(&self) {
        self.fsfreeze("--unfreeze").expect_success();
    }

    fn fsfreeze(&self, action: &str) -> CommandOutput {
        self.assert_mounted();
        CommandOutput::run(Command::new("fsfreeze").arg(action).arg(&self.mount), DEADLINE)
    }

    /// Keeps a fault from hitting the file system beneath the mount point.
    fn assert_mounted(&self) {
        assert!(is_mounted(&self.mount), "{} is not mounted", self.mount.display());
    }

    /// Discards unsynced writes, and fails all further I/O with `EIO` until the disk is unmounted and mounted again.
    pub fn shut_down(&self) {
        self.assert_mounted();
        let root = File::open(&self.mount).expect("failed to open the mount point");
        let how = NO_LOG_FLUSH;
        #[allow(unsafe_code)]
        // SAFETY: the descriptor is open, and the kernel reads one u32 at the address, which outlives the call.
        let result = unsafe { libc::ioctl(root.as_raw_fd(), SHUT_DOWN, &raw const how) };
        let error = std::io::Error::last_os_error();
        assert!(result == 0, "cannot shut {} down: {error}", self.mount.display());
    }

    /// Mounts the disk again.
    pub fn mount(&self) {
        let mut mount = Command::new("mount");
        CommandOutput::run(mount.args(["-o", "loop"]).arg(&self.image).arg(&self.mount), DEADLINE).expect_success();
    }

    /// Unmounts the disk and waits until the loop device is released. A mount namespace created in the meantime can
    /// keep the file system alive, and remounting would then reuse the instance that was shut down.
    pub fn unmount(&self) {
        wait::until_true("no process uses the disk", DEADLINE, || nix::mount::umount(&self.mount).is_ok());
        wait::until_true("the loop device is released", DEADLINE, || !self.is_in_use());
    }

    /// Returns true if a loop device is attached to the image.
    fn is_in_use(&self) -> bool {
        let devices = fs::read_dir("/sys/block").expect("failed to list the block devices").flatten();
        let image = self.image.to_str().expect("the path is not UTF-8");
        devices
            .filter_map(|device| fs::read_to_string(device.path().join("loop/backing_file")).ok())
            .any(|backing_file| backing_file.trim_end() == image)
    }
}

impl Drop for PowerCutDisk {
    fn drop(&mut self) {
        if is_mounted(&self.mount) {
            // This fails unless the disk is frozen.
            let _ = self.fsfreeze("--unfreeze");
        }
        detach(&self.mount);
    }
}

#[cfg(test)]
mod tests {
    use std::fs::{self, File};
    use std::io::Write;
    use std::process::{Command, Stdio};
    use std::time::Duration;

    use super::{PowerCutDisk, ProcessState};
    use crate::binary::profile_directory;
    use crate::fuse::UNMOUNT_OTHER_TESTS;
    use crate::wait;

    #[test]
    fn power_cut_loses_only_unsynced_data() {
        if !PowerCutDisk::is_usable() {
            return;
        }
        let directory = tempfile::tempdir_in(profile_directory()).unwrap();
        let disk = PowerCutDisk::new(&directory.path().join("disk"));
        for round in 0..3 {
            let (kept, lost) = (disk.path().join(format!("kept-{round}")), disk.path().join(format!("lost-{round}")));
            let mut synced = File::create_new(&kept).unwrap();
            synced.write_all(b"synced").unwrap();
            synced.sync_all().unwrap();
            File::open(disk.path()).unwrap().sync_all().unwrap();
            synced.write_all(b"and more").unwrap();
            fs::write(&lost, "not synced").unwrap();
            drop(synced);
            let at_work = if round == 0 { ProcessState::Running } else { ProcessState::Stopped };
            disk.cut(&[], at_work);
            let left = fs::read_to_string(&kept).unwrap();
            // The unrelated sync journaled the new file size, but the data never reached the disk.
            let synced = if at_work == ProcessState::Running { left.trim_end_matches('\0') } else { &left };
            assert_eq!(synced, "synced");
            assert_eq!(fs::read(&lost).unwrap_or_default(), b"");
        }
    }

    #[test]
    fn mount_namespace_does_not_keep_disk_in_use() {
        if !PowerCutDisk::is_usable() {
            return;
        }
        let directory = tempfile::tempdir_in(profile_directory()).unwrap();
        let disk = PowerCutDisk::new(&directory.path().join("disk"));
        let up = directory.path().join("up");
        let script = format!("set -e; {UNMOUNT_OTHER_TESTS}; touch \"$0\"; read -r");
        let mut apart = Command::new("unshare");
        apart.args(["--mount", "bash", "-c", &script]).arg(&up).stdin(Stdio::piped());
        let mut apart = apart.spawn().unwrap();
        wait::until_true("the mount namespace is ready", Duration::from_secs(10), || up.exists());
        disk.cut(&[], ProcessState::Stopped);
        // Closing standard input makes the script exit.
        drop(apart.stdin.take());
        apart.wait().unwrap();
    }
}
