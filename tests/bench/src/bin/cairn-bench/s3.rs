//! The `s3` subcommand.

use std::io::{self, Write};
use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::time::Duration;

use cairn_bench::{S3Measurement, S3Options, S3Row, S3System, compare_s3};
use clap::Args;

use crate::BenchError;
use crate::output::{publish, show};

#[derive(Debug, Args)]
pub(crate) struct S3Arguments {
    /// Measure only these rows, such as put-4k-1,get-1m-16,put-64m-16 (operation, object size, clients)
    #[arg(long, value_delimiter = ',')]
    rows: Option<Vec<S3Row>>,
    /// Systems to measure
    #[arg(long, value_delimiter = ',', default_values_t = S3System::ALL)]
    systems: Vec<S3System>,
    /// Time for which the clients of a row start requests, in seconds
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u64).range(1..=3600))]
    seconds: u64,
    /// Number of rounds, each on new clusters
    #[arg(long, default_value = "3")]
    rounds: NonZeroUsize,
    /// Print one JSON document instead of progress and tables, and write no files
    #[arg(long, conflicts_with = "output")]
    json: bool,
    /// Directory for bench-s3.md and bench-s3.json [default: `bench` next to this executable]
    #[arg(long)]
    output: Option<PathBuf>,
}

impl S3Arguments {
    pub(crate) fn run(self) -> Result<(), BenchError> {
        let Self { rows, systems, seconds, rounds, json, output } = self;
        let rows = S3Row::all().filter(|row| rows.as_ref().is_none_or(|rows| rows.contains(row))).collect();
        let systems = S3System::ALL.into_iter().filter(|system| systems.contains(system)).collect();
        let options = S3Options { rows, systems, row_time: Duration::from_secs(seconds), rounds: rounds.get() };
        if json {
            let report = compare_s3(&options, &mut |_| ())?;
            return Ok(writeln!(io::stdout(), "{}", report.json())?);
        }
        let report = compare_s3(&options, &mut show_measurement)?;
        Ok(publish(output, &report.markdown(), |directory| report.write(directory))?)
    }
}

fn show_measurement(measurement: &S3Measurement) {
    let S3Measurement { system, row, round, requests, seconds, cpu_seconds } = measurement;
    let cpu: Vec<String> = cpu_seconds.iter().map(|(kind, seconds)| format!("{kind} {seconds:.2}")).collect();
    show(format_args!(
        "{system:13} #{round} {:10} {:7.1} {:10} ({requests} requests in {seconds:.1} s; CPU seconds: {})",
        row.to_string(),
        measurement.rate(),
        row.unit(),
        cpu.join(", "),
    ));
}
