//! Measures whether the keys below a directory's entries slow down its listing.

use std::io;
use std::path::Path;
use std::time::Instant;

use cairn_fs::client::{Client, ClientOptions};
use cairn_tests::binary::profile_directory;
use cairn_tests::numbered_keys::for_each;
use cairn_tests::{ClusterOptions, DevCluster};
use tokio::runtime::Builder;

use super::KeysError;
use crate::output;

/// Number of subdirectories in each listed directory.
const ENTRIES: u32 = 10;
/// Number of times that each directory is listed. The median is reported.
const LISTINGS: usize = 1001;

/// The median times to list a directory of 10 subdirectories through the client library.
#[derive(Debug, Clone, Copy, PartialEq, serde::Serialize)]
pub struct DirectoryResult {
    /// Number of keys in the subdirectories of the full directory.
    pub keys_below: u32,
    /// Time for that directory before the cluster had those keys.
    pub before_ms: f64,
    /// Time for the full directory.
    pub full_ms: f64,
    /// Time for a directory with empty subdirectories, listed in turn with the full one.
    pub empty_ms: f64,
}

impl DirectoryResult {
    /// Renders the result as a Markdown table.
    #[must_use]
    pub fn markdown(&self) -> String {
        let Self { keys_below, before_ms, full_ms, empty_ms } = self;
        format!(
            "Median time to list a directory of {ENTRIES} subdirectories. `empty` is a directory with no keys below \
             its entries, listed in turn with the full one; `before` is the full one before it was filled.\n\n\
             | keys below | full, ms | empty, ms | before, ms | full / empty | full / before |\n\
             |---:|---:|---:|---:|---:|---:|\n\
             | {keys_below} | {full_ms:.3} | {empty_ms:.3} | {before_ms:.3} | {:.2} | {:.2} |\n",
            full_ms / empty_ms,
            full_ms / before_ms
        )
    }

    /// Writes `bench-directory.md` and `bench-directory.json` to `directory`, creating the directory if needed.
    pub fn write(&self, directory: &Path) -> io::Result<()> {
        output::write(directory, "bench-directory", &self.markdown(), &serde_json::to_string_pretty(self)?)
    }
}

/// Measures a new dev cluster before and after `keys_below` keys are created in the subdirectories of one directory.
pub fn measure_directory(keys_below: u32) -> Result<DirectoryResult, KeysError> {
    let parent = profile_directory().join("clusters");
    std::fs::create_dir_all(&parent)?;
    let cluster = DevCluster::start(ClusterOptions::default().nodes(1).layout("1+0").inside(&parent));
    let masters = cluster.addresses();
    let create = |count, name: fn(u32) -> String| {
        for_each(&masters, 0..count, move |client, number| async move {
            client.blobs().put(&name(number), "").await.map(drop)
        })
    };
    create(ENTRIES, |number| format!("full/{number}/"))?;
    create(ENTRIES, |number| format!("empty/{number}/"))?;
    let [before_ms, _] = median_listings_ms(&masters)?;
    create(keys_below, |number| format!("full/{}/key-{number:08}", number % ENTRIES))?;
    let [full_ms, empty_ms] = median_listings_ms(&masters)?;
    Ok(DirectoryResult { keys_below, before_ms, full_ms, empty_ms })
}

/// Lists `full/` and `empty/` in turn, and checks each listing.
fn median_listings_ms(masters: &[String]) -> Result<[f64; 2], KeysError> {
    Builder::new_current_thread().enable_all().build()?.block_on(async {
        let client = Client::connect(ClientOptions::new(masters.to_vec(), "bench keys")).await?;
        let mut times = [Vec::new(), Vec::new()];
        for _ in 0..LISTINGS {
            for (prefix, times) in ["full/", "empty/"].into_iter().zip(&mut times) {
                let begun = Instant::now();
                let page = client.view().list_directory(prefix, None, 0).await?;
                times.push(begun.elapsed());
                let listed = page.keys.len() + page.directories.len();
                if listed != ENTRIES as usize {
                    return Err(KeysError::Wrong { listed: listed.to_string(), keys: ENTRIES });
                }
            }
        }
        client.close().await;
        Ok(times.map(|mut times| times.select_nth_unstable(LISTINGS / 2).1.as_secs_f64() * 1000.0))
    })
}
