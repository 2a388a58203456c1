//! Measurement of the time to create a snapshot.

use std::time::Instant;

use super::{HistoryBenchError, elapsed_ms, spread, with_client};
use crate::spread::Spread;

/// Number of snapshots per measurement. Many, so that a compaction after the creates does not decide the median.
const SAMPLES: usize = 501;
const NAME: &str = "measured";

/// Returns the latency in milliseconds. Each snapshot is deleted again outside the timed part.
pub(super) fn measure(masters: &[String]) -> Result<Spread, HistoryBenchError> {
    with_client(masters, async |client| {
        let mut samples = Vec::with_capacity(SAMPLES);
        for _ in 0..SAMPLES {
            let start = Instant::now();
            let is_created = client.create_snapshot(NAME).await?;
            samples.push(elapsed_ms(start));
            if !is_created || !client.delete_snapshot(NAME).await? {
                return Err(HistoryBenchError::Wrong("a snapshot was not created".to_owned()));
            }
        }
        Ok(spread(&samples))
    })
}
