//! The mount benchmark, which runs the same workload on several file systems in turn, and the S3 benchmark, which
//! shares its peers, sync traces and working directory.

mod access_patterns;
mod big_file;
mod costs;
mod deadline;
mod disk_cache;
mod figures;
mod file_set;
mod io_counters;
mod machine;
mod memory_baseline;
mod page_cache;
mod peer;
mod plan;
mod report;
mod round;
mod round_error;
mod row;
mod rsync_workload;
mod s3;
mod size_class;
mod sqlite_workload;
mod suite;
mod summary;
mod sync_proof;
mod sync_trace;
mod synchronous_writes;
mod system;
mod system_error;
mod system_under_test;
mod table_text;
mod targets;
mod test_data;
mod tree_workload;
mod verdicts;
mod work_directory;
mod workload_size;

use std::path::Path;
use std::time::{Duration, Instant};

use big_file::Durability;
pub use costs::ResourceUsage;
pub use disk_cache::measure_disk_cache;
pub use figures::{RowResult, RowResults};
use io_counters::BlockDevice;
pub use machine::Machine;
use memory_baseline::MemoryBaseline;
use peer::{Access, MountedCluster};
pub use report::Report;
use round::Round;
pub use round_error::RoundError;
use row::Phase;
pub use row::{Row, Unit};
pub use s3::{S3Measurement, S3Options, S3Report, S3Row, S3System, compare_s3};
pub use suite::Suite;
pub use sync_proof::{SyncProof, SyncProofs};
use sync_trace::trace_syncs;
pub use system::System;
pub use system_error::SystemError;
use system_under_test::{DiskBaseline, SystemUnderTest};
pub use targets::Verdict;
use test_data::TestData;
use work_directory::WorkDirectory;
pub use work_directory::clean_up_when_stdin_closes;
pub use workload_size::WorkloadSize;

use cairn_tests::fuse::notice;

/// Options of the mount benchmark.
#[derive(Debug, Clone)]
pub struct ComparisonOptions {
    /// Other distributed file systems to measure in addition to Cairn.
    pub peers: Vec<System>,
    /// Whether to also measure the local disk and the memory mount.
    pub baselines: bool,
    /// Number of rounds per system.
    pub rounds: usize,
    /// Rows to measure.
    pub rows: Vec<Row>,
    /// Workload size of each row.
    pub amount: WorkloadSize,
    /// Time limit for the benchmark. A round is skipped if it is expected to exceed the limit.
    pub time_limit: Duration,
}

impl ComparisonOptions {
    fn systems(&self) -> Vec<System> {
        let baselines = [System::Disk, System::Memory].into_iter().filter(|_| self.baselines);
        baselines.chain([System::Cairn]).chain(self.peers.iter().copied()).collect()
    }
}

/// Runs all rounds, then repeats the rows whose results vary too much.
///
/// Systems run one at a time and start each round empty. Calls `on_result` with each result as soon as it is measured.
pub fn compare(options: &ComparisonOptions, on_result: &mut dyn FnMut(&RowResult)) -> Result<Report, RoundError> {
    let mut comparison = Comparison::start(options)?;
    for round in 0..options.rounds {
        comparison.round(round, &options.rows, on_result)?;
    }
    for further in 0..plan::MAX_EXTRA_ROUNDS {
        let noisy_rows = plan::noisy_rows(&options.rows, &comparison.systems, &comparison.figures);
        if noisy_rows.is_empty() {
            break;
        }
        comparison.round(options.rounds + further, &noisy_rows, on_result)?;
    }
    let Comparison { systems, figures, proofs, machine, .. } = comparison;
    let (rows, amount) = (options.rows.clone(), options.amount);
    Ok(Report { figures, systems, rows, amount, proofs, machine })
}

/// Runs one round in an existing directory, then removes the files that it created. Cold rows only drop the page cache.
pub fn run_in_directory(
    directory: &Path,
    amount: WorkloadSize,
    on_result: &mut dyn FnMut(&RowResult),
) -> Result<Vec<RowResult>, RoundError> {
    let (mut subject, data, mut figures) = (DiskBaseline::new(directory), TestData::new(), Vec::new());
    let mut round = Round::new(&mut subject, 0, amount, &data, None);
    let done = round.run(&Suite::Standard.rows(), &mut |figure| {
        on_result(&figure);
        figures.push(figure);
    });
    round.clear()?;
    done.map(|()| figures)
}

struct Comparison<'options> {
    options: &'options ComparisonOptions,
    systems: Vec<System>,
    begun: Instant,
    longest_round: Duration,
    data: TestData,
    figures: RowResults,
    proofs: SyncProofs,
    machine: Machine,
    device: Option<BlockDevice>,
    work_directory: WorkDirectory,
}

impl<'options> Comparison<'options> {
    fn start(options: &'options ComparisonOptions) -> Result<Self, RoundError> {
        let (begun, systems) = (Instant::now(), options.systems());
        let work_directory = WorkDirectory::create(options.amount.required_gib(&plan::steps(&options.rows), &systems))?;
        let device = BlockDevice::of(work_directory.directory())?;
        if device.is_none() {
            notice(&format!(
                "{} is on no block device; device bytes are not counted",
                work_directory.directory().display()
            ));
        }
        let scripts = machine::scripts(&systems, work_directory.directory());
        for script in &scripts {
            script.run("install")?;
        }
        let machine = Machine::detect(&scripts)?;
        let (figures, proofs) = (RowResults::default(), SyncProofs::default());
        let (longest_round, data) = (Duration::ZERO, TestData::new());
        Ok(Self { options, systems, begun, longest_round, data, figures, proofs, machine, device, work_directory })
    }

    /// Runs one round of `rows` on every system. Skips any round but the first if it would exceed the time limit.
    fn round(&mut self, round: usize, rows: &[Row], on_result: &mut dyn FnMut(&RowResult)) -> Result<(), RoundError> {
        let rows: Vec<Row> = rows.iter().copied().filter(|row| round == 0 || !row.runs_once()).collect();
        let (steps, begun) = (plan::steps(&rows), Instant::now());
        let left = self.options.time_limit.saturating_sub(self.begun.elapsed());
        if steps.is_empty() {
            return Ok(());
        }
        if round > 0 && plan::expected_duration(&steps, self.longest_round, &self.figures) > left {
            notice(&format!(
                "skipping round {}, which would exceed the time limit; raise --minutes to run it",
                round + 1
            ));
            return Ok(());
        }
        // Cairn is mounted with directories only for the rows that need them, so those get a system of their own.
        let (tree_steps, flat_steps): (Vec<Row>, Vec<Row>) = steps.iter().partition(|row| row.needs_directories());
        for steps in [flat_steps, tree_steps].iter().filter(|steps| !steps.is_empty()) {
            for system in plan::order(&self.systems, round) {
                self.measure_system(system, round, steps, on_result)?;
            }
        }
        self.longest_round = self.longest_round.max(begun.elapsed());
        Ok(())
    }

    /// Starts `system` and runs `steps` on it. In the first round, also traces its syncs if a synced row is selected.
    fn measure_system(
        &mut self,
        system: System,
        number: usize,
        steps: &[Row],
        on_result: &mut dyn FnMut(&RowResult),
    ) -> Result<(), RoundError> {
        let mut subject = self.start_system(system, steps)?;
        let mut round = Round::new(subject.as_mut(), number, self.options.amount, &self.data, self.device.as_ref());
        let mut record = |figure| {
            on_result(&figure);
            self.figures.add(figure);
        };
        let (started, cold) = steps.split_at(steps.partition_point(|row| row.phase() == Phase::Started));
        round.run(started, &mut record)?;
        // Trace just before the restart, so that the traced writes affect no row.
        if number == 0
            && system != System::Memory
            && self.proofs.of(system).next().is_none()
            && self.options.rows.iter().any(|row| row.synced_file_bytes().is_some())
        {
            round.subject().prepare_writes(Durability::Fsync)?;
            for proof in trace_syncs(round.subject(), self.work_directory.directory())? {
                self.proofs.add(proof);
            }
        }
        round.run(cold, &mut record)
    }

    fn start_system(&self, system: System, steps: &[Row]) -> Result<Box<dyn SystemUnderTest>, SystemError> {
        let work_directory = self.work_directory.directory();
        Ok(match system {
            System::Disk => Box::new(DiskBaseline::new_in(work_directory)?),
            System::Memory => Box::new(MemoryBaseline::mount(work_directory)?),
            System::Cairn | System::Gluster | System::MooseFs | System::SeaweedFs | System::JuiceFsOnMinio => {
                let needs_directories = steps.iter().any(|row| row.needs_directories());
                let access = if needs_directories { Access::Directories } else { Access::Flat };
                Box::new(MountedCluster::start(system, access, work_directory)?)
            }
        })
    }
}
