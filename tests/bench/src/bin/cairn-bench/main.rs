//! `cairn-bench`: the command line of the benchmarks, which `DESIGN.md` describes.

mod heartbeats;
mod history;
mod keys;
mod kv;
mod output;
mod repair;

use std::io::{self, Write};
use std::path::PathBuf;
use std::process::ExitCode;

use cairn_bench::{HeartbeatsError, HistoryBenchError, KeysError, KvError, RepairError};
use cairn_bench::{ScaleOptions, SimulationError, TablesError, TablesOptions};
use cairn_bench::{measure_node_writes, measure_round_trips, measure_scale, measure_tables};
use clap::{Parser, Subcommand};

use heartbeats::{HeartbeatsArguments, SimulatedNodesArguments};
use history::HistoryArguments;
use keys::KeysArguments;
use kv::KvArguments;
use repair::RepairArguments;

/// Benchmark parts of Cairn
#[derive(Debug, Parser)]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Count the round trips per file of tar, cp, rsync, git and cold reads, on a delayed link; needs root
    RoundTrips,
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
        Command::RoundTrips => print_table(measure_round_trips()),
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
