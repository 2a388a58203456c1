//! The `kv` subcommand.

use std::path::PathBuf;
use std::time::Duration;

use cairn_bench::{KvOptions, Measurement, compare_kv};
use clap::{Args, ValueEnum};

use crate::BenchError;
use crate::output::{publish, show};

#[derive(Debug, Args)]
pub(crate) struct KvArguments {
    /// Also measure this key-value service
    #[arg(long)]
    peer: Option<KvPeer>,
    /// Cluster sizes to measure
    #[arg(long, value_delimiter = ',', default_values_t = [1, 3])]
    members: Vec<usize>,
    /// Client counts to measure; each client has its own connection and one request in flight
    #[arg(long, value_delimiter = ',', default_values_t = [1, 16, 128])]
    clients: Vec<usize>,
    /// Duration of each measurement, in seconds
    #[arg(long, default_value_t = 5)]
    seconds: u64,
    /// Number of rounds, each on a new cluster
    #[arg(long, default_value_t = 3)]
    rounds: usize,
    /// Size of the values, in bytes
    #[arg(long, default_value_t = 256)]
    value_bytes: usize,
    /// Directory for bench-kv.md and bench-kv.json [default: `bench` next to this executable]
    #[arg(long)]
    output: Option<PathBuf>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum KvPeer {
    Etcd,
}

impl KvArguments {
    pub(crate) fn run(self) -> Result<(), BenchError> {
        let options = KvOptions {
            etcd: self.peer == Some(KvPeer::Etcd),
            members: self.members,
            clients: self.clients,
            measured: Duration::from_secs(self.seconds),
            rounds: self.rounds,
            value_bytes: self.value_bytes,
        };
        let report = compare_kv(&options, &mut show_measurement)?;
        publish(self.output, &report.markdown(), |directory| report.write(directory))?;
        Ok(report.check_exactly_once()?)
    }
}

fn show_measurement(measurement: &Measurement) {
    let Measurement { case, round, per_second, p50_ms, p99_ms, .. } = measurement;
    let Measurement { client_processors, server_processors, idle_processors, .. } = measurement;
    show(format_args!(
        "{:5} x{} #{round} {:6} {:3} clients {per_second:9.0}/s  p50 {p50_ms:7.2} ms  p99 {p99_ms:7.2} ms  \
         CPUs: clients {client_processors:.2}, servers {server_processors:.2}, idle {idle_processors:.2}",
        case.system, case.members, case.work, case.clients,
    ));
}
