//! Single- and multi-threaded operations on a set of files of one size.

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::marker;
use std::mem;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU32, Ordering};
use std::thread;

use parking_lot::Mutex;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use super::big_file::{Durability, close};
use super::deadline::Deadline;
use super::round_error::RoundError;
use super::test_data::{PIECE_BYTES, TestData};

const SEED: u64 = 13;

/// A set of numbered files of equal length with a common name prefix.
#[derive(Debug)]
pub(super) struct FileSet {
    directory: PathBuf,
    name: String,
    length: usize,
    /// Number of files created. They are numbered from 0.
    count: u32,
}

/// File numbers and the contents read, kept for verification after the timed part.
pub(super) type Contents = Vec<(u32, Vec<u8>)>;

/// One buffer for each file of a set.
pub(super) struct ReadBuffers(Vec<Mutex<Vec<u8>>>);

impl FileSet {
    pub(super) fn new(directory: &Path, name: &str, length: usize) -> Self {
        Self { directory: directory.to_path_buf(), name: name.to_owned(), length, count: 0 }
    }

    pub(super) fn path(&self, number: u32) -> PathBuf {
        self.directory.join(format!("{}-{number:06}", self.name))
    }

    pub(super) fn length(&self) -> u64 {
        self.length as u64
    }

    pub(super) fn count(&self) -> u32 {
        self.count
    }

    /// Creates `wanted` files, or fewer if the deadline passes. Returns the number created.
    pub(super) fn create(
        &mut self,
        data: &TestData,
        wanted: u32,
        threads: usize,
        sync: Durability,
        deadline: Deadline,
    ) -> Result<u64, RoundError> {
        let create = |number| {
            let path = self.path(number);
            let create = || {
                let mut file = File::create(&path)?;
                data.file_contents(number, self.length)
                    .chunks(PIECE_BYTES)
                    .try_for_each(|piece| file.write_all(piece))?;
                close(file, sync)
            };
            create().map_err(RoundError::at(&path))
        };
        // Threads claim numbers in order and finish each one, so the created files have no gaps.
        let created = run_in_parallel(wanted, threads, deadline, create)?.len();
        self.count = u32::try_from(created).expect("at most `wanted` files are created");
        Ok(created as u64)
    }

    /// Allocates the buffers for `read`. Fills them with non-zero bytes, so that page faults happen before the timed
    /// part.
    pub(super) fn read_buffers(&self) -> ReadBuffers {
        ReadBuffers((0..self.count).map(|_| Mutex::new(vec![u8::MAX; self.length])).collect())
    }

    /// Reads all files, or fewer if the deadline passes.
    pub(super) fn read(
        &self,
        buffers: &ReadBuffers,
        threads: usize,
        deadline: Deadline,
    ) -> Result<Contents, RoundError> {
        run_in_parallel(self.count, threads, deadline, |number| {
            let (path, mut bytes) = (self.path(number), mem::take(&mut *buffers.0[number as usize].lock()));
            bytes.clear();
            File::open(&path).and_then(|mut file| file.read_to_end(&mut bytes)).map_err(RoundError::at(&path))?;
            Ok(bytes)
        })
    }

    pub(super) fn check(&self, data: &TestData, contents: &Contents) -> Result<(), RoundError> {
        let wrong = contents.iter().find(|(number, bytes)| bytes != data.file_contents(*number, self.length));
        wrong.map_or(Ok(()), |(number, _)| Err(RoundError::WrongBytes(self.path(*number))))
    }

    pub(super) fn delete(&mut self, threads: usize, deadline: Deadline) -> Result<u64, RoundError> {
        let deleted = run_in_parallel(self.count, threads, deadline, |number| {
            let path = self.path(number);
            fs::remove_file(&path).map_err(RoundError::at(&path))
        })?;
        Ok(deleted.len() as u64)
    }
}

/// Lists a directory, optionally with a `stat` of each entry, and returns the number of entries. Fails if a complete
/// listing has fewer than `expected`.
pub(super) fn list(directory: &Path, with_stat: bool, expected: u32, deadline: Deadline) -> Result<u64, RoundError> {
    let list = || {
        let mut listed = 0;
        for entry in fs::read_dir(directory)? {
            let entry = entry?;
            if with_stat {
                entry.metadata()?;
            }
            listed += 1;
            if deadline.has_passed() {
                return Ok(listed);
            }
        }
        if listed < u64::from(expected) {
            return Err(io::Error::other(format!("the listing has only {listed} of {expected} files")));
        }
        Ok(listed)
    };
    list().map_err(RoundError::at(directory))
}

/// Calls `stat` on random files up to `stats` times. Returns the number of calls made.
pub(super) fn stat_storm(sets: &[&FileSet], stats: u32, threads: usize, deadline: Deadline) -> Result<u64, RoundError> {
    let files: Vec<PathBuf> = sets.iter().flat_map(|set| (0..set.count).map(|number| set.path(number))).collect();
    if files.is_empty() {
        return Ok(0);
    }
    let stat = |number: u32| {
        let path = &files[SmallRng::seed_from_u64(SEED + u64::from(number)).random_range(0..files.len())];
        fs::metadata(path).map(|_| ()).map_err(RoundError::at(path))
    };
    Ok(run_in_parallel(stats, threads, deadline, stat)?.len() as u64)
}

/// Calls `one` for each number below `count`, on `threads` threads. No call starts after the deadline, but calls in
/// progress finish.
pub(super) fn run_in_parallel<T: Send>(
    count: u32,
    threads: usize,
    deadline: Deadline,
    one: impl Fn(u32) -> Result<T, RoundError> + marker::Sync,
) -> Result<Vec<(u32, T)>, RoundError> {
    let next = AtomicU32::new(0);
    let worker = || {
        let mut done = Vec::new();
        while !deadline.has_passed() {
            let number = next.fetch_add(1, Ordering::Relaxed);
            if number >= count {
                break;
            }
            done.push((number, one(number)?));
        }
        Ok(done)
    };
    if threads == 1 {
        return worker();
    }
    thread::scope(|scope| {
        let threads: Vec<_> = (0..threads).map(|_| scope.spawn(worker)).collect();
        let mut all = Vec::new();
        for thread in threads {
            all.extend(thread.join().expect("a worker thread panicked")?);
        }
        Ok(all)
    })
}

#[cfg(test)]
mod tests {
    use super::{Deadline, Durability, FileSet, list, run_in_parallel, stat_storm};
    use crate::comparison::test_data::TestData;
    use std::time::Duration;

    fn distant_deadline() -> Deadline {
        Deadline::after(Duration::from_mins(1))
    }

    #[test]
    fn parallel_run_processes_each_number_once() {
        for threads in [1, 4] {
            let mut done: Vec<u32> =
                run_in_parallel(100, threads, distant_deadline(), Ok).unwrap().into_iter().map(|(_, n)| n).collect();
            done.sort_unstable();
            assert_eq!(done, (0..100).collect::<Vec<_>>());
        }
    }

    #[test]
    fn no_work_starts_after_deadline() {
        let done = run_in_parallel(100, 4, Deadline::after(Duration::ZERO), Ok).unwrap();
        assert!(done.is_empty(), "{done:?}");
    }

    #[test]
    fn files_can_be_created_read_listed_and_deleted() {
        let (directory, data) = (tempfile::tempdir().unwrap(), TestData::new());
        let mut files = FileSet::new(directory.path(), "some", 4096);
        assert_eq!(files.create(&data, 20, 4, Durability::Fsync, distant_deadline()).unwrap(), 20);
        let contents = files.read(&files.read_buffers(), 4, distant_deadline()).unwrap();
        assert_eq!(contents.len(), 20);
        files.check(&data, &contents).unwrap();
        assert_eq!(list(directory.path(), true, 20, distant_deadline()).unwrap(), 20);
        assert!(list(directory.path(), false, 21, distant_deadline()).is_err());
        assert_eq!(stat_storm(&[&files], 50, 4, distant_deadline()).unwrap(), 50);
        assert_eq!(files.delete(1, distant_deadline()).unwrap(), 20);
        assert_eq!(list(directory.path(), false, 0, distant_deadline()).unwrap(), 0);
    }
}
