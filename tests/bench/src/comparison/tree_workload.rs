//! The tree workload, which unpacks a source tree with `tar` and walks it.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::process::Command;

use rand::rngs::SmallRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use tempfile::TempDir;

use super::big_file::{Durability, close};
use super::deadline::Deadline;
use super::round_error::RoundError;
use super::test_data::TestData;

const SEED: u64 = 17;
/// Number of files per archive. The deadline is checked between archives.
const FILES_PER_PACKAGE: u32 = 100;
/// Average number of files per directory.
const FILES_PER_DIRECTORY: u32 = 10;
/// Limits of a file's length, as powers of two. Lengths are spread evenly over them, so the median is 4 KiB.
const LENGTH_BITS: std::ops::Range<u32> = 8..16;

/// A top-level directory of the tree, which is one archive. Paths are relative to the tree's root.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Package {
    /// The package's own directory, followed by those below it.
    directories: Vec<PathBuf>,
    files: Vec<TreeFile>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct TreeFile {
    path: PathBuf,
    number: u32,
    length: usize,
}

impl Package {
    /// Generates the package with the files `numbers`. The result depends only on the argument.
    fn generate(numbers: std::ops::Range<u32>) -> Self {
        let mut random = SmallRng::seed_from_u64(SEED + u64::from(numbers.start));
        let mut directories = vec![PathBuf::from(format!("package-{}", numbers.start / FILES_PER_PACKAGE))];
        let mut files = Vec::new();
        for number in numbers {
            let mut directory = directories.choose(&mut random).expect("the package has a directory").clone();
            if random.random_ratio(1, FILES_PER_DIRECTORY) {
                directory.push(format!("module-{number}"));
                directories.push(directory.clone());
            }
            let shortest = 1_usize << random.random_range(LENGTH_BITS);
            let length = random.random_range(shortest..2 * shortest);
            files.push(TreeFile { path: directory.join(format!("source-{number}.c")), number, length });
        }
        Self { directories, files }
    }

    fn paths(&self) -> impl Iterator<Item = &PathBuf> {
        self.files.iter().map(|file| &file.path).chain(&self.directories)
    }

    fn archive(&self, source: &Path) -> PathBuf {
        source.join(&self.directories[0]).with_extension("tar")
    }
}

/// A tree and its archives in a temporary directory.
#[derive(Debug)]
pub(super) struct TreeArchives {
    source: TempDir,
    packages: Vec<Package>,
}

impl TreeArchives {
    /// Creates a tree of `count` files, and packs it.
    pub(super) fn prepare(data: &TestData, count: u32) -> Result<Self, RoundError> {
        let source = tempfile::tempdir().map_err(RoundError::at(&std::env::temp_dir()))?;
        let firsts = (0..count).step_by(FILES_PER_PACKAGE as usize);
        let packages: Vec<_> =
            firsts.map(|first| Package::generate(first..count.min(first + FILES_PER_PACKAGE))).collect();
        let root = source.path();
        let pack = |package: &Package| {
            package.directories.iter().try_for_each(|path| fs::create_dir(root.join(path)))?;
            for file in &package.files {
                fs::write(root.join(&file.path), data.file_contents(file.number, file.length))?;
            }
            run(tar(root).args(["--sort=name", "-cf"]).arg(package.archive(root)).arg(&package.directories[0]))
        };
        packages.iter().try_for_each(pack).map_err(RoundError::at(root))?;
        Ok(Self { source, packages })
    }

    /// Unpacks the archives into the new directory `root`, stopping early at the deadline. `tar` cannot sync, so with
    /// [`Durability::Fsync`] each archive's files and directories are synced after it.
    pub(super) fn unpack(
        &self,
        root: &Path,
        durability: Durability,
        deadline: Deadline,
    ) -> Result<UnpackedTree, RoundError> {
        fs::create_dir(root).map_err(RoundError::at(root))?;
        let mut packages = Vec::new();
        for package in self.packages.iter().take_while(|_| !deadline.has_passed()) {
            run(tar(root).arg("-xf").arg(package.archive(self.source.path()))).map_err(RoundError::at(root))?;
            if durability == Durability::Fsync {
                for path in package.paths().map(|path| root.join(path)).chain([root.to_owned()]) {
                    File::open(&path).and_then(|file| close(file, durability)).map_err(RoundError::at(&path))?;
                }
            }
            packages.push(package.clone());
        }
        Ok(UnpackedTree { root: root.to_owned(), packages })
    }

    /// Verifies the contents of the unpacked files.
    pub(super) fn check(&self, tree: &UnpackedTree) -> Result<(), RoundError> {
        let read = |path: &Path| fs::read(path).map_err(RoundError::at(path));
        for file in tree.files() {
            let path = tree.root.join(&file.path);
            if read(&path)? != read(&self.source.path().join(&file.path))? {
                return Err(RoundError::WrongBytes(path));
            }
        }
        Ok(())
    }
}

/// The part of a tree that was unpacked on the system under test.
#[derive(Debug)]
pub(super) struct UnpackedTree {
    root: PathBuf,
    packages: Vec<Package>,
}

impl UnpackedTree {
    fn files(&self) -> impl Iterator<Item = &TreeFile> {
        self.packages.iter().flat_map(|package| &package.files)
    }

    pub(super) fn file_count(&self) -> u64 {
        self.files().count() as u64
    }

    pub(super) fn bytes(&self) -> u64 {
        self.files().map(|file| file.length as u64).sum()
    }

    /// Lists every directory and calls `lstat` on every entry, stopping early at the deadline. Returns the number of
    /// entries. Fails if a complete walk finds another number of entries or bytes than was unpacked.
    pub(super) fn walk(&self, deadline: Deadline) -> Result<u64, RoundError> {
        let walk = || {
            let (mut pending, mut entries, mut bytes) = (vec![self.root.clone()], 0, 0);
            while let Some(directory) = pending.pop() {
                if deadline.has_passed() {
                    return Ok(entries);
                }
                for entry in fs::read_dir(directory)? {
                    let entry = entry?;
                    let metadata = entry.metadata()?;
                    if metadata.is_dir() {
                        pending.push(entry.path());
                    } else {
                        bytes += metadata.len();
                    }
                    entries += 1;
                }
            }
            let expected = (self.packages.iter().flat_map(Package::paths).count() as u64, self.bytes());
            if (entries, bytes) == expected {
                return Ok(entries);
            }
            Err(io::Error::other(format!(
                "the walk found {entries} entries with {bytes} bytes instead of {} with {}",
                expected.0, expected.1
            )))
        };
        walk().map_err(RoundError::at(&self.root))
    }

    /// Removes the tree as `rm -r` does, and returns its number of files.
    pub(super) fn remove(&self) -> Result<u64, RoundError> {
        fs::remove_dir_all(&self.root).map_err(RoundError::at(&self.root))?;
        Ok(self.file_count())
    }
}

fn tar(directory: &Path) -> Command {
    let mut command = Command::new("tar");
    command.arg("-C").arg(directory);
    command
}

fn run(tar: &mut Command) -> io::Result<()> {
    let status = tar.status()?;
    if status.success() { Ok(()) } else { Err(io::Error::other(format!("tar failed with {status}"))) }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::time::Duration;

    use super::{Deadline, Durability, Package, RoundError, TestData, TreeArchives};

    #[test]
    fn package_is_nested_and_always_the_same() {
        let package = Package::generate(100..200);
        assert_eq!(package, Package::generate(100..200));
        assert!(package.files.iter().any(|file| file.path.components().count() > 3), "{package:?}");
    }

    #[test]
    fn changed_and_missing_files_are_detected() {
        let (directory, deadline) = (tempfile::tempdir().unwrap(), Deadline::after(Duration::from_mins(1)));
        let archives = TreeArchives::prepare(&TestData::new(), 120).unwrap();
        let tree = archives.unpack(&directory.path().join("tree"), Durability::CloseOnly, deadline).unwrap();
        assert_eq!(tree.file_count(), 120);
        archives.check(&tree).unwrap();
        assert!(tree.walk(deadline).unwrap() > 120);

        let victim = tree.root.join(&tree.files().last().unwrap().path);
        fs::write(&victim, "other").unwrap();
        assert!(matches!(archives.check(&tree), Err(RoundError::WrongBytes(path)) if path == victim));
        assert!(tree.walk(deadline).is_err());
        fs::remove_file(&victim).unwrap();
        assert!(tree.walk(deadline).is_err());
    }
}
