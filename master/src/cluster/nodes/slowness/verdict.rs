use std::time::Duration;

use tokio::time::Instant;

/// A probe is slow if it takes more than this multiple of the peers' time.
const SLOW_FACTOR: u32 = 4;
/// Number of consecutive probes that mark a node as slow, or clear the mark.
pub(super) const DECISIVE_PROBES: u32 = 5;
/// A node that is marked again within this time after its recovery is probably slow only under load.
const RELAPSE_PERIOD: Duration = Duration::from_mins(2);
/// Minimum duration of the mark after the first relapse. It doubles with each relapse, up to [`LONGEST_HOLD`].
pub(super) const FIRST_HOLD: Duration = Duration::from_secs(30);
const LONGEST_HOLD: Duration = Duration::from_mins(30);

/// The state machine that decides whether one resource of a node, its link or its disks, is slow.
#[derive(Debug, Default)]
pub(super) struct Verdict {
    mark: Option<Mark>,
    /// Number of consecutive probes that contradict the current state.
    streak: u32,
    hold: Duration,
    recovered_at: Option<Instant>,
}

/// The probe that marked a node as slow.
#[derive(Debug, Clone, Copy)]
pub(super) struct Mark {
    pub(super) time: Duration,
    pub(super) peers_time: Duration,
    at: Instant,
}

impl Verdict {
    /// Returns the mark while the resource is slow.
    pub(super) fn mark(&self) -> Option<Mark> {
        self.mark
    }

    /// Returns whether the next probes may change the state.
    pub(super) fn is_changing(&self) -> bool {
        self.streak > 0
    }

    /// Discards the probes that have not changed the state yet.
    pub(super) fn reset_streak(&mut self) {
        self.streak = 0;
    }

    /// Records a probe. A `time` up to `floor` is never slow. `peers_time` is `None` without comparable peers.
    pub(super) fn record(&mut self, time: Duration, peers_time: Option<Duration>, floor: Duration, now: Instant) {
        let limit = |peers_time: Duration| floor.max(peers_time * SLOW_FACTOR);
        let contradicts = match self.mark {
            None => peers_time.is_some_and(|peers_time| time > limit(peers_time)),
            // Half the limit, so that a node near the limit does not flap.
            Some(mark) => {
                now >= mark.at + self.hold && (time <= limit(mark.peers_time) / 2 || Some(time) <= peers_time)
            }
        };
        self.streak = if contradicts { self.streak + 1 } else { 0 };
        if self.streak < DECISIVE_PROBES {
            return;
        }
        self.streak = 0;
        if self.mark.take().is_some() {
            self.recovered_at = Some(now);
            return;
        }
        let is_relapse = self.recovered_at.is_some_and(|at| now < at + RELAPSE_PERIOD);
        self.hold = if is_relapse { (self.hold * 2).clamp(FIRST_HOLD, LONGEST_HOLD) } else { Duration::ZERO };
        self.mark = peers_time.map(|peers_time| Mark { time, peers_time, at: now });
    }
}
