//! The `repair` subcommand.

use std::path::PathBuf;

use cairn_bench::{RepairOptions, RepairResult, measure_repairs};
use clap::Args;

use crate::BenchError;
use crate::output::{publish, show};

#[derive(Debug, Args)]
pub(crate) struct RepairArguments {
    /// Number of 1 GiB files to store
    #[arg(long, default_value_t = 4)]
    big_files: u32,
    /// Number of 300 KiB files to store
    #[arg(long, default_value_t = 1000)]
    small_files: u32,
    /// Directory for bench-repair.md and bench-repair.json [default: `bench` next to this executable]
    #[arg(long)]
    output: Option<PathBuf>,
}

impl RepairArguments {
    pub(crate) fn run(self) -> Result<(), BenchError> {
        let Self { big_files, small_files, output } = self;
        let report = measure_repairs(RepairOptions { big_files, small_files }, &mut show_repair)?;
        Ok(publish(output, &report.markdown(), |directory| report.write(directory))?)
    }
}

fn show_repair(figures: &RepairResult) {
    let RepairResult { node, begun_s, healed_s, chunks, mib_a_second, .. } = figures;
    show(format_args!(
        "{node}: repair started after {begun_s:.2} s and took {healed_s:.1} s, chunks: {chunks}, \
         {mib_a_second:.0} MiB/s"
    ));
}
