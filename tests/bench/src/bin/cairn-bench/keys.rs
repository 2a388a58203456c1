//! The `keys` subcommand.

use std::path::PathBuf;

use cairn_bench::{KeysOptions, KeysResult, measure_directory, measure_keys, measure_queue, measure_search};
use clap::Args;

use crate::BenchError;
use crate::output::{publish, show};

#[derive(Debug, Args)]
pub(crate) struct KeysArguments {
    /// Key counts to measure
    #[arg(long, value_delimiter = ',', default_values_t = [10_000, 100_000, 1_000_000])]
    keys: Vec<u32>,
    /// Number of request rounds per key count
    #[arg(long, default_value_t = 3)]
    rounds: u32,
    /// Number of commits per round; each round also makes four times as many lookups
    #[arg(long, default_value_t = 4000)]
    requests: u32,
    /// Also time the listing of 10 subdirectories with this many keys below them, against none
    #[arg(long, value_name = "KEYS")]
    keys_below: Option<u32>,
    /// Also time searches among this many keys, against their listing and GNU find
    #[arg(long, value_name = "KEYS")]
    search: Option<u32>,
    /// Also create this many keys in a cluster with a queue, against one without
    #[arg(long, value_name = "KEYS")]
    queue: Option<u32>,
    /// Directory for the results, such as bench-keys.md and bench-keys.json [default: `bench` next to this executable]
    #[arg(long)]
    output: Option<PathBuf>,
}

impl KeysArguments {
    pub(crate) fn run(self) -> Result<(), BenchError> {
        let Self { keys, rounds, requests, keys_below, search, queue, output } = self;
        let report = measure_keys(&KeysOptions { keys, rounds, requests }, &mut show_keys)?;
        publish(output.clone(), &report.markdown(), |directory| report.write(directory))?;
        if let Some(result) = keys_below.map(measure_directory).transpose()? {
            publish(output, &result.markdown(), |directory| result.write(directory))?;
        }
        if let Some(table) = search.map(measure_search).transpose()? {
            show(format_args!("{table}"));
        }
        if let Some(table) = queue.map(measure_queue).transpose()? {
            show(format_args!("{table}"));
        }
        Ok(())
    }
}

fn show_keys(figures: &KeysResult) {
    let KeysResult { keys, made_a_second, first_listing_s, second_listing_s, .. } = figures;
    show(format_args!(
        "{keys:8} keys: {made_a_second:6.0} creates/s, listed in {first_listing_s:.2} s, again in \
         {second_listing_s:.2} s"
    ));
}
