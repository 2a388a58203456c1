//! Test sizes: a quick scale for every change, and a full scale that checks the documented figures.

use std::time::Duration;

/// Sizes of the end-to-end tests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Scale {
    /// Size of the large test file, which exceeds a stripe of the default layout.
    pub big_file_bytes: u64,
    /// Total size of the files in the repair tests.
    pub repaired_bytes: u64,
    /// Number of files in a generated tree.
    pub tree_files: usize,
    /// Number of ordinary files in the tree that `cp`, `rsync` and `tar` copy to a mount with directories.
    pub copied_tree_files: usize,
    /// Whether a virtual environment of Python gets pip, which has about 1,500 files.
    pub installs_pip: bool,
    /// Size of each of the four files that are written concurrently.
    pub parallel_file_bytes: u64,
    /// Number of files that one mount has open at the same time.
    pub open_files: u64,
    /// Number of load and fault iterations in a key-value test.
    pub iterations: u32,
    /// Duration of each iteration.
    pub iteration: Duration,
    /// Number of puts after which the Raft log and the snapshot must still be small.
    pub puts: u64,
    /// Number of sequential appends in the latency test.
    pub appends: u32,
    /// Number of keys in a listing.
    pub listed_keys: u32,
    /// Number of simulated power cuts.
    pub power_cuts: u32,
    /// Number of bits to flip in table files.
    pub bit_flips: u32,
    /// Duration of the test that keeps killing and restarting masters.
    pub kill_masters: Duration,
    /// Number of times that the elected master is killed while background jobs are running.
    pub master_kills: u32,
    /// Number of small files to spread over the nodes.
    pub small_files: u64,
    /// Duration for which the elected master is paused. Must exceed its lease plus the lease buffer.
    pub stop_master: Duration,
    /// Number of times that a cluster is filled and emptied with the history on.
    pub fillings: u64,
}

const MIB: u64 = 1 << 20;

/// The default scale, which takes minutes on two cores.
pub const QUICK: Scale = Scale {
    big_file_bytes: 72 * MIB,
    repaired_bytes: 64 * MIB,
    tree_files: 30,
    copied_tree_files: 50,
    installs_pip: false,
    parallel_file_bytes: 32 * MIB,
    open_files: 150,
    iterations: 1,
    iteration: Duration::from_secs(2),
    puts: 10_000,
    appends: 200,
    listed_keys: 3_000,
    power_cuts: 2,
    bit_flips: 20,
    kill_masters: Duration::from_secs(6),
    master_kills: 2,
    small_files: 1_000,
    stop_master: Duration::from_secs(7),
    fillings: 3,
};
/// The full scale, which checks the documented figures.
pub const FULL: Scale = Scale {
    big_file_bytes: 1024 * MIB,
    repaired_bytes: 5 * 1024 * MIB,
    tree_files: 1000,
    copied_tree_files: 10_000,
    installs_pip: true,
    parallel_file_bytes: 2048 * MIB,
    open_files: 1000,
    iterations: 3,
    iteration: Duration::from_secs(5),
    puts: 100_000,
    appends: 1000,
    listed_keys: 1_000_000,
    power_cuts: 50,
    bit_flips: 1000,
    kill_masters: Duration::from_mins(2),
    master_kills: 50,
    small_files: 10_000,
    stop_master: Duration::from_secs(30),
    fillings: 10,
};

/// Returns `full` if `CAIRN_FULL=1` is set, and `quick` otherwise.
#[must_use]
pub fn sized<T>(quick: T, full: T) -> T {
    if Scale::from_environment() == FULL { full } else { quick }
}

impl Scale {
    /// Returns [`FULL`] if `CAIRN_FULL=1` is set, and [`QUICK`] otherwise.
    #[must_use]
    pub fn from_environment() -> Self {
        if std::env::var_os("CAIRN_FULL").is_some_and(|value| value == "1") { FULL } else { QUICK }
    }
}
