//! Measurement of a prefix listing at a past time, against a live listing of as many keys.

use std::time::{Duration, Instant, SystemTime};

use cairn_fs::client::{Attributes, Client, ClientError, KeyView, Point, Precondition};
use cairn_tests::numbered_keys::{for_each, key};
use serde::Serialize;

use super::{HistoryBenchError, elapsed_ms, spread, with_client};
use crate::spread::Spread;

/// Maximum number of digits in which the listed keys differ: 4 lists 10,000 keys.
const MAX_LISTED_DIGITS: u32 = 4;
/// Number of keys per request, as in `cairn ls`.
const PAGE_KEYS: u32 = 1000;
/// Number of listings of each kind per case.
const SAMPLES: usize = 21;

/// The durations of listings after one kind of change.
#[derive(Debug, Serialize)]
pub(super) struct ListingResult {
    pub(super) changes: &'static str,
    pub(super) listed_keys: u32,
    /// A live listing of an unchanged prefix. The changed prefix has too few keys left for a comparison.
    pub(super) live_ms: Spread,
    /// A listing of the changed prefix before the changes, including the request that resolves the time.
    pub(super) past_ms: Spread,
}

/// Changes the first of `keys` empty files in steps, and measures the listings after each step.
pub(super) fn measure(masters: &[String], keys: u32) -> Result<Vec<ListingResult>, HistoryBenchError> {
    let digits = (keys / 2).ilog10().min(MAX_LISTED_DIGITS);
    let listed_keys = 10_u32.pow(digits);
    let [changed, unchanged] = [key(0), key(listed_keys)]
        .map(|first| format!("{}*", &first.as_str()[..first.as_str().len() - digits as usize]));
    let point = with_client(masters, current_time)?;
    let compare = |changes| {
        with_client(masters, async |client| {
            let (mut live, mut past) = (Vec::new(), Vec::new());
            for _ in 0..SAMPLES {
                let start = Instant::now();
                list(&client.view(), &unchanged, listed_keys).await?;
                live.push(elapsed_ms(start));
                let start = Instant::now();
                list(&client.view_at(&point).await?, &changed, listed_keys).await?;
                past.push(elapsed_ms(start));
            }
            Ok(ListingResult { changes, listed_keys, live_ms: spread(&live), past_ms: spread(&past) })
        })
    };
    let mut results = vec![compare("unchanged")?];
    for_each(masters, 0..listed_keys, change_two_thirds)?;
    results.push(compare("a third overwritten, a third deleted")?);
    for_each(masters, 0..listed_keys, delete_the_rest)?;
    results.push(compare("all deleted")?);
    Ok(results)
}

/// Returns the elected master's time, which a snapshot records.
async fn current_time(client: &Client) -> Result<Point, HistoryBenchError> {
    const NAME: &str = "clock";
    client.create_snapshot(NAME).await?;
    let snapshot = client.snapshots().await?.pop();
    let snapshot = snapshot.ok_or_else(|| HistoryBenchError::Wrong("a new snapshot is not listed".to_owned()))?;
    client.delete_snapshot(NAME).await?;
    Ok(Point::Time(SystemTime::UNIX_EPOCH + Duration::from_millis(snapshot.created_at_ms)))
}

async fn change_two_thirds(client: Client, number: u32) -> Result<(), ClientError> {
    match number % 3 {
        0 => client.delete(&key(number), Precondition::None).await,
        1 => {
            let mut writer = client.writer(key(number), Precondition::None, None);
            writer.write(b"overwritten").await?;
            writer.commit(Attributes::default()).await.map(drop)
        }
        _ => Ok(()),
    }
}

async fn delete_the_rest(client: Client, number: u32) -> Result<(), ClientError> {
    if number.is_multiple_of(3) { Ok(()) } else { client.delete(&key(number), Precondition::None).await }
}

/// Lists all pages. Fails unless they hold exactly `expected` files, all in their original, empty version.
async fn list(view: &KeyView, pattern: &str, expected: u32) -> Result<(), HistoryBenchError> {
    let (mut after, mut listed, mut empty) = (None, 0, 0);
    loop {
        let page = view.list(pattern, after.as_ref(), PAGE_KEYS).await?;
        listed += page.keys.len();
        empty += page.keys.iter().filter(|(_, stamped)| stamped.entry.size_bytes == 0).count();
        after = page.continue_after;
        if after.is_none() {
            break;
        }
    }
    if listed == expected as usize && empty == listed {
        return Ok(());
    }
    Err(HistoryBenchError::Wrong(format!(
        "{pattern} has {expected} empty files, but listed {listed} with {empty} empty"
    )))
}
