//! Runs one simulated group of masters per seed.

#![allow(clippy::unwrap_used, reason = "this whole binary is test code, including its helper functions")]
#![allow(clippy::print_stdout, reason = "the statistics help to diagnose a failure")]

mod effects;
mod isolation;

use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use cairn_tests::simulation::{Plan, RunStats, run};
use cairn_tests::store_group::ServiceVariant;
use parking_lot::Mutex;

use isolation::{RunError, run_isolated};

/// The default seeds.
const SEEDS: Range<u64> = 0..2;
/// Number of seeds that run concurrently.
const WORKERS: usize = 2;
/// Real-time limit for one seed. A seed normally takes a few seconds, but the machine may be busy.
const SEED_TIMEOUT: Duration = Duration::from_mins(2);

/// Returns the seeds that `CAIRN_SEEDS` selects (a count, or `first..end`), or the default seeds.
fn seeds() -> Range<u64> {
    cairn_tests::sample::seeds("CAIRN_SEEDS").unwrap_or(SEEDS)
}

/// The queue of seeds and the results so far.
struct Runs {
    next: AtomicU64,
    end: u64,
    passed: Mutex<Vec<RunStats>>,
    failures: Mutex<Vec<String>>,
}

impl Runs {
    /// Runs seeds from the queue until it is empty.
    fn run_seeds(&self) {
        loop {
            let seed = self.next.fetch_add(1, Ordering::Relaxed);
            if seed >= self.end {
                return;
            }
            let plan = Plan::draw(seed);
            let played = plan.clone();
            let failure = match run_isolated(SEED_TIMEOUT, move || run(&played, ServiceVariant::Correct)) {
                Ok(Ok(run)) => {
                    println!("seed {seed} passed");
                    self.passed.lock().push(run);
                    continue;
                }
                Ok(Err(failure)) => failure.to_string(),
                Err(unfinished) => {
                    if matches!(unfinished, RunError::TimedOut(_)) {
                        // Skip the remaining seeds: the hung run still holds a CPU and its databases, which would
                        // distort them.
                        self.next.fetch_max(self.end, Ordering::Relaxed);
                    }
                    unfinished.to_string()
                }
            };
            println!("seed {seed} failed: {failure}");
            self.failures.lock().push(format!("{failure}\n{plan}"));
        }
    }
}

#[test]
fn all_seeds_pass() {
    let (seeds, started) = (seeds(), Instant::now());
    let next = AtomicU64::new(seeds.start);
    let runs = Runs { next, end: seeds.end, passed: Mutex::default(), failures: Mutex::default() };
    thread::scope(|scope| {
        for _ in 0..WORKERS {
            scope.spawn(|| runs.run_seeds());
        }
    });
    let (passed, failures) = (runs.passed.into_inner(), runs.failures.into_inner());
    println!(
        "{} of {} seeds passed in {:.0} s",
        passed.len(),
        seeds.end - seeds.start,
        started.elapsed().as_secs_f64()
    );
    assert!(
        failures.is_empty(),
        "{} seeds failed; `make sim SEEDS=n..n+1` runs seed n\n{}",
        failures.len(),
        failures.join("\n")
    );
    effects::check(&passed);
}
