//! A few of many equal cases, for tests that every change runs.

use std::ops::Range;

use rand::rngs::StdRng;
use rand::seq::index::sample;
use rand::{RngExt, SeedableRng};

use crate::scale::{FULL, Scale};

/// Repeats a draw that a run has printed.
const SEED: &str = "CAIRN_SEED";

/// All cases with `CAIRN_FULL=1`; otherwise `count` of them, in their order, drawn from a seed that is printed.
///
/// # Panics
/// When `CAIRN_SEED` is set and is no number.
#[must_use]
#[expect(clippy::print_stdout, reason = "shown with a test that fails")]
pub fn some_of<T: Clone>(count: usize, cases: &[T]) -> Vec<T> {
    if Scale::from_environment() == FULL {
        return cases.to_vec();
    }
    let asked = std::env::var(SEED).ok();
    let seed = asked.map_or_else(|| rand::rng().random(), |text| text.parse().expect("CAIRN_SEED is a number"));
    println!("{count} of {} cases; {SEED}={seed} draws them again", cases.len());
    drawn(seed, count, cases)
}

/// Returns the seeds that the environment `variable` selects: a count, or `first..end`.
///
/// # Panics
/// When the variable has another form.
#[must_use]
pub fn seeds(variable: &str) -> Option<Range<u64>> {
    let asked = std::env::var(variable).ok()?;
    let number = |text: &str| text.parse().unwrap_or_else(|error| panic!("{variable}={asked}: {error}"));
    Some(match asked.split_once("..") {
        Some((first, end)) => number(first)..number(end),
        None => 0..number(&asked),
    })
}

fn drawn<T: Clone>(seed: u64, count: usize, cases: &[T]) -> Vec<T> {
    let mut places = sample(&mut StdRng::seed_from_u64(seed), cases.len(), count.min(cases.len())).into_vec();
    places.sort_unstable();
    places.into_iter().map(|place| cases[place].clone()).collect()
}

#[cfg(test)]
mod tests {
    use super::drawn;

    #[test]
    fn a_seed_draws_the_same_cases_in_their_order_and_all_are_drawn_by_some_seed() {
        let cases = ["a", "b", "c", "d", "e"];
        let draws: Vec<_> = (0..50).map(|seed| drawn(seed, 2, &cases)).collect();
        assert_eq!(draws[7], drawn(7, 2, &cases));
        assert!(draws.iter().all(|draw| draw.len() == 2 && draw[0] < draw[1]));
        assert!(cases.iter().all(|case| draws.iter().any(|draw| draw.contains(case))));
        assert_eq!(drawn(1, 9, &cases), cases);
    }
}
