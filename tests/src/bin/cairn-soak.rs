//! `cairn-soak`: runs the soak test and prints its report.

#![allow(clippy::print_stdout, reason = "the report is the output of this program")]

use std::process::ExitCode;
use std::time::Duration;

use cairn_tests::soak::{self, ClusterKind, SoakOptions};
use clap::Parser;

/// Check a cluster and its mounts under injected faults. Exits with 1 if any check fails.
///
/// Tests the `cairn` binary next to this executable, or the one in `CAIRN_PROGRAM`.
#[derive(Debug, Parser)]
struct Arguments {
    /// Duration of the load, in minutes; the final checks take about half a minute more
    #[arg(long, default_value = "6", value_parser = minutes)]
    minutes: Duration,

    /// Seed for faults and operations
    #[arg(long, default_value_t = 1)]
    seed: u64,

    /// Inject only these faults, such as kill-node,stop-mount; `none` injects none
    #[arg(long, value_delimiter = ',', value_name = "KINDS")]
    faults: Option<Vec<String>>,

    /// Cluster to test [default: the first that the user and the binary can run]
    #[arg(long)]
    cluster: Option<ClusterKind>,

    /// Corrupt some files on purpose, to verify that the checks detect it
    #[arg(long)]
    plant: bool,

    /// Run as a worker process with this configuration
    #[arg(long, hide = true)]
    worker: Option<String>,
}

fn minutes(text: &str) -> Result<Duration, String> {
    let minutes: f64 = text.parse().map_err(|error| format!("{error}"))?;
    Duration::try_from_secs_f64(minutes * 60.0).map_err(|error| format!("{error}"))
}

fn main() -> ExitCode {
    let Arguments { minutes, seed, faults, cluster, plant, worker } = Arguments::parse();
    if let Some(configuration) = worker {
        soak::run_worker(&configuration);
        return ExitCode::SUCCESS;
    }
    let options = SoakOptions { duration: minutes, seed, faults, plant };
    let report = cluster.map_or_else(|| soak::run(&options), |cluster| soak::run_on(cluster, &options));
    println!("{report}");
    if report.passed() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
