//! The working directory of the mount benchmark, and its cleanup after any kind of exit.

use std::fs::{self, File};
use std::io::{self, Read};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use cairn_tests::binary::{cairn_binary, profile_directory};
use cairn_tests::process::Process;
use cairn_tests::{fuse, wait};
use nix::sys::statvfs::statvfs;

use super::memory_baseline::MemoryBaseline;
use super::peer::PeerScript;
use super::s3::S3System;
use super::system::System;
use super::system_error::SystemError;

/// Time to wait for the cleanup of a previous benchmark to release the lock.
const CLEANUP_TIMEOUT: Duration = Duration::from_mins(2);

/// The locked directory that holds the data of all measured systems. Only one can exist, because peers use fixed names.
///
/// A cleanup process waits on a pipe that closes when the benchmark exits, even by SIGKILL. It then stops all systems
/// and removes their data. It runs in its own process group, so Ctrl-C does not reach it. Its standard output is the
/// lock file, so no new benchmark starts before it has finished. If it is killed too, the next benchmark cleans up.
#[derive(Debug)]
pub(super) struct WorkDirectory {
    directory: PathBuf,
    cleanup_process: Child,
}

impl WorkDirectory {
    /// Acquires the lock, cleans up after any killed benchmark and creates the directory. Fails if less than `free_gib`
    /// GiB are free.
    pub(super) fn create(free_gib: u64) -> Result<Self, SystemError> {
        let parent = profile_directory().join("clusters");
        let directory = parent.join("comparison");
        let failed = |error: io::Error| SystemError::failed(directory.display().to_string(), &error);
        fs::create_dir_all(&parent).map_err(failed)?;
        let lock = File::create(directory.with_extension("lock")).map_err(failed)?;
        if wait::within(CLEANUP_TIMEOUT, || lock.try_lock().ok()).is_none() {
            return Err(SystemError::failed("another benchmark is running", &directory.display()));
        }
        clean_up(&directory)?;
        check_space(&parent, free_gib)?;
        fs::create_dir_all(&directory).map_err(failed)?;
        let mut command = Command::new(std::env::current_exe().map_err(failed)?);
        command.arg("clear").arg(&directory).process_group(0).stdin(Stdio::piped()).stdout(lock);
        let cleanup_process = command.spawn().map_err(failed)?;
        Ok(Self { directory, cleanup_process })
    }

    pub(super) fn directory(&self) -> &Path {
        &self.directory
    }
}

impl Drop for WorkDirectory {
    fn drop(&mut self) {
        drop(self.cleanup_process.stdin.take());
        let ended = self.cleanup_process.wait();
        if !ended.is_ok_and(|status| status.success()) {
            fuse::notice(&format!("cleanup failed; remove {} manually", self.directory.display()));
        }
    }
}

fn check_space(directory: &Path, wanted_gib: u64) -> Result<(), SystemError> {
    let disk = statvfs(directory).map_err(|error| SystemError::failed(directory.display().to_string(), &error))?;
    let free_gib = (disk.blocks_available() * disk.fragment_size()) >> 30;
    if free_gib >= wanted_gib {
        return Ok(());
    }
    let message = format!(
        "not enough disk space: {free_gib} GiB are free, {wanted_gib} are needed; use --quick for a smaller run"
    );
    Err(SystemError::failed(directory.display().to_string(), &message))
}

/// Waits until standard input closes, then stops all systems under `directory` and removes it.
pub fn clean_up_when_stdin_closes(directory: &Path) -> Result<(), SystemError> {
    io::stdin().read_to_end(&mut Vec::new()).map_err(|error| SystemError::failed("standard input", &error))?;
    clean_up(directory)
}

/// Stops every system that has its data under `directory`, and removes the directory.
fn clean_up(directory: &Path) -> Result<(), SystemError> {
    if !directory.exists() {
        return Ok(());
    }
    let failed = |error: io::Error| SystemError::failed(directory.display().to_string(), &error);
    kill_cairn_processes(directory);
    fuse::detach(&MemoryBaseline::path_in(directory));
    for peer in System::PEERS.iter().map(System::to_string).chain(S3System::ALL.map(|peer| peer.to_string())) {
        if directory.join(&peer).is_dir() {
            PeerScript::named(&peer, directory).run("down")?;
        }
    }
    fs::remove_dir_all(directory).map_err(failed)
}

/// Kills all other `cairn` and `cairn-bench` processes that use `directory`. This includes processes without a pid
/// file, such as an orphaned launcher that was about to start daemons.
fn kill_cairn_processes(directory: &Path) {
    let me = Process::new(std::process::id());
    let programs = [Some(cairn_binary()), std::env::current_exe().ok()].into_iter().flatten();
    // Each argument in `/proc/<pid>/cmdline` ends with a NUL byte.
    let programs = programs.map(|program| {
        let mut word = program.into_os_string();
        word.push("\0");
        PathBuf::from(word)
    });
    let programs: Vec<PathBuf> = programs.collect();
    let numbers = fs::read_dir("/proc").into_iter().flatten().flatten();
    let numbers = numbers.filter_map(|entry| entry.file_name().to_str()?.parse::<u32>().ok());
    let processes = numbers.filter(|number| *number > 1).map(Process::new);
    let processes = processes.filter(|process| process.id() != me.id() && process.belongs_to(directory));
    for process in processes.filter(|process| programs.iter().any(|program| process.belongs_to(program))) {
        process.kill_if_alive();
    }
}

#[cfg(test)]
mod tests {
    use super::{check_space, clean_up};

    #[test]
    fn cleanup_removes_directory_and_is_idempotent() {
        let parent = tempfile::tempdir().unwrap();
        let directory = parent.path().join("comparison");
        std::fs::create_dir_all(directory.join("disk/files")).unwrap();
        clean_up(&directory).unwrap();
        assert!(!directory.exists());
        clean_up(&directory).unwrap();
    }

    #[test]
    fn space_check_fails_if_disk_is_too_full() {
        let directory = tempfile::tempdir().unwrap();
        check_space(directory.path(), 0).unwrap();
        let refused = check_space(directory.path(), 1 << 40).unwrap_err().to_string();
        assert!(refused.contains("are needed"), "{refused}");
    }
}
