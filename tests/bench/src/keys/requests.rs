//! Measurement of commits, lookups and listings in a cluster with many keys.

use std::ops::Range;
use std::time::{Duration, Instant};

use cairn_fs::client::{Client, ClientError, ClientOptions};
use cairn_tests::numbered_keys::{create_file, for_each, key};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use tokio::runtime::Builder;

use super::KeysError;
use crate::spread::Spread;

/// Size of the committed files, which the masters store inline.
const SMALL_FILE_BYTES: usize = 4096;
/// Lookups per commit in a round. Lookups are faster by about this factor.
const LOOKUPS_PER_COMMIT: u32 = 4;
/// Number of keys in a listing page.
const PAGE_KEYS: u32 = 1000;
/// Number of times that a round lists the first page. The median is reported.
const PAGES: usize = 9;
const SEED: u64 = 5;

/// Request measurements, with one value per round.
#[derive(Debug, Default)]
pub(super) struct Requests {
    commits_a_second: Vec<f64>,
    look_ups_a_second: Vec<f64>,
    first_page_ms: Vec<f64>,
}

/// Request performance as the median and range across rounds.
#[derive(Debug, Clone, Copy, PartialEq, serde::Serialize)]
pub struct RequestResults {
    /// Commits of 4 KiB files per second through the client library, each acknowledged by a majority of masters.
    pub commits_a_second: Spread,
    /// Lookups of random keys per second.
    pub look_ups_a_second: Spread,
    /// Latency of listing the first 1,000 keys with one client.
    pub first_page_ms: Spread,
}

impl Requests {
    /// Runs one round, which creates the keys in `new`. All keys below `new.start` must exist.
    pub(super) fn round(&mut self, masters: &[String], new: Range<u32>) -> Result<(), KeysError> {
        let commits = new.end - new.start;
        let lookups = commits * LOOKUPS_PER_COMMIT;
        let mut pages = first_pages(masters)?;
        pages.sort_unstable();
        self.first_page_ms.push(pages[pages.len() / 2].as_secs_f64() * 1000.0);
        let existing = new.start;
        let looked_up = for_each(masters, 0..lookups, move |client, number| async move {
            let wanted = key(SmallRng::seed_from_u64(SEED + u64::from(number)).random_range(0..existing));
            let found = client.entry(&wanted).await?;
            found.map(drop).ok_or_else(|| ClientError::KeyNotFound { key: wanted.to_string() })
        })?;
        self.look_ups_a_second.push(f64::from(lookups) / looked_up.as_secs_f64());
        let committed = for_each(masters, new, |client, number| async move {
            let bytes = cairn_tests::workload::random_bytes(u64::from(number), SMALL_FILE_BYTES);
            create_file(client, number, &bytes).await
        })?;
        self.commits_a_second.push(f64::from(commits) / committed.as_secs_f64());
        Ok(())
    }

    /// Returns the summary of all rounds, or `None` if no round has run.
    pub(super) fn figures(&self) -> Option<RequestResults> {
        Some(RequestResults {
            commits_a_second: Spread::of(&self.commits_a_second)?,
            look_ups_a_second: Spread::of(&self.look_ups_a_second)?,
            first_page_ms: Spread::of(&self.first_page_ms)?,
        })
    }
}

fn first_pages(masters: &[String]) -> Result<Vec<Duration>, KeysError> {
    let runtime = Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async {
        let client = Client::connect(ClientOptions::new(masters.to_vec(), "bench keys")).await?;
        let mut took = Vec::with_capacity(PAGES);
        for _ in 0..PAGES {
            let begun = Instant::now();
            client.list("", None, PAGE_KEYS).await?;
            took.push(begun.elapsed());
        }
        client.close().await;
        Ok(took)
    })
}
