//! One round of the mount benchmark on one system, including verification of all data read.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use super::big_file::{BigFile, Durability, RandomReads};
use super::costs::{UsageMeter, count};
use super::deadline::Deadline;
use super::figures::RowResult;
use super::round_error::RoundError;
use super::row::{Phase, Row, Unit};
use super::rsync_workload::RsyncWorkload;
use super::small_files::{Contents, SmallFiles, list, run_in_parallel, stat_storm};
use super::system_under_test::SystemUnderTest;
use super::test_data::TestData;
use super::workload_size::WorkloadSize;

/// Number of threads in the multi-threaded small-file rows.
const THREADS: usize = 16;
/// Number of large files that are written or read concurrently.
const STREAMS: u32 = 4;
const SMALL_FILE_BYTES: usize = 4096;
const MEDIUM_FILE_BYTES: usize = 300 << 10;
const RANDOM_READ_BYTES: usize = 128 << 10;
const RANDOM_SMALL_READ_BYTES: usize = 4 << 10;

/// Input for a row, created before the timed part.
enum RowInput {
    Nothing,
    Copy(RsyncWorkload),
    Random(RandomReads),
}

/// The work that a row completed, and the data that remains to be verified.
struct RowOutput {
    /// Number of bytes or files, depending on the row's unit.
    amount: u64,
    verification: Verification,
}

enum Verification {
    None,
    /// Files that were read sequentially, each with the number of bytes read.
    Read(Vec<(PathBuf, u64)>),
    Random(RandomReads),
    Small(Contents),
    /// Files that `rsync` copied.
    Copied,
}

impl RowOutput {
    fn plain(amount: u64) -> Self {
        Self { amount, verification: Verification::None }
    }
}

/// A benchmark round on a newly started system. Its files remain until `clear` is called.
pub(super) struct Round<'subject> {
    subject: &'subject mut dyn SystemUnderTest,
    number: usize,
    amount: WorkloadSize,
    directory: PathBuf,
    data: &'subject TestData,
    sets: Sets,
    /// Bytes of the large file that the cold read covered, and that are therefore cached.
    read_cold: u64,
    /// Number of files that `rsync` copied.
    copied: u64,
}

/// The 300 KiB files, and one set of 4 KiB files for each create row.
struct Sets {
    medium: SmallFiles,
    plain: SmallFiles,
    threads: SmallFiles,
    synced: SmallFiles,
    synced_threads: SmallFiles,
}

impl<'subject> Round<'subject> {
    pub(super) fn new(
        subject: &'subject mut dyn SystemUnderTest,
        number: usize,
        amount: WorkloadSize,
        data: &'subject TestData,
    ) -> Self {
        let directory = subject.directory();
        let set = |name| SmallFiles::new(&directory, name, SMALL_FILE_BYTES);
        let sets = Sets {
            medium: SmallFiles::new(&directory, "medium", MEDIUM_FILE_BYTES),
            plain: set("plain"),
            threads: set("threads"),
            synced: set("synced"),
            synced_threads: set("synced-threads"),
        };
        Self { subject, number, amount, directory, data, sets, read_cold: 0, copied: 0 }
    }

    /// Measures the rows in order, and calls `on_result` with each result.
    pub(super) fn run(&mut self, steps: &[Row], on_result: &mut dyn FnMut(RowResult)) -> Result<(), RoundError> {
        let (mut phase, system) = (Phase::Started, self.subject.system());
        for row in steps.iter().filter(|row| system.supports(**row)) {
            if row.phase() > phase {
                phase = row.phase();
                self.subject.restart_and_drop_caches()?;
                if phase == Phase::TwoNodesDown && !self.subject.kill_two_nodes()? {
                    return Ok(());
                }
            }
            on_result(self.measure(*row)?);
        }
        Ok(())
    }

    /// Measures one row. Flushes the writes of earlier rows first, and verifies the data after the timed part.
    fn measure(&mut self, row: Row) -> Result<RowResult, RoundError> {
        nix::unistd::sync();
        let stored_before = if row.unit() == Unit::Stored { self.subject.stored_bytes() } else { 0 };
        let daemons = self.subject.daemons()?;
        let prepared = self.prepare(row)?;
        let meter = UsageMeter::start(&daemons);
        let start = Instant::now();
        let done = self.work(row, prepared)?;
        let took = start.elapsed();
        let costs = meter.stop(row.writes().then(|| self.user_bytes(row, done.amount)));
        self.check(row, &done.verification)?;
        let mut figure = RowResult::new(row, self.subject.system(), self.number, done.amount, took, costs);
        if row.unit() == Unit::Stored {
            // Restart first. The write-ahead log holds a second copy of recent data, and although its size is bounded,
            // it would distort the result for so few files.
            self.subject.restart_and_drop_caches()?;
            let stored = self.subject.stored_bytes().saturating_sub(stored_before);
            figure.value = count(stored) / count(self.user_bytes(row, done.amount).max(1));
        }
        Ok(figure)
    }

    /// Converts a row's `amount` of bytes or files to bytes of user data.
    fn user_bytes(&self, row: Row, amount: u64) -> u64 {
        match row.unit() {
            Unit::Mib => amount,
            Unit::Files => amount * SMALL_FILE_BYTES as u64,
            Unit::Stored => amount * self.sets.medium.length(),
        }
    }

    fn prepare(&self, row: Row) -> Result<RowInput, RoundError> {
        let random = |length, count| RowInput::Random(RandomReads::prepare(length, count));
        Ok(match row {
            Row::Rsync => RowInput::Copy(RsyncWorkload::prepare(self.data, self.amount.copied_files)?),
            Row::ReadRandom => random(RANDOM_READ_BYTES, self.amount.random_reads),
            Row::ReadRandomSmall => random(RANDOM_SMALL_READ_BYTES, self.amount.random_small_reads),
            _ => RowInput::Nothing,
        })
    }

    fn work(&mut self, row: Row, prepared: RowInput) -> Result<RowOutput, RoundError> {
        let deadline = Deadline::after(self.limit(row));
        match (prepared, row.unit()) {
            (RowInput::Copy(tree), _) => {
                self.copied = tree.copy(&self.directory, deadline)?;
                Ok(RowOutput { amount: self.copied, verification: Verification::Copied })
            }
            (RowInput::Random(reads), _) => self.read_randomly(row, reads, deadline),
            (RowInput::Nothing, Unit::Mib) => self.bytes(row, deadline),
            (RowInput::Nothing, Unit::Files | Unit::Stored) => self.files(row, deadline),
        }
    }

    fn limit(&self, row: Row) -> Duration {
        if row == Row::WriteHuge { self.amount.huge_limit } else { self.amount.row_limit }
    }

    fn bytes(&mut self, row: Row, deadline: Deadline) -> Result<RowOutput, RoundError> {
        let (amount, big) = (self.amount, |row| big_file(&self.directory, row, 0));
        let write = |mib, sync| big(row).write(self.data, mib, sync, deadline).map(RowOutput::plain);
        match row {
            Row::Write => write(amount.big_mib, Durability::CloseOnly),
            Row::WriteSynced => write(amount.big_mib, Durability::Fsync),
            Row::WriteHuge => write(amount.huge_mib, Durability::Fsync),
            Row::WritePages => big(row).write_pages(self.data, amount.stream_mib, deadline).map(RowOutput::plain),
            Row::WriteStreams => self.write_streams(deadline),
            Row::ReadStreams => self.read_streams(deadline),
            _ => self.read_big(row, deadline),
        }
    }

    /// Reads the large file. The warm and degraded rows read no more than the cold row did.
    fn read_big(&mut self, row: Row, deadline: Deadline) -> Result<RowOutput, RoundError> {
        let file = big_file(&self.directory, Row::WriteSynced, 0);
        let limit_bytes = if row == Row::ReadCold { u64::MAX } else { self.read_cold };
        let bytes = file.read(limit_bytes, deadline)?;
        if row == Row::ReadCold {
            self.read_cold = bytes;
        }
        Ok(RowOutput { amount: bytes, verification: Verification::Read(vec![(file.0, bytes)]) })
    }

    fn write_streams(&self, deadline: Deadline) -> Result<RowOutput, RoundError> {
        let (directory, data, mib) = (&self.directory, self.data, self.amount.stream_mib);
        let write =
            |number| big_file(directory, Row::WriteStreams, number).write(data, mib, Durability::Fsync, deadline);
        let written = run_in_parallel(STREAMS, STREAMS as usize, deadline, write)?;
        Ok(RowOutput::plain(written.iter().map(|(_, bytes)| bytes).sum()))
    }

    fn read_streams(&self, deadline: Deadline) -> Result<RowOutput, RoundError> {
        let directory = &self.directory;
        let read = |number| {
            let file = big_file(directory, Row::WriteStreams, number);
            file.read(u64::MAX, deadline).map(|bytes| (file.0, bytes))
        };
        let read: Vec<_> =
            run_in_parallel(STREAMS, STREAMS as usize, deadline, read)?.into_iter().map(|(_, one)| one).collect();
        Ok(RowOutput { amount: read.iter().map(|(_, bytes)| bytes).sum(), verification: Verification::Read(read) })
    }

    /// Runs a random-read row. The two rows use different halves of the file, so that both start cold.
    fn read_randomly(&self, row: Row, reads: RandomReads, deadline: Deadline) -> Result<RowOutput, RoundError> {
        let file = big_file(&self.directory, Row::Write, 0);
        let reads = file.read_randomly(file.half_range(row == Row::ReadRandomSmall)?, reads, deadline)?;
        Ok(RowOutput { amount: reads.bytes(), verification: Verification::Random(reads) })
    }

    fn files(&mut self, row: Row, deadline: Deadline) -> Result<RowOutput, RoundError> {
        let (wanted, data, sets) = (self.amount.small_files, self.data, &mut self.sets);
        let known = || sets.synced.count() + sets.synced_threads.count();
        match row {
            Row::MediumStored => sets.medium.create(data, self.amount.medium_files, 1, Durability::Fsync, deadline),
            Row::Create => sets.plain.create(data, wanted, 1, Durability::CloseOnly, deadline),
            Row::CreateThreads => sets.threads.create(data, wanted, THREADS, Durability::CloseOnly, deadline),
            Row::CreateSynced => sets.synced.create(data, wanted, 1, Durability::Fsync, deadline),
            Row::CreateSyncedThreads => sets.synced_threads.create(data, wanted, THREADS, Durability::Fsync, deadline),
            Row::Delete => sets.plain.delete(1, deadline),
            Row::DeleteThreads => sets.threads.delete(THREADS, deadline),
            Row::ListNames => list(&self.directory, false, known(), deadline),
            Row::ListStat => list(&self.directory, true, known(), deadline),
            Row::StatStorm => stat_storm(&[&sets.synced, &sets.synced_threads], self.amount.stats, THREADS, deadline),
            _ => return self.read_small(row, deadline),
        }
        .map(RowOutput::plain)
    }

    fn read_small(&self, row: Row, deadline: Deadline) -> Result<RowOutput, RoundError> {
        let (set, threads) = self.read_set(row);
        let contents = set.read(threads, deadline)?;
        Ok(RowOutput { amount: contents.len() as u64, verification: Verification::Small(contents) })
    }

    fn read_set(&self, row: Row) -> (&SmallFiles, usize) {
        if row == Row::ReadSmall { (&self.sets.synced, 1) } else { (&self.sets.synced_threads, THREADS) }
    }

    fn check(&self, row: Row, verification: &Verification) -> Result<(), RoundError> {
        match verification {
            Verification::None => Ok(()),
            Verification::Read(files) => {
                files.iter().try_for_each(|(path, bytes)| BigFile(path.clone()).check(self.data, *bytes))
            }
            Verification::Random(reads) => big_file(&self.directory, Row::Write, 0).check_reads(self.data, reads),
            Verification::Small(contents) => self.read_set(row).0.check(self.data, contents),
            Verification::Copied => RsyncWorkload::check(self.data, &self.directory, self.copied),
        }
    }

    /// Removes all files that this round created, but not the directory.
    pub(super) fn clear(&self) -> Result<(), RoundError> {
        let Sets { medium, plain, threads, synced, synced_threads } = &self.sets;
        let big = [Row::Write, Row::WriteSynced, Row::WriteHuge, Row::WritePages]
            .map(|row| big_file(&self.directory, row, 0).0);
        let streams = (0..STREAMS).map(|number| big_file(&self.directory, Row::WriteStreams, number).0);
        let sets = [medium, plain, threads, synced, synced_threads];
        let small = sets.into_iter().flat_map(|set| (0..set.count()).map(|number| set.path(number)));
        let copied = RsyncWorkload::paths(&self.directory, self.copied);
        for path in big.into_iter().chain(streams).chain(small).chain(copied).filter(|path| path.exists()) {
            fs::remove_file(&path).map_err(RoundError::at(&path))?;
        }
        Ok(())
    }
}

fn big_file(directory: &Path, row: Row, number: u32) -> BigFile {
    let name = match row {
        Row::Write => "written".to_owned(),
        Row::WriteSynced => "written-synced".to_owned(),
        Row::WriteHuge => "huge".to_owned(),
        Row::WritePages => "written-by-pages".to_owned(),
        _ => format!("stream-{number}"),
    };
    BigFile(directory.join(name))
}

#[cfg(test)]
mod tests;
