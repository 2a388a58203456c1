//! The `rsync` workload, which copies small files with their attributes.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use tempfile::TempDir;

use super::deadline::Deadline;
use super::round_error::RoundError;
use super::test_data::TestData;

/// Number of files per `rsync` invocation. The deadline is checked between invocations.
const FILES_PER_RUN: u32 = 100;
/// Maximum file size. Consecutive files differ in size by `STEP_BYTES`, modulo this value.
const LARGEST_BYTES: usize = 9000;
const STEP_BYTES: usize = 617;

#[derive(Debug)]
pub(super) struct RsyncWorkload {
    source: TempDir,
    count: u32,
}

impl RsyncWorkload {
    /// Creates `count` source files in a temporary directory.
    pub(super) fn prepare(data: &TestData, count: u32) -> Result<Self, RoundError> {
        let source = tempfile::tempdir().map_err(RoundError::at(&std::env::temp_dir()))?;
        let copy = Self { source, count };
        for number in 0..count {
            let path = copy.part(number / FILES_PER_RUN).join(name(number));
            let make = || {
                fs::create_dir_all(copy.part(number / FILES_PER_RUN))?;
                fs::write(&path, data.file_contents(number, length(number)))
            };
            make().map_err(RoundError::at(&path))?;
        }
        Ok(copy)
    }

    fn part(&self, number: u32) -> PathBuf {
        self.source.path().join(number.to_string())
    }

    /// Copies the files to `directory`, stopping early at the deadline. Returns the number copied.
    pub(super) fn copy(&self, directory: &Path, deadline: Deadline) -> Result<u64, RoundError> {
        let mut copied = 0;
        while copied < self.count && !deadline.has_passed() {
            let mut rsync = Command::new("rsync");
            rsync.arg("-a").arg(self.part(copied / FILES_PER_RUN).join("")).arg(directory);
            let status = rsync.status().map_err(RoundError::at(directory))?;
            if !status.success() {
                return Err(RoundError::at(directory)(std::io::Error::other(format!("rsync failed with {status}"))));
            }
            copied = self.count.min(copied + FILES_PER_RUN);
        }
        Ok(copied.into())
    }

    /// Verifies the contents of the copied files.
    pub(super) fn check(data: &TestData, directory: &Path, copied: u64) -> Result<(), RoundError> {
        for path in (0..).zip(Self::paths(directory, copied)) {
            let (number, path) = path;
            if fs::read(&path).map_err(RoundError::at(&path))? != data.file_contents(number, length(number)) {
                return Err(RoundError::WrongBytes(path));
            }
        }
        Ok(())
    }

    /// Returns the destination paths of the first `copied` files.
    pub(super) fn paths(directory: &Path, copied: u64) -> impl Iterator<Item = PathBuf> {
        (0..u32::try_from(copied).unwrap_or(u32::MAX)).map(move |number| directory.join(name(number)))
    }
}

fn name(number: u32) -> String {
    format!("copied-{number:06}")
}

fn length(number: u32) -> usize {
    number as usize * STEP_BYTES % LARGEST_BYTES + 1
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::RsyncWorkload;
    use crate::comparison::deadline::Deadline;
    use crate::comparison::test_data::TestData;

    #[test]
    fn rsync_copies_all_files_into_one_directory() {
        let (directory, data) = (tempfile::tempdir().unwrap(), TestData::new());
        let copy = RsyncWorkload::prepare(&data, 150).unwrap();
        assert_eq!(copy.copy(directory.path(), Deadline::after(Duration::from_mins(1))).unwrap(), 150);
        RsyncWorkload::check(&data, directory.path(), 150).unwrap();
        assert_eq!(std::fs::read_dir(directory.path()).unwrap().count(), 150);
        std::fs::write(directory.path().join("copied-000149"), "other").unwrap();
        assert!(RsyncWorkload::check(&data, directory.path(), 150).is_err());
    }
}
