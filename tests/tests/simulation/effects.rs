//! Checks that the injected faults had an effect, across all seeds.

use cairn_tests::simulation::RunStats;

/// Minimum number of seeds for these checks. With fewer seeds, some faults may not occur by chance.
const MIN_SEEDS: usize = 100;
/// Minimum number of operations that half of the runs must complete while faults are injected.
const MIN_OPERATIONS_UNDER_FAULTS: usize = 100;

/// A description of a fault's effect, with a predicate that detects the effect in a run.
type Effect = (&'static str, fn(&RunStats) -> bool);

/// The effects that must each occur in at least 10 % of the runs.
const EFFECTS: [Effect; 4] = [
    ("a cut link dropped requests", |run| run.stats.cut_off > 0),
    ("requests and responses were lost", |run| run.stats.requests_lost > 0 && run.stats.responses_lost > 0),
    ("a master needed a snapshot", |run| run.snapshots_installed > 0),
    ("a request had an unknown outcome", |run| run.unknown > 0),
];

/// Prints statistics of the runs and, given enough seeds, asserts that the faults affected enough of them.
pub(crate) fn check(passed: &[RunStats]) {
    let sum = |count: fn(&RunStats) -> usize| passed.iter().map(count).sum::<usize>();
    println!(
        "{} operations completed ({} under faults) and {} had an unknown outcome in {:.0} s of simulated time",
        sum(|run| run.operations),
        sum(|run| run.under_faults),
        sum(|run| run.unknown),
        passed.iter().map(|run| run.time.as_secs_f64()).sum::<f64>()
    );
    let met = EFFECTS.map(|(what, is_met)| (what, passed.iter().filter(|run| is_met(run)).count()));
    println!("runs per fault effect: {met:?}");
    if passed.len() < MIN_SEEDS {
        return;
    }
    for (what, runs) in met {
        assert!(10 * runs >= passed.len(), "inconclusive: {what} in only {runs} runs");
    }
    let busy = passed.iter().filter(|run| run.under_faults >= MIN_OPERATIONS_UNDER_FAULTS).count();
    assert!(
        2 * busy >= passed.len(),
        "inconclusive: only {busy} runs had {MIN_OPERATIONS_UNDER_FAULTS} operations under faults"
    );
}
