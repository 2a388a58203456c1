//! Compares the wall clocks of the masters.

use tokio::time::Instant;

use super::records::{TOLERANCE_MS, signed};
use crate::state::settings_record::whole_ms;

/// A reading of another master's wall clock.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ClockSample {
    pub master: u64,
    pub at: Instant,
    pub wall_ms: u64,
}

impl ClockSample {
    /// Returns the time that the clock shows at `now`.
    pub(super) fn wall_ms_at(&self, now: Instant) -> i64 {
        signed(self.wall_ms) + signed(whole_ms(now.saturating_duration_since(self.at)))
    }
}

/// A time that most of the compared clocks show.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Agreement {
    pub date_ms: i64,
    pub clocks: usize,
}

impl Agreement {
    /// Returns the time of the majority, if there is one. Prefers this master's `own_ms`, which has no network delay.
    pub(crate) fn find(own_ms: u64, others: &[ClockSample], now: Instant) -> Option<Self> {
        let times = all_times(own_ms, others, now);
        let count = |date_ms: i64| times.iter().filter(|other| other.abs_diff(date_ms) <= TOLERANCE_MS).count();
        times.iter().map(|&date_ms| Self { date_ms, clocks: count(date_ms) }).find(|it| it.clocks * 2 > times.len())
    }
}

/// Returns the date of a newly elected master. Without a majority, that is the first time after the `stored_ms`.
pub(super) fn date_at_election(own_ms: u64, others: &[ClockSample], now: Instant, stored_ms: u64) -> u64 {
    let distance = |time: &i64| (*time + signed(TOLERANCE_MS) < signed(stored_ms), time.abs_diff(signed(stored_ms)));
    let nearest = || all_times(own_ms, others, now).into_iter().min_by_key(distance);
    Agreement::find(own_ms, others, now).map(|it| it.date_ms).or_else(nearest).map_or(own_ms, i64::unsigned_abs)
}

fn all_times(own_ms: u64, others: &[ClockSample], now: Instant) -> Vec<i64> {
    [signed(own_ms)].into_iter().chain(others.iter().map(|other| other.wall_ms_at(now))).collect()
}

#[cfg(test)]
mod tests {
    use super::{ClockSample, Instant, date_at_election};

    #[test]
    fn election_takes_the_time_of_the_majority_or_else_the_next_one() {
        let at = Instant::now();
        let date = |own: u64, others: &[u64]| {
            let others: Vec<_> = others.iter().map(|it| ClockSample { master: 0, at, wall_ms: it * 1000 }).collect();
            date_at_election(own * 1000, &others, at, 100_000) / 1000
        };
        assert_eq!([date(900, &[200, 201]), date(0, &[200, 201]), date(200, &[201, 900]), date(200, &[])], [200; 4]);
        assert_eq!([date(900, &[200]), date(90, &[200]), date(200, &[0, 900])], [200; 3]);
    }
}
