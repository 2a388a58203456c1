//! Response timestamps of a load generator, used to measure request rates and outages.

use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use crate::wait;

/// Minimum responses per second before a fault. A run with less load is inconclusive.
const MIN_RATE: f64 = 10.0;
/// Number of measurement periods within which the load must reach [`MIN_RATE`].
const MAX_PERIODS: u32 = 20;

/// The send and response times of one request.
#[derive(Debug, Clone, Copy)]
struct ResponseTiming {
    invoked_at: Instant,
    responded_at: Instant,
}

/// A log of the response times of all clients. Clones share the log.
#[derive(Debug, Clone, Default)]
pub struct ResponseLog {
    all: Arc<Mutex<Vec<ResponseTiming>>>,
}

impl ResponseLog {
    /// Records that a request sent at `invoked_at` has just received its response.
    pub fn record(&self, invoked_at: Instant) {
        let mut all = self.all.lock();
        // Reading the clock under the lock keeps the log sorted by response time.
        all.push(ResponseTiming { invoked_at, responded_at: Instant::now() });
    }

    /// Returns the number of responses so far.
    pub fn count(&self) -> usize {
        self.all.lock().len()
    }

    /// Returns the time from `moment` to the first response to a request sent after `moment`, if there is one.
    pub fn recovery_time_after(&self, moment: Instant) -> Option<Duration> {
        let all = self.all.lock();
        let first = all.iter().find(|timing| timing.invoked_at >= moment)?;
        Some(first.responded_at - moment)
    }

    /// Returns the longest interval between two consecutive responses.
    pub fn longest_gap(&self) -> Duration {
        let first = self.all.lock().first().copied();
        first.map_or(Duration::ZERO, |first| self.longest_gap_since(first.responded_at))
    }

    /// Returns the longest interval without a response between `moment` and the last response.
    pub fn longest_gap_since(&self, moment: Instant) -> Duration {
        let all = self.all.lock();
        let timing = all.iter().map(|timing| timing.responded_at).filter(|responded_at| *responded_at > moment);
        let gaps = timing.scan(moment, |last, next| Some(next - std::mem::replace(last, next)));
        gaps.max().unwrap_or_default()
    }

    /// Returns the responses per second over the last `period`.
    pub fn rate(&self, period: Duration) -> f64 {
        let now = Instant::now();
        let all = self.all.lock();
        #[allow(clippy::cast_precision_loss, reason = "the count is in the thousands")]
        let recent =
            all.iter().rev().take_while(|timing| now.saturating_duration_since(timing.responded_at) <= period).count()
                as f64;
        recent / period.as_secs_f64()
    }

    /// Waits for a `period` in which the load reaches the minimum rate. Tries several periods, because the machine may
    /// stall during one.
    ///
    /// # Panics
    /// Panics if the minimum rate is never reached, which makes the run inconclusive.
    #[track_caller]
    pub fn require_load(&self, period: Duration) {
        let mut highest: f64 = 0.0;
        let loaded = wait::within(period * MAX_PERIODS, || {
            highest = highest.max(self.rate(period));
            (highest >= MIN_RATE).then_some(())
        });
        assert!(loaded.is_some(), "inconclusive: {highest:.0} responses per second before the fault, need {MIN_RATE}");
    }
}

#[cfg(test)]
mod tests {
    use std::thread;

    use super::{Duration, Instant, ResponseLog, wait};

    #[test]
    fn recovery_time_ignores_requests_sent_before_the_fault() {
        let log = ResponseLog::default();
        let before = Instant::now();
        let fault = before + Duration::from_micros(1);
        log.record(before);
        assert_eq!(log.recovery_time_after(fault), None);
        log.record(fault);
        assert!(log.recovery_time_after(fault).is_some());
        assert_eq!(log.count(), 2);
    }

    #[test]
    #[should_panic(expected = "responses per second before the fault")]
    fn require_load_panics_if_rate_is_too_low() {
        let log = ResponseLog::default();
        log.record(Instant::now());
        log.require_load(Duration::from_millis(200));
    }

    #[test]
    fn require_load_tolerates_a_short_stall() {
        const PERIOD: Duration = Duration::from_millis(500);
        let (log, asked_at) = (ResponseLog::default(), Instant::now());
        let loading = log.clone();
        let load = thread::spawn(move || {
            wait::until_true("a short delay has passed", 2 * PERIOD, || asked_at.elapsed() > PERIOD / 5);
            (0..50).for_each(|_| loading.record(Instant::now()));
        });
        log.require_load(PERIOD);
        assert!(asked_at.elapsed() > PERIOD / 5, "`require_load` returned before the load started");
        load.join().unwrap();
    }
}
