use std::time::Duration;

/// Size and time limits of the benchmark rows.
#[derive(Debug, Clone, Copy, serde::Serialize)]
pub struct WorkloadSize {
    /// Size of the big files.
    pub big_mib: u32,
    /// Size of the huge file.
    pub huge_mib: u32,
    /// Size of each file in the rows with concurrent streams.
    pub stream_mib: u32,
    /// Number of 4 KiB files in each set.
    pub small_files: u32,
    /// Number of files that `rsync` copies.
    pub copied_files: u32,
    /// Number of 300 KiB files.
    pub medium_files: u32,
    /// Number of random 128 KiB reads.
    pub random_reads: u32,
    /// Number of random 4 KiB reads.
    pub random_small_reads: u32,
    /// Number of `stat` calls in the `stat-storm` row.
    pub stats: u32,
    /// Required free disk space: three copies of the most that a round can write.
    pub free_gib: u64,
    /// Time limit of a row. A row that reaches it reports the work done so far.
    pub row_limit: Duration,
    /// Time limit of the `write-huge` row.
    pub huge_limit: Duration,
}

impl WorkloadSize {
    /// The full workload, used for published results.
    pub const FULL: Self = Self {
        big_mib: 1024,
        huge_mib: 8192,
        stream_mib: 512,
        small_files: 10_000,
        copied_files: 1000,
        medium_files: 500,
        random_reads: 1000,
        random_small_reads: 4000,
        stats: 50_000,
        free_gib: 40,
        row_limit: Duration::from_secs(10),
        huge_limit: Duration::from_secs(30),
    };
    /// A reduced workload for smoke tests.
    pub const QUICK: Self = Self {
        big_mib: 64,
        huge_mib: 256,
        stream_mib: 16,
        small_files: 400,
        copied_files: 200,
        medium_files: 50,
        random_reads: 100,
        random_small_reads: 200,
        stats: 2000,
        free_gib: 4,
        row_limit: Duration::from_secs(3),
        huge_limit: Duration::from_secs(5),
    };
}
