//! One round of the mount benchmark on one system, including verification of all data read.

use std::collections::BTreeMap;
use std::fs;
use std::mem;
use std::path::{Path, PathBuf};
use std::time::Instant;

use super::access_patterns::PatternFile;
use super::big_file::{BigFile, Durability, RandomReads};
use super::costs::{UsageMeter, count};
use super::deadline::Deadline;
use super::figures::RowResult;
use super::file_set::{Contents, FileSet, ReadBuffers, list, run_in_parallel, stat_storm};
use super::io_counters::{BlockDevice, DeviceBytes, loopback_bytes};
use super::round_error::RoundError;
use super::row::{Phase, Row, Unit};
use super::rsync_workload::RsyncWorkload;
use super::size_class::{self, SizeClass};
use super::sqlite_workload::Database;
use super::system_under_test::SystemUnderTest;
use super::test_data::TestData;
use super::tree_workload::{TreeArchives, UnpackedTree};
use super::workload_size::{STREAMS, WorkloadSize};

/// Number of threads in the multi-threaded small-file rows.
const THREADS: usize = 16;
const SMALL_FILE_BYTES: usize = 4096;
const MEDIUM_FILE_BYTES: usize = 300 << 10;
const RANDOM_READ_BYTES: usize = 128 << 10;
const RANDOM_SMALL_READ_BYTES: usize = 4 << 10;

/// Input for a row, created before the timed part.
enum RowInput {
    Nothing,
    Copy(RsyncWorkload),
    Archives(TreeArchives),
    Random(RandomReads),
    Buffers(ReadBuffers),
    Pattern(PatternFile),
    Database(Database),
}

/// The work that a row completed, and the data that remains to be verified.
struct RowOutput {
    /// Number of bytes, files or writes, depending on the row's unit.
    amount: u64,
    verification: Verification,
}

enum Verification {
    None,
    /// Files that were read sequentially, each with the number of bytes read.
    Read(Vec<(PathBuf, u64)>),
    Random(RandomReads),
    Set(Contents),
    /// Files that `rsync` copied.
    Copied,
    /// A tree that `tar` unpacked. The archives are kept, so that their removal is not timed.
    Unpacked(TreeArchives),
    /// A file, and the offset and length of each call on it.
    Pattern(PatternFile, Vec<(usize, usize)>),
    /// A database, and its number of transactions.
    Database(Database, u64),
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
    /// The device that stores the system's data, if it is known.
    device: Option<&'subject BlockDevice>,
    sets: Sets,
    /// Bytes of the large file that the cold read covered, and that are therefore cached.
    read_cold: u64,
    /// Number of files that `rsync` copied.
    copied: u64,
    /// The tree of each row that unpacked one.
    trees: BTreeMap<Row, UnpackedTree>,
    /// Whether a row has written since the system's write buffers were last flushed.
    has_buffered_writes: bool,
}

/// One set of files for each row that creates many files.
struct Sets {
    medium: FileSet,
    plain: FileSet,
    threads: FileSet,
    synced: FileSet,
    synced_threads: FileSet,
    empty: FileSet,
    /// The set of each size class, by its write row.
    sized: BTreeMap<Row, FileSet>,
}

impl<'subject> Round<'subject> {
    pub(super) fn new(
        subject: &'subject mut dyn SystemUnderTest,
        number: usize,
        amount: WorkloadSize,
        data: &'subject TestData,
        device: Option<&'subject BlockDevice>,
    ) -> Self {
        let directory = subject.directory();
        let set = |name| FileSet::new(&directory, name, SMALL_FILE_BYTES);
        let classes = Row::all().iter().filter_map(|row| SizeClass::of(*row));
        let sets = Sets {
            medium: FileSet::new(&directory, "medium", MEDIUM_FILE_BYTES),
            plain: set("plain"),
            threads: set("threads"),
            synced: set("synced"),
            synced_threads: set("synced-threads"),
            empty: FileSet::new(&directory, "empty", 0),
            sized: classes
                .map(|class| (class.write, FileSet::new(&directory, &class.write.id(), class.file_bytes)))
                .collect(),
        };
        Self {
            subject,
            number,
            amount,
            directory,
            data,
            device,
            sets,
            read_cold: 0,
            copied: 0,
            trees: BTreeMap::new(),
            has_buffered_writes: false,
        }
    }

    /// Measures the rows in order, and calls `on_result` with each result.
    pub(super) fn run(&mut self, steps: &[Row], on_result: &mut dyn FnMut(RowResult)) -> Result<(), RoundError> {
        let (mut phase, system) = (Phase::Started, self.subject.system());
        for row in steps.iter().filter(|row| system.supports(**row)) {
            if row.phase() > phase {
                phase = row.phase();
                self.subject.restart_and_drop_caches()?;
                self.has_buffered_writes = false;
                if phase == Phase::TwoNodesDown && !self.subject.kill_two_nodes()? {
                    return Ok(());
                }
            }
            on_result(self.measure(*row)?);
        }
        Ok(())
    }

    /// Returns the system, so that it can be traced between two calls of `run`.
    pub(super) fn subject(&mut self) -> &mut dyn SystemUnderTest {
        self.subject
    }

    /// Measures one row. Flushes the writes of earlier rows first, and verifies the data after the timed part.
    fn measure(&mut self, row: Row) -> Result<RowResult, RoundError> {
        if row.writes() {
            let synced = row.synced_file_bytes().is_some() || row == Row::MediumStored;
            self.subject.prepare_writes(if synced { Durability::Fsync } else { Durability::CloseOnly })?;
        }
        let prepared = self.prepare(row)?;
        self.subject.flush_dirty_pages();
        let stored_before = if row.unit() == Unit::Stored { self.subject.stored_bytes() } else { 0 };
        let device = self.device.filter(|_| row.counts_device_bytes());
        let device_before = device.map(|device| self.final_device_bytes(device)).transpose()?;
        let daemons = self.subject.daemons()?;
        let sent = || {
            loopback_bytes(daemons.first().map_or_else(std::process::id, |daemon| daemon.process.id().unsigned_abs()))
        };
        let sent_before = (row.unit() == Unit::Sent).then(sent).transpose()?;

        let meter = UsageMeter::start(&daemons);
        let start = Instant::now();
        let done = self.work(row, prepared)?;
        let took = start.elapsed();
        self.has_buffered_writes |= row.writes();
        let user_bytes = self.user_bytes(row, done.amount);
        let costs = meter.stop(row.writes().then_some(user_bytes));
        let mut figure = RowResult::new(row, self.subject.system(), self.number, done.amount, took, costs);

        if let Some(before) = sent_before {
            figure.value = count(sent()?.saturating_sub(before)) / 1024.0 / count(done.amount.max(1));
        }
        if let Some((device, before)) = device.zip(device_before) {
            figure.costs.set_device_bytes(self.final_device_bytes(device)?.since(before), user_bytes);
        }
        self.check(row, &done.verification)?;
        if row.unit() == Unit::Stored {
            // Restart first. The write-ahead log holds a second copy of recent data, and although its size is bounded,
            // it would distort the result for so few files.
            self.subject.restart_and_drop_caches()?;
            let stored = self.subject.stored_bytes().saturating_sub(stored_before);
            figure.value = count(stored) / count(user_bytes.max(1));
        }
        Ok(figure)
    }

    /// Returns the device's counters after all work that earlier writes caused, so that each row is charged its own.
    fn final_device_bytes(&mut self, device: &BlockDevice) -> Result<DeviceBytes, RoundError> {
        if mem::take(&mut self.has_buffered_writes) {
            // Wait first, because a flush may restart the daemons and would interrupt their compactions.
            device.bytes_when_idle()?;
            self.subject.flush_write_buffers()?;
        }
        Ok(device.bytes_when_idle()?)
    }

    /// Converts a row's `amount` of bytes, files or writes to bytes of user data.
    fn user_bytes(&self, row: Row, amount: u64) -> u64 {
        match row.unit() {
            Unit::Mib => amount,
            Unit::Files if row == Row::CreateEmptyThreads => 0,
            Unit::Files if row.needs_directories() => self.trees.get(&row).map_or(0, UnpackedTree::bytes),
            Unit::Files | Unit::Calls | Unit::Sent => amount * SMALL_FILE_BYTES as u64,
            Unit::Stored => amount * self.sets.medium.length(),
        }
    }

    fn prepare(&self, row: Row) -> Result<RowInput, RoundError> {
        let random = |length, count| RowInput::Random(RandomReads::prepare(length, count));
        Ok(match row {
            Row::Rsync => RowInput::Copy(RsyncWorkload::prepare(self.data, self.amount.copied_files)?),
            Row::UnpackTree | Row::UnpackTreeSynced => {
                RowInput::Archives(TreeArchives::prepare(self.data, self.amount.tree_files)?)
            }
            Row::ReadRandom => random(RANDOM_READ_BYTES, self.amount.random_reads),
            Row::ReadRandomSmall => random(RANDOM_SMALL_READ_BYTES, self.amount.random_small_reads),
            Row::ScatterSmall | Row::ScatterLarge => {
                let (mib, deadline) = (self.amount.file_mib(row), Deadline::after(self.amount.time_limit(row)));
                big_file(&self.directory, row, 0).write(self.data, mib, Durability::Fsync, deadline)?;
                RowInput::Nothing
            }
            Row::Sqlite => RowInput::Database(Database::create(self.directory.join(row.id()))?),
            _ if row.is_access_pattern() => {
                let path = self.directory.join(row.id());
                RowInput::Pattern(PatternFile::prepare(row, path, self.data, self.amount.file_mib(row))?)
            }
            _ => self.read_set(row).map_or(RowInput::Nothing, |(set, _)| RowInput::Buffers(set.read_buffers())),
        })
    }

    fn work(&mut self, row: Row, prepared: RowInput) -> Result<RowOutput, RoundError> {
        let deadline = Deadline::after(self.amount.time_limit(row));
        match (prepared, SizeClass::of(row), row.unit()) {
            (RowInput::Copy(tree), ..) => {
                self.copied = tree.copy(&self.directory, deadline)?;
                Ok(RowOutput { amount: self.copied, verification: Verification::Copied })
            }
            (RowInput::Archives(archives), ..) => {
                let durability = if row == Row::UnpackTreeSynced { Durability::Fsync } else { Durability::CloseOnly };
                let tree = archives.unpack(&self.directory.join(row.id()), durability, deadline)?;
                let amount = tree.file_count();
                self.trees.insert(row, tree);
                Ok(RowOutput { amount, verification: Verification::Unpacked(archives) })
            }
            (RowInput::Pattern(file), _, unit) => {
                let calls = file.run(row, deadline)?;
                let amount = calls.iter().map(|(_, length)| if unit == Unit::Mib { *length as u64 } else { 1 }).sum();
                Ok(RowOutput { amount, verification: Verification::Pattern(file, calls) })
            }
            (RowInput::Database(database), ..) => {
                let amount = database.update(self.amount.small_files, deadline)?;
                Ok(RowOutput { amount, verification: Verification::Database(database, amount) })
            }
            (RowInput::Random(reads), ..) => self.read_randomly(row, reads, deadline),
            (RowInput::Buffers(buffers), ..) => self.read_files(row, &buffers, deadline),
            (RowInput::Nothing, Some(class), _) => self.write_class(class, deadline),
            (RowInput::Nothing, None, Unit::Mib | Unit::Sent) => self.bytes(row, deadline),
            (RowInput::Nothing, None, _) => self.files(row, deadline).map(RowOutput::plain),
        }
    }

    fn bytes(&mut self, row: Row, deadline: Deadline) -> Result<RowOutput, RoundError> {
        let (data, file, mib) = (self.data, big_file(&self.directory, row, 0), self.amount.file_mib(row));
        match row {
            Row::Write => file.write(data, mib, Durability::CloseOnly, deadline).map(RowOutput::plain),
            Row::WriteSynced | Row::WriteHuge => {
                file.write(data, mib, Durability::Fsync, deadline).map(RowOutput::plain)
            }
            Row::WritePages => file.write_pages(data, mib, deadline).map(RowOutput::plain),
            Row::Record => file.record(data, mib, deadline).map(RowOutput::plain),
            Row::ScatterSmall | Row::ScatterLarge => {
                file.write_scattered(data, self.amount.scattered_writes, deadline).map(RowOutput::plain)
            }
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

    fn files(&mut self, row: Row, deadline: Deadline) -> Result<u64, RoundError> {
        let (wanted, data, sets) = (self.amount.small_files, self.data, &mut self.sets);
        let known = || sets.synced.count() + sets.synced_threads.count();
        match row {
            Row::MediumStored => sets.medium.create(data, self.amount.medium_files, 1, Durability::Fsync, deadline),
            Row::Create => sets.plain.create(data, wanted, 1, Durability::CloseOnly, deadline),
            Row::CreateThreads => sets.threads.create(data, wanted, THREADS, Durability::CloseOnly, deadline),
            Row::CreateSynced => sets.synced.create(data, wanted, 1, Durability::Fsync, deadline),
            Row::CreateSyncedThreads => sets.synced_threads.create(data, wanted, THREADS, Durability::Fsync, deadline),
            Row::CreateEmptyThreads => {
                sets.empty.create(data, wanted, size_class::THREADS, Durability::CloseOnly, deadline)
            }
            Row::Delete => sets.plain.delete(1, deadline),
            Row::DeleteThreads => sets.threads.delete(THREADS, deadline),
            Row::ListNames => list(&self.directory, false, known(), deadline),
            Row::ListStat => list(&self.directory, true, known(), deadline),
            Row::StatStorm => stat_storm(&[&sets.synced, &sets.synced_threads], self.amount.stats, THREADS, deadline),
            Row::WalkTree => self.trees[&Row::UnpackTree].walk(deadline),
            Row::RemoveTree => self.trees.remove(&Row::UnpackTree).expect("the tree was unpacked").remove(),
            _ => unreachable!("{row:?} has prepared input or another unit"),
        }
    }

    fn write_class(&mut self, class: &SizeClass, deadline: Deadline) -> Result<RowOutput, RoundError> {
        let set = self.sets.sized.get_mut(&class.write).expect("every size class has a set");
        let files = set.create(self.data, self.amount.file_count(class), class.threads, Durability::Fsync, deadline)?;
        Ok(RowOutput::plain(files * set.length()))
    }

    fn read_files(&self, row: Row, buffers: &ReadBuffers, deadline: Deadline) -> Result<RowOutput, RoundError> {
        let (set, threads) = self.read_set(row).expect("only rows that read a set have buffers");
        let contents = set.read(buffers, threads, deadline)?;
        let amount_per_file = if row.unit() == Unit::Mib { set.length() } else { 1 };
        Ok(RowOutput { amount: contents.len() as u64 * amount_per_file, verification: Verification::Set(contents) })
    }

    /// Returns the set that `row` reads and the number of threads, or `None` if the row reads no set.
    fn read_set(&self, row: Row) -> Option<(&FileSet, usize)> {
        match row {
            Row::ReadSmall => Some((&self.sets.synced, 1)),
            Row::ReadSmallThreads => Some((&self.sets.synced_threads, THREADS)),
            _ => SizeClass::of(row)
                .filter(|class| class.write != row)
                .map(|class| (&self.sets.sized[&class.write], class.threads)),
        }
    }

    fn check(&self, row: Row, verification: &Verification) -> Result<(), RoundError> {
        match verification {
            Verification::None => Ok(()),
            Verification::Read(files) => {
                files.iter().try_for_each(|(path, bytes)| BigFile(path.clone()).check(self.data, *bytes))
            }
            Verification::Random(reads) => big_file(&self.directory, Row::Write, 0).check_reads(self.data, reads),
            Verification::Set(contents) => self.read_set(row).expect("the row read a set").0.check(self.data, contents),
            Verification::Copied => RsyncWorkload::check(self.data, &self.directory, self.copied),
            Verification::Unpacked(archives) => archives.check(&self.trees[&row]),
            Verification::Pattern(file, calls) => file.check(row, calls),
            Verification::Database(database, transactions) => database.check(*transactions),
        }
    }

    /// Removes all files that this round created, but not the directory.
    pub(super) fn clear(&self) -> Result<(), RoundError> {
        let Sets { medium, plain, threads, synced, synced_threads, empty, sized } = &self.sets;
        let big = Row::all().iter().filter(|row| self.amount.file_mib(**row) > 0 || row.is_access_pattern());
        let big = big.map(|row| big_file(&self.directory, *row, 0).0);
        let streams = (0..STREAMS).map(|number| big_file(&self.directory, Row::WriteStreams, number).0);
        let sets = [medium, plain, threads, synced, synced_threads, empty].into_iter().chain(sized.values());
        let small = sets.flat_map(|set| (0..set.count()).map(|number| set.path(number)));
        let copied = RsyncWorkload::paths(&self.directory, self.copied);
        for path in big.chain(streams).chain(small).chain(copied).filter(|path| path.exists()) {
            fs::remove_file(&path).map_err(RoundError::at(&path))?;
        }
        self.trees.values().try_for_each(|tree| tree.remove().map(drop))
    }
}

fn big_file(directory: &Path, row: Row, number: u32) -> BigFile {
    let name = match row {
        Row::Write => "written".to_owned(),
        Row::WriteSynced => "written-synced".to_owned(),
        Row::WriteHuge => "huge".to_owned(),
        Row::WritePages => "written-by-pages".to_owned(),
        Row::WriteStreams => format!("stream-{number}"),
        _ => row.id(),
    };
    BigFile(directory.join(name))
}

#[cfg(test)]
mod tests;
