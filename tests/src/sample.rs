//! Random sampling of equivalent test cases, which keeps the default test run short.

use std::ops::Range;

use rand::rngs::StdRng;
use rand::seq::index::sample;
use rand::{RngExt, SeedableRng};

use crate::scale::{FULL, Scale};

/// The environment variable that sets the seed, to reproduce a sample.
const SEED: &str = "CAIRN_SEED";

/// Returns `count` random cases in their original order and prints the seed. Returns all cases if `CAIRN_FULL=1` is
/// set.
///
/// # Panics
/// Panics if `CAIRN_SEED` is set and is not a number.
#[must_use]
pub fn sample_cases<T: Clone>(count: usize, cases: &[T]) -> Vec<T> {
    if Scale::from_environment() == FULL {
        return cases.to_vec();
    }
    let asked = std::env::var(SEED).ok();
    let seed = asked.map_or_else(|| rand::rng().random(), |text| text.parse().expect("CAIRN_SEED must be a number"));
    println!("running {count} of {} cases; set {SEED}={seed} to repeat this sample", cases.len());
    sample_with_seed(seed, count, cases)
}

/// Returns the seeds that the environment `variable` selects: a count, or `first..end`.
///
/// # Panics
/// Panics if the variable has any other form.
#[must_use]
pub fn seeds(variable: &str) -> Option<Range<u64>> {
    let asked = std::env::var(variable).ok()?;
    let number = |text: &str| text.parse().unwrap_or_else(|error| panic!("{variable}={asked}: {error}"));
    Some(match asked.split_once("..") {
        Some((first, end)) => number(first)..number(end),
        None => 0..number(&asked),
    })
}

fn sample_with_seed<T: Clone>(seed: u64, count: usize, cases: &[T]) -> Vec<T> {
    let mut places = sample(&mut StdRng::seed_from_u64(seed), cases.len(), count.min(cases.len())).into_vec();
    places.sort_unstable();
    places.into_iter().map(|place| cases[place].clone()).collect()
}

#[cfg(test)]
mod tests {
    use super::sample_with_seed;

    #[test]
    fn sampling_is_reproducible_ordered_and_covers_all_cases() {
        let cases = ["a", "b", "c", "d", "e"];
        let draws: Vec<_> = (0..50).map(|seed| sample_with_seed(seed, 2, &cases)).collect();
        assert_eq!(draws[7], sample_with_seed(7, 2, &cases));
        assert!(draws.iter().all(|draw| draw.len() == 2 && draw[0] < draw[1]));
        assert!(cases.iter().all(|case| draws.iter().any(|draw| draw.contains(case))));
        assert_eq!(sample_with_seed(1, 9, &cases), cases);
    }
}
