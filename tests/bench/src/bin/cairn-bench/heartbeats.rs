//! The `heartbeats` and `simulated-nodes` subcommands.

use std::path::PathBuf;
use std::time::Duration;

use cairn_bench::{HeartbeatsOptions, HeartbeatsResult, measure_heartbeats, simulate_nodes};
use cairn_tests::binary::profile_directory;
use clap::Args;

use crate::BenchError;
use crate::output::{publish, show};

#[derive(Debug, Args)]
pub(crate) struct HeartbeatsArguments {
    /// Node counts to measure
    #[arg(long, value_delimiter = ',', default_values_t = [10, 100, 1000])]
    nodes: Vec<u32>,
    /// Duration of each measurement, in seconds
    #[arg(long, default_value_t = 10)]
    seconds: u64,
    /// Directory for bench-heartbeats.md and bench-heartbeats.json [default: `bench` next to this executable]
    #[arg(long)]
    output: Option<PathBuf>,
    /// Directory for the masters' temporary data [default: `clusters` next to this executable]
    #[arg(long)]
    folder: Option<PathBuf>,
}

#[derive(Debug, Args)]
pub(crate) struct SimulatedNodesArguments {
    /// Number of nodes to simulate
    #[arg(long)]
    nodes: u32,
    /// Address of the master to join
    #[arg(long)]
    master: String,
}

impl HeartbeatsArguments {
    pub(crate) fn run(self) -> Result<(), BenchError> {
        let Self { nodes, seconds, output, folder } = self;
        let directory = folder.unwrap_or_else(|| profile_directory().join("clusters"));
        let options = HeartbeatsOptions { nodes, measured: Duration::from_secs(seconds), directory };
        let report = measure_heartbeats(&options, &mut show_heartbeats)?;
        Ok(publish(output, &report.markdown(), |directory| report.write(directory))?)
    }
}

impl SimulatedNodesArguments {
    pub(crate) fn run(&self) -> Result<(), BenchError> {
        Ok(simulate_nodes(self.nodes, &self.master)?)
    }
}

fn show_heartbeats(figures: &HeartbeatsResult) {
    let HeartbeatsResult { nodes, processor_us_a_beat, bytes_a_beat, kib_a_node, .. } = figures;
    show(format_args!(
        "{nodes:5} nodes: {processor_us_a_beat:.0} us and {bytes_a_beat:.0} bytes per heartbeat, \
         {kib_a_node:.0} KiB per node"
    ));
}
