//! The disk caches of a run. Their files are damaged continuously, which excuses no failure.

use std::fs;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use crate::{cache_damage, wait};

const CACHES: &str = "caches";
const ROUND_PAUSE: Duration = Duration::from_millis(500);
/// Probability that a round damages a given file.
const DAMAGE_PROBABILITY: f64 = 0.1;
/// Number of rounds between deletions of all cache directories.
const DELETION_ROUNDS: u64 = 80;

/// Returns the settings of the mount or gateway `name`, with values in `quote`. They make it evict often, and disable
/// the cache in memory, which would hide the damage.
pub(super) fn settings(directory: &Path, name: &str, quote: &str) -> Vec<String> {
    let cache = directory.join(CACHES).join(name).display().to_string();
    let settings = [("cache_dir", cache.as_str()), ("cache_dir_size", "32MiB"), ("cache_size", "0")];
    settings.iter().map(|(key, value)| format!("{key}={quote}{value}{quote}")).collect()
}

/// Damages the caches until `stop` is set. Returns a line for the report.
pub(super) fn keep_damaging(directory: &Path, stop: &AtomicBool) -> String {
    let (caches, mut round, mut files, mut deletions) = (directory.join(CACHES), 0_u64, 0, 0);
    while !stop.load(Ordering::Acquire) {
        round += 1;
        files += cache_damage::damage(&caches, DAMAGE_PROBABILITY, round);
        // The deletion is incomplete if a cache adds a file meanwhile.
        deletions += usize::from(round.is_multiple_of(DELETION_ROUNDS) && fs::remove_dir_all(&caches).is_ok());
        wait::pause(ROUND_PAUSE);
    }
    format!("\ndisk caches: {files} files damaged, {deletions} deletions of all directories")
}
