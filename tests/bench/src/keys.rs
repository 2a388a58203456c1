//! The key-count benchmark, which creates many keys and lists them through a mount.

mod directory;
mod queue;
mod report;
mod requests;
mod search;

use std::io;
use std::process::Command;
use std::time::{Duration, Instant};

use cairn_fs::client::ClientError;
use cairn_tests::binary::profile_directory;
use cairn_tests::numbered_keys::create_keys;
use cairn_tests::resident_memory::{current_bytes, peak_bytes};
use cairn_tests::{ClusterOptions, DevCluster, Mount};
pub use directory::{DirectoryResult, measure_directory};
pub use queue::measure_queue;
pub use report::KeysReport;
pub use requests::RequestResults;
use requests::Requests;
pub use search::measure_search;

/// Maximum number of keys for which `ls -l` is measured too.
const MAX_KEYS_FOR_LONG_LISTING: u32 = 100_000;

/// Options of the key-count benchmark.
#[derive(Debug, Clone)]
pub struct KeysOptions {
    /// Key counts to measure. One cluster grows from each count to the next.
    pub keys: Vec<u32>,
    /// Number of request rounds per key count.
    pub rounds: u32,
    /// Number of commits per round. Each round also makes four times as many lookups.
    pub requests: u32,
}

/// The results of the key-count benchmark for one key count.
#[derive(Debug, Clone, Copy, PartialEq, serde::Serialize)]
pub struct KeysResult {
    /// Number of keys in the cluster.
    pub keys: u32,
    /// Keys created per second through the client library, each acknowledged by a majority of masters.
    pub made_a_second: f64,
    /// Duration of `ls -U | wc -l` on a new mount.
    pub first_listing_s: f64,
    /// Duration of a second `ls -U | wc -l` on the same mount.
    pub second_listing_s: f64,
    /// Duration of `ls -l` on a new mount. `None` above 100,000 keys.
    pub attributes_s: Option<f64>,
    /// Duration of a second `ls -l` on the same mount.
    pub attributes_again_s: Option<f64>,
    /// Highest peak memory of the mount processes.
    pub mount_peak_mib: u64,
    /// Peak memory of the elected master.
    pub master_peak_mib: u64,
    /// Memory of the mount after the `ls -U` listings.
    pub mount_mib: u64,
    /// Memory of the elected master after all listings.
    pub master_mib: u64,
    /// Request performance at this key count. `None` if no request rounds ran.
    pub requests: Option<RequestResults>,
}

/// A failure of the key-count benchmark.
#[derive(Debug, thiserror::Error)]
pub enum KeysError {
    /// A client request failed.
    #[error("a client request failed: {0}")]
    Make(#[from] ClientError),
    /// A command could not be started, or a file could not be written.
    #[error(transparent)]
    System(#[from] io::Error),
    /// A listing had the wrong number of entries.
    #[error("WRONG LISTING: expected {keys} entries, but counted {listed}")]
    Wrong {
        /// The number of lines that `ls` printed.
        listed: String,
        /// The number of keys in the cluster.
        keys: u32,
    },
}

/// Measures a new dev cluster at each key count in ascending order, and calls `on_result` with each result.
pub fn measure_keys(options: &KeysOptions, on_result: &mut dyn FnMut(&KeysResult)) -> Result<KeysReport, KeysError> {
    let parent = profile_directory().join("clusters");
    std::fs::create_dir_all(&parent)?;
    let cluster = DevCluster::start(ClusterOptions::default().nodes(1).layout("1+0").inside(&parent));
    let mut sizes = options.keys.clone();
    sizes.sort_unstable();
    let mut figures = Vec::new();
    let mut existing = 0;
    for keys in sizes {
        let started = Instant::now();
        create_keys(&cluster.addresses(), existing..keys)?;
        let made_a_second = f64::from(keys.saturating_sub(existing)) / started.elapsed().as_secs_f64();
        existing = existing.max(keys);
        let listings = measure_listings(&cluster, existing, made_a_second)?;
        let mut requests = Requests::default();
        for _ in 0..options.rounds {
            requests.round(&cluster.addresses(), existing..existing + options.requests)?;
            existing += options.requests;
        }
        let measured = KeysResult { requests: requests.figures(), ..listings };
        on_result(&measured);
        figures.push(measured);
    }
    Ok(KeysReport::new(figures))
}

fn measure_listings(cluster: &DevCluster, keys: u32, made_a_second: f64) -> Result<KeysResult, KeysError> {
    let mount = cluster.mount(&format!("names-{keys}"));
    let first = list(&mount, "ls -U | wc -l", keys)?;
    let second = list(&mount, "ls -U | wc -l", keys)?;
    let (mount_bytes, mut mount_peak_bytes) = (current_bytes(mount.process()), peak_bytes(mount.process()));
    drop(mount);
    let (mut attributes, mut attributes_again) = (None, None);
    if keys <= MAX_KEYS_FOR_LONG_LISTING {
        let mount = cluster.mount(&format!("attributes-{keys}"));
        attributes = Some(list(&mount, "ls -l | grep -c ^-", keys)?);
        attributes_again = Some(list(&mount, "ls -l | grep -c ^-", keys)?);
        mount_peak_bytes = mount_peak_bytes.max(peak_bytes(mount.process()));
    }
    let master = cluster.process(&cluster.elected());
    Ok(KeysResult {
        keys,
        made_a_second,
        first_listing_s: first.as_secs_f64(),
        second_listing_s: second.as_secs_f64(),
        attributes_s: attributes.map(|took| took.as_secs_f64()),
        attributes_again_s: attributes_again.map(|took| took.as_secs_f64()),
        mount_peak_mib: mount_peak_bytes >> 20,
        master_peak_mib: peak_bytes(master) >> 20,
        mount_mib: mount_bytes >> 20,
        master_mib: current_bytes(master) >> 20,
        requests: None,
    })
}

/// Runs a shell command that counts the keys in the mount, checks the count, and returns the elapsed time.
fn list(mount: &Mount, command: &str, keys: u32) -> Result<Duration, KeysError> {
    let started = Instant::now();
    let output = Command::new("sh").args(["-c", command]).current_dir(mount.path()).output()?;
    let took = started.elapsed();
    let listed = String::from_utf8_lossy(&output.stdout).trim().to_owned();
    if listed.parse() == Ok(keys) { Ok(took) } else { Err(KeysError::Wrong { listed, keys }) }
}
