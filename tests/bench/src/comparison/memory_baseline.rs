use std::fs;
use std::io::{BufRead, BufReader};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use cairn_tests::fuse::{detach, notice};
use cairn_tests::process::Process;
use nix::sys::stat::{major, minor};

use super::page_cache::drop_page_cache;
use super::system::System;
use super::system_error::SystemError;
use super::system_under_test::{Daemon, SystemUnderTest};
use crate::memory_mount::READY;

/// The kernel's read-ahead size, the same as on a Cairn mount.
const READ_AHEAD_KIB: &str = "1024";

/// An in-memory FUSE mount, served by a child process.
#[derive(Debug)]
pub(super) struct MemoryBaseline {
    directory: PathBuf,
    server: Child,
}

impl MemoryBaseline {
    /// Returns the mount point under `work_directory`.
    pub(super) fn path_in(work_directory: &Path) -> PathBuf {
        work_directory.join(System::Memory.to_string())
    }

    /// Mounts an empty file system under `work_directory`.
    pub(super) fn mount(work_directory: &Path) -> Result<Self, SystemError> {
        let directory = Self::path_in(work_directory);
        let failed = |error: std::io::Error| SystemError::failed(directory.display().to_string(), &error);
        fs::create_dir_all(&directory).map_err(failed)?;
        let mut command = Command::new(std::env::current_exe().map_err(failed)?);
        command.arg("memory-mount").arg(&directory).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut server = command.spawn().map_err(failed)?;
        let output = server.stdout.take().expect("stdout is piped");
        let mounted = Self { directory: directory.clone(), server };
        let mut line = String::new();
        BufReader::new(output).read_line(&mut line).map_err(failed)?;
        if line.trim_end() != READY {
            return Err(SystemError::failed(
                directory.display().to_string(),
                &"cannot mount the in-memory file system",
            ));
        }
        let device = fs::metadata(&directory).map_err(failed)?.dev();
        let setting = format!("/sys/class/bdi/{}:{}/read_ahead_kb", major(device), minor(device));
        fs::write(&setting, READ_AHEAD_KIB).map_err(|error| SystemError::failed(setting, &error))?;
        Ok(mounted)
    }
}

impl SystemUnderTest for MemoryBaseline {
    fn system(&self) -> System {
        System::Memory
    }

    fn directory(&self) -> PathBuf {
        self.directory.clone()
    }

    fn daemons(&self) -> Result<Vec<Daemon>, SystemError> {
        Ok(vec![Daemon { name: "mount".to_owned(), process: Process::new(self.server.id()) }])
    }

    /// Drops only the page cache, because a restart would lose the files.
    fn restart_and_drop_caches(&mut self) -> Result<(), SystemError> {
        drop_page_cache()
    }

    fn kill_two_nodes(&mut self) -> Result<bool, SystemError> {
        Ok(false)
    }

    fn stored_bytes(&self) -> u64 {
        0
    }
}

impl Drop for MemoryBaseline {
    fn drop(&mut self) {
        drop(self.server.stdin.take());
        if !self.server.wait().is_ok_and(|status| status.success()) {
            notice(&format!("the mount process for {} did not exit cleanly", self.directory.display()));
            detach(&self.directory);
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::comparison::row::Row;
    use crate::comparison::system::System;

    #[test]
    fn memory_mount_skips_unsupported_rows() {
        let left_out: Vec<Row> = Row::all().iter().copied().filter(|row| !System::Memory.supports(*row)).collect();
        assert_eq!(
            left_out,
            [
                Row::MediumStored,
                Row::Write2mBulk,
                Row::ScatterSmall,
                Row::ScatterLarge,
                Row::WriteHuge,
                Row::WriteRanges,
                Row::WriteRandom,
                Row::ReadWhileWriting,
                Row::AppendSynced,
                Row::Sqlite,
                Row::Rsync,
                Row::UnpackTree,
                Row::UnpackTreeSynced,
                Row::WalkTree,
                Row::RemoveTree,
                Row::ReadTwoLost
            ]
        );
        assert!(Row::all().iter().all(|row| System::Cairn.supports(*row)));
    }
}
