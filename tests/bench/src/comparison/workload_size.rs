use std::time::Duration;

use super::row::Row;
use super::size_class::SizeClass;
use super::system::System;

/// Number of large files that are written or read concurrently.
pub(super) const STREAMS: u32 = 4;
/// Size of the files that are written in ranges or at random.
const PATTERN_FILE_MIB: u32 = 64;
/// Disk space to reserve for logs, metadata and the rows with files of a few KiB.
const OVERHEAD_GIB: u64 = 2;

/// Size and time limits of the benchmark rows.
#[derive(Debug, Clone, Copy, serde::Serialize)]
pub struct WorkloadSize {
    /// Size of the big files.
    pub big_mib: u32,
    /// Size of the huge file, and total size of the files in the `write-2m-bulk` row.
    pub huge_mib: u32,
    /// Size of each file in the rows with concurrent streams.
    pub stream_mib: u32,
    /// Number of files in each set of 4 KiB files or empty files, and number of database transactions.
    pub small_files: u32,
    /// Number of files that `rsync` copies.
    pub copied_files: u32,
    /// Number of files in the tree that `tar` unpacks.
    pub tree_files: u32,
    /// Number of 300 KiB files.
    pub medium_files: u32,
    /// Maximum total size of each set of files of 16 KiB to 8 MiB.
    pub set_mib: u32,
    /// Maximum number of files in each of those sets.
    pub set_files: u32,
    /// Sizes of the small and the large file that receive scattered writes.
    pub scatter_mib: (u32, u32),
    /// Number of scattered writes to each file.
    pub scattered_writes: u32,
    /// Number of random 128 KiB reads.
    pub random_reads: u32,
    /// Number of random 4 KiB reads.
    pub random_small_reads: u32,
    /// Number of `stat` calls in the `stat-storm` row.
    pub stats: u32,
    /// Free disk space that a round of all rows needs, given their time limits.
    pub free_gib: u64,
    /// Time limit of a row. A row that reaches it reports the work done so far.
    pub row_limit: Duration,
    /// Time limit of the `write-huge` row.
    pub huge_limit: Duration,
    /// Time limit of the rows with empty files or with files of 16 KiB to 8 MiB, except `write-8m-threads`. The
    /// access patterns have twice this time.
    pub set_limit: Duration,
    /// Time limit of the rows of the amplification suite, whose results are meaningful only at their full size.
    pub amplification_limit: Duration,
}

impl WorkloadSize {
    /// The full workload, used for published results.
    pub const FULL: Self = Self {
        big_mib: 1024,
        huge_mib: 8192,
        stream_mib: 512,
        small_files: 10_000,
        copied_files: 1000,
        tree_files: 3000,
        medium_files: 500,
        set_mib: 512,
        set_files: 2000,
        scatter_mib: (20, 2048),
        scattered_writes: 100,
        random_reads: 1000,
        random_small_reads: 4000,
        stats: 50_000,
        free_gib: 40,
        row_limit: Duration::from_secs(10),
        huge_limit: Duration::from_secs(30),
        set_limit: Duration::from_secs(5),
        amplification_limit: Duration::from_mins(5),
    };
    /// A workload short enough to compare all peers in minutes. The large files are still written completely, because
    /// random reads of a shorter file would hit the cache more often.
    pub const SHORT: Self = Self {
        big_mib: 512,
        random_reads: 500,
        random_small_reads: 2000,
        set_limit: Duration::from_millis(1500),
        ..Self::FULL
    };
    /// A reduced workload for smoke tests.
    pub const QUICK: Self = Self {
        big_mib: 64,
        huge_mib: 256,
        stream_mib: 16,
        small_files: 400,
        copied_files: 200,
        tree_files: 200,
        medium_files: 50,
        set_mib: 16,
        set_files: 50,
        scatter_mib: (2, 32),
        scattered_writes: 10,
        random_reads: 100,
        random_small_reads: 200,
        stats: 2000,
        free_gib: 4,
        row_limit: Duration::from_secs(3),
        huge_limit: Duration::from_secs(5),
        set_limit: Duration::from_secs(1),
        amplification_limit: Duration::from_secs(10),
    };

    pub(super) fn time_limit(&self, row: Row) -> Duration {
        match row {
            Row::WriteHuge => self.huge_limit,
            Row::Write2mBulk | Row::Record | Row::ScatterSmall | Row::ScatterLarge => self.amplification_limit,
            // This row is compared with a large file, so it gets as much time to reach its size.
            Row::Write8mThreads => self.row_limit,
            _ if row == Row::CreateEmptyThreads || SizeClass::of(row).is_some() => self.set_limit,
            _ if row.is_access_pattern() => 2 * self.set_limit,
            _ => self.row_limit,
        }
    }

    /// Returns the number of files that the write row of `class` creates if it has enough time.
    pub(super) fn file_count(&self, class: &SizeClass) -> u32 {
        let files_in = |mib: u32| u32::try_from((u64::from(mib) << 20) / class.file_bytes as u64).unwrap_or(u32::MAX);
        if class.write == Row::Write2mBulk {
            files_in(self.huge_mib)
        } else {
            files_in(self.set_mib).min(self.set_files)
        }
    }

    /// Returns the size of each large file that `row` writes, or 0 if it writes none.
    pub(super) fn file_mib(&self, row: Row) -> u32 {
        match row {
            Row::Write | Row::WriteSynced | Row::Record => self.big_mib,
            Row::WritePages | Row::WriteStreams => self.stream_mib,
            Row::WriteHuge => self.huge_mib,
            Row::WriteRanges | Row::WriteRandom => self.stream_mib.min(PATTERN_FILE_MIB),
            Row::ReadWhileWriting | Row::AppendSynced => self.stream_mib.min(PATTERN_FILE_MIB / 4),
            Row::ScatterSmall => self.scatter_mib.0,
            Row::ScatterLarge => self.scatter_mib.1,
            _ => 0,
        }
    }

    /// Returns the free disk space that a round of `steps` needs. Only one of the `systems` runs at a time.
    pub(super) fn required_gib(&self, steps: &[Row], systems: &[System]) -> u64 {
        let user_bytes = |row: &Row| match SizeClass::of(*row) {
            Some(class) => u64::from(self.file_count(class)) * class.file_bytes as u64,
            None if *row == Row::WriteStreams => u64::from(STREAMS * self.file_mib(*row)) << 20,
            None => u64::from(self.file_mib(*row)) << 20,
        };
        let user_bytes: u64 = steps.iter().filter(|row| row.writes()).map(user_bytes).sum();
        let factor = systems.iter().map(|system| system.space_factor()).max().unwrap_or(0);
        ((factor * user_bytes).div_ceil(1 << 30) + OVERHEAD_GIB).min(self.free_gib)
    }
}

#[cfg(test)]
mod tests {
    use super::{Row, SizeClass, System, WorkloadSize};

    #[test]
    fn set_is_limited_by_size_and_by_file_count() {
        let rows = [Row::Write16k, Row::Write300k, Row::Write8mThreads, Row::Write2mBulk];
        assert_eq!(rows.map(|row| WorkloadSize::FULL.file_count(SizeClass::of(row).unwrap())), [2000, 1747, 64, 4096]);
    }

    #[test]
    fn required_space_depends_on_rows_and_systems() {
        let full = WorkloadSize::FULL;
        assert_eq!(full.required_gib(&[Row::Write2mBulk], &[System::Cairn]), 18);
        assert_eq!(full.required_gib(&[Row::Write8m, Row::Read8m], &System::PEERS), 4);
        assert_eq!(full.required_gib(Row::all(), &System::PEERS), full.free_gib);
    }
}
