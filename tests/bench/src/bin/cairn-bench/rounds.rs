//! The `work` and `run` subcommands of the mount benchmark.

use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use cairn_bench::{ComparisonOptions, Row, RowResult, Suite, System, WorkloadSize, compare, run_in_directory};
use clap::{Args, ValueEnum};

use crate::BenchError;
use crate::output::{publish, show};

#[derive(Debug, Args)]
pub(crate) struct WorkArguments {
    /// The directory to benchmark
    dir: PathBuf,
    /// Label for the directory in the output
    #[arg(long, default_value = "directory")]
    label: String,
    /// Print one JSON document instead of a line per row
    #[arg(long)]
    json: bool,
    /// Use a much smaller workload, as a smoke test
    #[arg(long)]
    quick: bool,
}

#[derive(Debug, Args)]
pub(crate) struct RunArguments {
    /// Other file systems to measure; missing ones are installed (Debian, Ubuntu; seaweedfs and minio need micromamba)
    #[arg(long, value_delimiter = ',')]
    peers: Vec<Peer>,
    /// Number of rounds per system; rows with noisy results get up to two more
    #[arg(long, default_value_t = 3, default_value_if("quick", "true", "1"))]
    rounds: usize,
    /// Do not measure the local disk and the in-memory mount
    #[arg(long)]
    no_baselines: bool,
    /// Selection of rows and their workload size
    #[arg(long, default_value = "standard")]
    suite: Suite,
    /// Rows to measure [default: all rows of the suite]
    #[arg(long, value_delimiter = ',')]
    rows: Vec<Row>,
    /// Use a much smaller workload and default to one round, as a smoke test
    #[arg(long)]
    quick: bool,
    /// Time limit in minutes; later rounds are skipped if they are expected to exceed it
    #[arg(long, default_value_t = 50)]
    minutes: u64,
    /// Directory for bench.md and bench.json [default: `bench` next to this executable]
    #[arg(long)]
    output: Option<PathBuf>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Peer {
    Gluster,
    Moosefs,
    Seaweedfs,
    #[value(alias = "juicefs-on-minio", help = "JuiceFS on MinIO, because MinIO has no mount of its own")]
    Minio,
}

impl From<Peer> for System {
    fn from(peer: Peer) -> Self {
        match peer {
            Peer::Gluster => Self::Gluster,
            Peer::Moosefs => Self::MooseFs,
            Peer::Seaweedfs => Self::SeaweedFs,
            Peer::Minio => Self::JuiceFsOnMinio,
        }
    }
}

impl WorkArguments {
    pub(crate) fn run(self) -> Result<(), BenchError> {
        let Self { dir, label, json, quick } = self;
        run_one_round(&dir, &label, json, amount(Suite::Standard, quick))
    }
}

impl RunArguments {
    pub(crate) fn run(self) -> Result<(), BenchError> {
        let options = ComparisonOptions {
            peers: self.peers.into_iter().map(System::from).collect(),
            rounds: self.rounds,
            baselines: !self.no_baselines,
            rows: if self.rows.is_empty() { self.suite.rows() } else { self.rows },
            amount: amount(self.suite, self.quick),
            time_limit: Duration::from_mins(self.minutes),
        };
        let mut show = |figure: &RowResult| print_result(&format!("{} #{}", figure.system, figure.round + 1), figure);
        let report = compare(&options, &mut show)?;
        Ok(publish(self.output, &report.markdown(), |directory| report.write(directory))?)
    }
}

fn amount(suite: Suite, quick: bool) -> WorkloadSize {
    if quick { WorkloadSize::QUICK } else { suite.workload_size() }
}

fn run_one_round(dir: &Path, label: &str, json: bool, amount: WorkloadSize) -> Result<(), BenchError> {
    let figures = run_in_directory(dir, amount, &mut |figure| {
        if !json {
            print_result(label, figure);
        }
    })?;
    if json {
        let document = serde_json::json!({ "label": label, "results": figures });
        writeln!(io::stdout(), "{document}")?;
    }
    Ok(())
}

fn print_result(label: &str, figure: &RowResult) {
    let (row, seconds) = (figure.row, figure.seconds);
    let unit = row.unit().name();
    show(format_args!("{label:19} {:52} {:12.2} {unit:9} {seconds:6.2} s", row.name(), figure.value));
}
