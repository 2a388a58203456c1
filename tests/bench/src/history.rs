//! The history benchmark, which measures snapshots, listings of a past state, and the cost of keeping versions.

mod listings;
mod rates;
mod report;
mod snapshots;

use std::time::{Duration, Instant};
use std::{fmt, io};

use cairn_fs::client::{Client, ClientError, ClientOptions, HistoryError};
use cairn_tests::numbered_keys::create_keys;
use cairn_tests::{ClusterOptions, DevCluster};
use tokio::runtime::Builder;

use super::spread::Spread;
pub use report::HistoryReport;

/// The key count with which snapshots are compared.
const FEW_KEYS: u32 = 1000;

/// Options of the history benchmark.
#[derive(Debug, Clone)]
pub struct HistoryOptions {
    /// Number of keys for the listings and the second measurement of snapshots.
    pub keys: u32,
    /// Number of rounds of creates and deletes, each with the history off and on.
    pub rounds: u32,
    /// Number of files that a round creates and deletes with each setting.
    pub files: u32,
}

/// A failure of the history benchmark.
#[derive(Debug, thiserror::Error)]
pub enum HistoryBenchError {
    /// The options leave nothing to measure.
    #[error("cannot measure: --keys must be at least {FEW_KEYS}, and --rounds and --files at least 1")]
    TooSmall,
    /// A client request failed.
    #[error("a client request failed: {0}")]
    Client(#[from] ClientError),
    /// A past state could not be read.
    #[error("cannot read the past state: {0}")]
    History(#[from] HistoryError),
    /// The Tokio runtime could not be created.
    #[error(transparent)]
    System(#[from] io::Error),
    /// The cluster returned a wrong result, so its timing means nothing.
    #[error("WRONG RESULT: {0}")]
    Wrong(String),
}

/// Measures a new dev cluster, and calls `progress` before each step.
pub fn measure_history(
    options: &HistoryOptions,
    progress: &mut dyn FnMut(fmt::Arguments<'_>),
) -> Result<HistoryReport, HistoryBenchError> {
    let HistoryOptions { keys, rounds, files } = *options;
    if keys < FEW_KEYS || rounds == 0 || files == 0 {
        return Err(HistoryBenchError::TooSmall);
    }
    let cluster = DevCluster::start(ClusterOptions::default().nodes(1).layout("1+0"));
    let masters = cluster.addresses();
    create_keys(&masters, 0..FEW_KEYS)?;
    progress(format_args!("creating snapshots of {FEW_KEYS} keys"));
    let few_keys_snapshot_ms = snapshots::measure(&masters)?;
    // The rounds come before the growth, because they wait for garbage collection with `fsck`, which reads all keys.
    let rates = rates::measure(&cluster, options, progress)?;
    rates::turn_history_on(&cluster);
    progress(format_args!("growing to {keys} keys"));
    create_keys(&masters, FEW_KEYS..keys)?;
    progress(format_args!("creating snapshots of {keys} keys"));
    let many_keys_snapshot_ms = snapshots::measure(&masters)?;
    progress(format_args!("listing a prefix"));
    let listings = listings::measure(&masters, keys)?;
    Ok(HistoryReport { keys, few_keys_snapshot_ms, many_keys_snapshot_ms, listings, rates })
}

/// Runs `work` with a new client.
fn with_client<T>(
    masters: &[String],
    work: impl AsyncFnOnce(&Client) -> Result<T, HistoryBenchError>,
) -> Result<T, HistoryBenchError> {
    Builder::new_current_thread().enable_all().build()?.block_on(async {
        let client = Client::connect(ClientOptions::new(masters.to_vec(), "bench history")).await?;
        let result = work(&client).await;
        client.close().await;
        result
    })
}

fn elapsed_ms(start: Instant) -> f64 {
    start.elapsed().div_duration_f64(Duration::from_millis(1))
}

fn spread(samples: &[f64]) -> Spread {
    Spread::of(samples).expect("every measurement has at least one sample")
}
