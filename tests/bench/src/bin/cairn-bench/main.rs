//! `cairn-bench`: the command line of the benchmarks, which `DESIGN.md` describes.

mod heartbeats;
mod history;
mod keys;
mod kv;
mod output;
mod repair;
mod rounds;
mod s3;

use std::io::{self, Write};
use std::path::PathBuf;
use std::process::ExitCode;

use cairn_bench::{HeartbeatsError, HistoryBenchError, KeysError, KvError, RepairError};
use cairn_bench::{RoundError, SimulationError, SystemError, TablesError, TablesOptions};
use cairn_bench::{ScaleOptions, measure_disk_cache, measure_round_trips, measure_scale};
use cairn_bench::{clean_up_when_stdin_closes, measure_node_writes, measure_tables, serve_memory_mount};
use clap::{Parser, Subcommand};

use heartbeats::{HeartbeatsArguments, SimulatedNodesArguments};
use history::HistoryArguments;
use keys::KeysArguments;
use kv::KvArguments;
use repair::RepairArguments;
use rounds::{RunArguments, WorkArguments};
use s3::S3Arguments;

/// Benchmark Cairn and compare it with other systems
#[derive(Debug, Parser)]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Run one round of the mount benchmark in an existing directory
    Work(WorkArguments),
    /// Compare a Cairn mount with the local disk and other distributed file systems
    ///
    /// Set `CAIRN_PROGRAM` to the absolute path of another `cairn` binary to measure that binary.
    Run(RunArguments),
    /// Wait until standard input closes, then stop all systems in a working directory of `run` and delete it
    #[command(hide = true)]
    Clear {
        /// The directory to delete
        dir: PathBuf,
    },
    /// Serve an in-memory FUSE mount as a baseline, until standard input closes
    #[command(hide = true)]
    MemoryMount {
        /// The mount point
        dir: PathBuf,
    },
    /// Compare PUT and GET through Cairn's S3 gateway with MinIO; needs root
    ///
    /// Set `CAIRN_PROGRAM` to the absolute path of another `cairn` binary to measure that binary.
    S3(S3Arguments),
    /// Count the round trips per file of tar, cp, rsync, git and cold reads, on a delayed link; needs root
    RoundTrips,
    /// Measure two passes over a data set with a disk cache, with a remount in between; needs root
    DiskCache {
        /// Number of files of 64 MiB
        #[arg(long, default_value_t = 32, value_parser = clap::value_parser!(u32).range(1..=65_536))]
        files: u32,
    },
    /// Measure the key-value service, optionally compared with etcd
    Kv(KvArguments),
    /// Measure creates, listings and lookups in a cluster with many keys
    Keys(KeysArguments),
    /// Measure snapshots, listings of a past state, and creates and deletes with the history off and on
    History(HistoryArguments),
    /// Measure repair after nodes lose their data
    Repair(RepairArguments),
    /// Compare routine work in clusters with up to ten million small files
    Scale(ScaleOptions),
    /// Measure the load that the heartbeats of many nodes put on a master
    Heartbeats(HeartbeatsArguments),
    /// Simulate nodes for the heartbeat benchmark
    #[command(hide = true)]
    SimulatedNodes(SimulatedNodesArguments),
    /// Measure the bytes and syncs that writes cost the nodes on disks of 16 TB; needs root
    NodeWrites,
    /// Measure a node's store with many tables
    Tables {
        /// Number of tables to add, each with one small chunk
        #[arg(long, default_value_t = 20_000)]
        tables: u32,
        /// Keep the store in this directory; a further run measures its start and adds more tables
        #[arg(long)]
        dir: Option<PathBuf>,
        /// Also run the scrubber's check of all tables
        #[arg(long)]
        check: bool,
    },
}

#[derive(Debug, thiserror::Error)]
enum BenchError {
    #[error(transparent)]
    Round(#[from] RoundError),
    #[error(transparent)]
    System(#[from] SystemError),
    #[error(transparent)]
    Kv(#[from] KvError),
    #[error(transparent)]
    Keys(#[from] KeysError),
    #[error(transparent)]
    History(#[from] HistoryBenchError),
    #[error(transparent)]
    Repair(#[from] RepairError),
    #[error(transparent)]
    Heartbeats(#[from] HeartbeatsError),
    #[error(transparent)]
    Simulation(#[from] SimulationError),
    #[error(transparent)]
    Tables(#[from] TablesError),
    #[error("these steps failed: {}", .0.join(", "))]
    Scale(Vec<String>),
    #[error("the measurement failed: {0}")]
    Measurement(io::Error),
    #[error("cannot write the output: {0}")]
    Output(#[from] io::Error),
}

fn main() -> ExitCode {
    let result = match Arguments::parse().command {
        Command::Work(arguments) => arguments.run(),
        Command::Run(arguments) => arguments.run(),
        Command::Clear { dir } => clean_up_when_stdin_closes(&dir).map_err(BenchError::from),
        Command::MemoryMount { dir } => serve_memory_mount(&dir).map_err(BenchError::from),
        Command::S3(arguments) => arguments.run(),
        Command::RoundTrips => print_table(measure_round_trips()),
        Command::DiskCache { files } => print_table(measure_disk_cache(files)),
        Command::Kv(arguments) => arguments.run(),
        Command::Keys(arguments) => arguments.run(),
        Command::History(arguments) => arguments.run(),
        Command::Repair(arguments) => arguments.run(),
        Command::Scale(options) => run_scale_benchmark(&options),
        Command::Heartbeats(arguments) => arguments.run(),
        Command::SimulatedNodes(arguments) => arguments.run(),
        Command::NodeWrites => run_node_writes_benchmark(),
        Command::Tables { tables, dir, check } => run_tables_benchmark(&TablesOptions { tables, dir, check }),
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            writeln!(io::stderr(), "cairn-bench: {error}").expect("cannot write to standard error");
            ExitCode::FAILURE
        }
    }
}

fn run_scale_benchmark(options: &ScaleOptions) -> Result<(), BenchError> {
    let report = measure_scale(options, &mut output::show);
    output::publish(None, &report.markdown(), |directory| report.write(directory))?;
    if report.failures.is_empty() { Ok(()) } else { Err(BenchError::Scale(report.failures)) }
}

fn print_table(table: io::Result<String>) -> Result<(), BenchError> {
    Ok(writeln!(io::stdout(), "{}", table.map_err(BenchError::Measurement)?)?)
}

fn run_node_writes_benchmark() -> Result<(), BenchError> {
    Ok(writeln!(io::stdout(), "{}", measure_node_writes()?)?)
}

fn run_tables_benchmark(options: &TablesOptions) -> Result<(), BenchError> {
    let figures = measure_tables(options)?;
    let document = serde_json::to_string_pretty(&figures).map_err(io::Error::from)?;
    writeln!(io::stdout(), "{document}")?;
    Ok(())
}
