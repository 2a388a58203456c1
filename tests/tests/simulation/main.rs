//! Groups of masters in simulated time, one for each seed.

#![allow(clippy::unwrap_used, reason = "all of this binary is test code, functions beside the tests included")]
#![allow(clippy::print_stdout, reason = "what the runs went through is shown with a failure")]

mod confined;
mod effects;

use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use cairn_tests::Machine;
use cairn_tests::simulation::{Passed, Plan, run};
use cairn_tests::store_group::Service;
use parking_lot::Mutex;

use confined::{Unfinished, confined};

/// Seeds of every run of the tests.
const SEEDS: Range<u64> = 0..8;
/// Seeds at a time.
const WORKERS: usize = 2;
/// Real time for one seed, which takes a second: a busy machine may be slow.
const SEED_LIMIT: Duration = Duration::from_mins(2);

/// `CAIRN_SEEDS`: how many, or `first..end`.
fn seeds() -> Range<u64> {
    cairn_tests::sample::seeds("CAIRN_SEEDS").unwrap_or(SEEDS)
}

/// Seeds under way, and what became of the others.
struct Runs {
    next: AtomicU64,
    end: u64,
    passed: Mutex<Vec<Passed>>,
    failures: Mutex<Vec<String>>,
}

impl Runs {
    /// Plays one seed after the other.
    fn play(&self) {
        loop {
            let seed = self.next.fetch_add(1, Ordering::Relaxed);
            if seed >= self.end {
                return;
            }
            let plan = Plan::draw(seed);
            let played = plan.clone();
            let failure = match confined(SEED_LIMIT, move || run(&played, Service::Right)) {
                Ok(Ok(run)) => {
                    self.passed.lock().push(run);
                    continue;
                }
                Ok(Err(failure)) => failure.to_string(),
                Err(unfinished) => {
                    if matches!(unfinished, Unfinished::Hangs(_)) {
                        // It keeps a processor and its databases: no other seed would have a fair run.
                        self.next.fetch_max(self.end, Ordering::Relaxed);
                    }
                    unfinished.to_string()
                }
            };
            self.failures.lock().push(format!("{failure}\n{plan}"));
        }
    }
}

#[test]
fn no_seed_breaks_a_promise() {
    let _machine = Machine::alone();
    let (seeds, started) = (seeds(), Instant::now());
    let next = AtomicU64::new(seeds.start);
    let runs = Runs { next, end: seeds.end, passed: Mutex::default(), failures: Mutex::default() };
    thread::scope(|scope| {
        for _ in 0..WORKERS {
            scope.spawn(|| runs.play());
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
