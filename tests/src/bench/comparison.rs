//! The mount benchmark, which runs the same workload on several file systems in turn.

mod big_file;
mod cairn_cluster;
mod costs;
mod deadline;
mod figures;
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
mod small_files;
mod sync_proof;
mod sync_trace;
mod system;
mod system_error;
mod system_under_test;
mod table_text;
mod targets;
mod test_data;
mod verdicts;
mod work_directory;
mod workload_size;

use std::path::Path;
use std::time::{Duration, Instant};

use cairn_cluster::CairnCluster;
pub use costs::ResourceUsage;
pub use figures::{RowResult, RowResults};
pub use machine::Machine;
use memory_baseline::MemoryBaseline;
use peer::{Peer, PeerScript};
pub use report::Report;
use round::Round;
pub use round_error::RoundError;
pub use row::{Row, Unit};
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

/// Options of the mount benchmark.
#[derive(Debug, Clone)]
pub struct ComparisonOptions {
    /// Other distributed file systems to measure in addition to Cairn, the disk and the memory mount.
    pub peers: Vec<System>,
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
        [System::Disk, System::Memory, System::Cairn].into_iter().chain(self.peers.iter().copied()).collect()
    }
}

/// Runs all rounds, then repeats the rows whose results vary too much.
///
/// Systems run one at a time and start each round empty. Calls `on_result` with each result as soon as it is measured.
pub fn compare(options: &ComparisonOptions, on_result: &mut dyn FnMut(&RowResult)) -> Result<Report, RoundError> {
    let mut comparison = Comparison::start(options)?;
    comparison.trace()?;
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
    let mut round = Round::new(&mut subject, 0, amount, &data);
    let done = round.run(Row::all(), &mut |figure| {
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
    work_directory: WorkDirectory,
}

impl<'options> Comparison<'options> {
    fn start(options: &'options ComparisonOptions) -> Result<Self, RoundError> {
        let (begun, systems, work_directory) =
            (Instant::now(), options.systems(), WorkDirectory::create(options.amount.free_gib)?);
        let scripts = machine::scripts(&systems, work_directory.directory());
        for script in &scripts {
            script.run("install")?;
        }
        let machine = Machine::detect(&scripts)?;
        let (figures, proofs) = (RowResults::default(), SyncProofs::default());
        let (longest_round, data) = (Duration::ZERO, TestData::new());
        Ok(Self { options, systems, begun, longest_round, data, figures, proofs, machine, work_directory })
    }

    /// Traces which daemons sync before `fsync` returns. Does nothing unless a synced row is selected.
    fn trace(&mut self) -> Result<(), RoundError> {
        if self.options.rows.iter().all(|row| row.synced_file_bytes().is_none()) {
            return Ok(());
        }
        for system in self.systems.clone().into_iter().filter(|system| *system != System::Memory) {
            let subject = self.start_system(system)?;
            for proof in trace_syncs(subject.as_ref(), self.work_directory.directory())? {
                self.proofs.add(proof);
            }
        }
        Ok(())
    }

    /// Runs one round of `rows` on every system. Skips any round but the first if it would exceed the time limit.
    fn round(&mut self, round: usize, rows: &[Row], on_result: &mut dyn FnMut(&RowResult)) -> Result<(), RoundError> {
        let rows: Vec<Row> = rows.iter().copied().filter(|row| round == 0 || !row.runs_once()).collect();
        let (steps, begun) = (plan::steps(&rows), Instant::now());
        let left = self.options.time_limit.saturating_sub(self.begun.elapsed());
        if round > 0 && !plan::fits_in_time(steps.len(), self.longest_round, left) {
            return Ok(());
        }
        for system in plan::order(&self.systems, round) {
            let mut subject = self.start_system(system)?;
            let figures = &mut self.figures;
            Round::new(subject.as_mut(), round, self.options.amount, &self.data).run(&steps, &mut |figure| {
                on_result(&figure);
                figures.add(figure);
            })?;
        }
        self.longest_round = self.longest_round.max(begun.elapsed());
        Ok(())
    }

    fn start_system(&self, system: System) -> Result<Box<dyn SystemUnderTest>, SystemError> {
        let work_directory = self.work_directory.directory();
        Ok(match system {
            System::Disk => Box::new(DiskBaseline::new_in(work_directory)?),
            System::Memory => Box::new(MemoryBaseline::mount(work_directory)?),
            System::Cairn => Box::new(CairnCluster::start(work_directory)),
            System::Gluster | System::MooseFs => Box::new(Peer::start(PeerScript::new(system, work_directory))?),
        })
    }
}
