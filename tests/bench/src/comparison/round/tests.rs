use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use super::{Round, RoundError, TestData};
use crate::comparison::row::Row;
use crate::comparison::system::System;
use crate::comparison::system_error::SystemError;
use crate::comparison::system_under_test::{Daemon, SystemUnderTest};
use crate::comparison::workload_size::WorkloadSize;

/// A test system whose `restart_and_drop_caches` corrupts one file.
struct CorruptingSystem {
    directory: PathBuf,
    victim: &'static str,
    two_nodes: bool,
}

impl SystemUnderTest for CorruptingSystem {
    fn system(&self) -> System {
        // Only Cairn supports all rows.
        System::Cairn
    }

    fn directory(&self) -> PathBuf {
        self.directory.clone()
    }

    fn daemons(&self) -> Result<Vec<Daemon>, SystemError> {
        Ok(Vec::new())
    }

    /// A real flush would save the unsynced data that a concurrent test of a power cut expects to lose.
    fn flush_dirty_pages(&self) {}

    fn restart_and_drop_caches(&mut self) -> Result<(), SystemError> {
        let victim = self.directory.join(self.victim);
        if victim.is_file() {
            let mut bytes = fs::read(&victim).unwrap();
            bytes[4000] ^= 1;
            fs::write(&victim, bytes).unwrap();
        }
        Ok(())
    }

    fn kill_two_nodes(&mut self) -> Result<bool, SystemError> {
        Ok(self.two_nodes)
    }

    fn stored_bytes(&self) -> u64 {
        cairn_tests::disk_usage::allocated_bytes(&self.directory)
    }
}

const TINY_WORKLOAD: WorkloadSize = WorkloadSize {
    big_mib: 3,
    huge_mib: 4,
    stream_mib: 1,
    small_files: 20,
    copied_files: 3,
    tree_files: 3,
    medium_files: 2,
    set_mib: 8,
    set_files: 2,
    scatter_mib: (1, 2),
    scattered_writes: 3,
    random_reads: 5,
    random_small_reads: 5,
    stats: 50,
    free_gib: 0,
    row_limit: Duration::from_mins(1),
    huge_limit: Duration::from_mins(1),
    set_limit: Duration::from_mins(1),
    amplification_limit: Duration::from_mins(1),
};

fn run(victim: &'static str, two_nodes: bool, amount: WorkloadSize) -> (Vec<Row>, Result<(), RoundError>, usize) {
    let directory = tempfile::tempdir_in(cairn_tests::binary::profile_directory()).unwrap();
    let mut subject = CorruptingSystem { directory: directory.path().to_path_buf(), victim, two_nodes };
    let data = TestData::new();
    let mut round = Round::new(&mut subject, 0, amount, &data, None);
    let mut seen = Vec::new();
    let result = round.run(Row::all(), &mut |figure| {
        assert!(figure.value >= 0.0 && figure.seconds >= 0.0, "{figure:?}");
        seen.push(figure.row);
    });
    round.clear().unwrap();
    (seen, result, fs::read_dir(directory.path()).unwrap().count())
}

#[test]
fn round_measures_all_rows_in_order_and_cleans_up() {
    let (seen, result, left) = run("nothing", true, TINY_WORKLOAD);
    result.unwrap();
    assert_eq!(seen, Row::all());
    assert_eq!(left, 0);
}

#[test]
fn system_without_nodes_skips_degraded_read() {
    let (seen, result, _) = run("nothing", false, TINY_WORKLOAD);
    result.unwrap();
    assert_eq!(seen.len() + 1, Row::all().len());
    assert!(!seen.contains(&Row::ReadTwoLost));
}

#[test]
fn one_flipped_bit_fails_the_round() {
    for victim in ["written-synced", "stream-2", "synced-000007", "synced-threads-000011", "write-2m-threads-000001"] {
        let (_, result, _) = run(victim, true, TINY_WORKLOAD);
        let named = matches!(&result, Err(RoundError::WrongBytes(path)) if path.ends_with(victim));
        assert!(named, "{victim}: {result:?}");
    }
}

#[test]
fn row_stops_at_time_limit() {
    let (seen, result, _) = run(
        "nothing",
        true,
        WorkloadSize {
            row_limit: Duration::ZERO,
            set_limit: Duration::ZERO,
            amplification_limit: Duration::ZERO,
            ..TINY_WORKLOAD
        },
    );
    result.unwrap();
    assert_eq!(seen, Row::all());
}
