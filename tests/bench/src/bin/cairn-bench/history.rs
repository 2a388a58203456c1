//! The `history` subcommand.

use std::path::PathBuf;

use cairn_bench::{HistoryOptions, measure_history};
use clap::Args;

use crate::BenchError;
use crate::output::{publish, show};

#[derive(Debug, Args)]
pub(crate) struct HistoryArguments {
    /// Number of keys for the listings, and for the snapshots that are compared with those of 1,000 keys
    #[arg(long, default_value_t = 1_000_000)]
    keys: u32,
    /// Number of rounds of creates and deletes, each with the history off and on
    #[arg(long, default_value_t = 5)]
    rounds: u32,
    /// Number of files that a round creates and deletes with each setting
    #[arg(long, default_value_t = 10_000)]
    files: u32,
    /// Directory for bench-history.md and bench-history.json [default: `bench` next to this executable]
    #[arg(long)]
    output: Option<PathBuf>,
}

impl HistoryArguments {
    pub(crate) fn run(self) -> Result<(), BenchError> {
        let Self { keys, rounds, files, output } = self;
        let report = measure_history(&HistoryOptions { keys, rounds, files }, &mut show)?;
        Ok(publish(output, &report.markdown(), |directory| report.write(directory))?)
    }
}
