//! Helpers that poll for a condition. All polling intervals of the harness are defined here.

use std::thread;
use std::time::{Duration, Instant};

/// Minimum pause between two probes, which suits cheap probes such as checking a file or process.
const PROBE_INTERVAL: Duration = Duration::from_millis(10);

/// The pause after a probe, as a multiple of the probe's duration. This stops expensive probes from starving the
/// processes under test.
const PAUSE_PER_PROBE: u32 = 10;

/// Maximum pause at the start of a wait. Also the minimum while a measurement is running that polling would disturb.
const SLOW_PROBE_INTERVAL: Duration = Duration::from_millis(200);

/// The maximum pause grows with a tenth of the time waited, up to this limit.
const MAX_PROBE_INTERVAL: Duration = Duration::from_millis(500);

/// Calls `probe` until it returns `Some`. Returns `None` if `deadline` passes first.
///
/// The last probe starts after the deadline, so that a slow probe cannot cause a false failure.
pub fn within<T>(deadline: Duration, probe: impl FnMut() -> Option<T>) -> Option<T> {
    within_every(PROBE_INTERVAL, deadline, probe)
}

fn within_every<T>(interval: Duration, deadline: Duration, mut probe: impl FnMut() -> Option<T>) -> Option<T> {
    let start = Instant::now();
    loop {
        let begun = Instant::now();
        if let Some(found) = probe() {
            return Some(found);
        }
        if begun >= start + deadline {
            return None;
        }
        let limit = (start.elapsed() / 10).clamp(SLOW_PROBE_INTERVAL, MAX_PROBE_INTERVAL);
        thread::sleep((PAUSE_PER_PROBE * begun.elapsed()).clamp(interval, limit));
    }
}

/// Like [`within`], but panics on timeout. `what` describes the awaited condition.
#[track_caller]
pub fn until<T>(what: &str, deadline: Duration, probe: impl FnMut() -> Option<T>) -> T {
    match within(deadline, probe) {
        Some(found) => found,
        None => panic!("timed out after {deadline:?} waiting until {what}"),
    }
}

/// Like [`until`], but for a boolean condition.
#[track_caller]
pub fn until_true(what: &str, deadline: Duration, mut holds: impl FnMut() -> bool) {
    until(what, deadline, || holds().then_some(()));
}

/// Like [`until_true`], but polls infrequently, so as not to disturb a measurement.
#[track_caller]
pub fn until_true_polling_slowly(what: &str, deadline: Duration, mut holds: impl FnMut() -> bool) {
    let held = within_every(SLOW_PROBE_INTERVAL, deadline, || holds().then_some(()));
    assert!(held.is_some(), "timed out after {deadline:?} waiting until {what}");
}

/// Sleeps for `duration`. Use this only where the duration itself matters, such as the length of a fault or the pace of
/// a load.
pub fn pause(duration: Duration) {
    thread::sleep(duration);
}

#[cfg(test)]
mod tests {
    use super::within;
    use std::thread;
    use std::time::Duration;

    #[test]
    fn probe_runs_even_with_zero_timeout() {
        assert_eq!(within(Duration::ZERO, || Some(7)), Some(7));
    }

    #[test]
    fn wait_returns_none_on_timeout() {
        let mut probes = 0;
        let found = within(Duration::from_millis(30), || {
            probes += 1;
            None::<()>
        });
        assert_eq!(found, None);
        assert!(probes >= 2, "expected a probe at the start and one after the deadline, got {probes}");
    }

    #[test]
    fn slow_probe_is_polled_less_often() {
        let mut probes = 0;
        let found = within(Duration::from_millis(200), || {
            probes += 1;
            thread::sleep(Duration::from_millis(20));
            None::<()>
        });
        assert_eq!(found, None);
        assert!(probes <= 2, "the first pause must reach the deadline, but there were {probes} probes");
    }
}
