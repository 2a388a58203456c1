//! Clock traits, so that tests can inject time.

use std::fmt::Debug;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use tokio::time::Instant;

/// A source of wall-clock time. The time may jump by any amount, so data safety never depends on it.
pub trait WallClock: Debug + Send + Sync {
    /// Returns the time in milliseconds since 1970.
    fn unix_ms(&self) -> u64;
}

/// A source of monotonic and wall-clock time.
pub trait Clock: WallClock {
    /// Returns the monotonic time, which all timeouts use.
    fn now(&self) -> Instant;

    /// Returns the time since the host's boot, if it is known. Unlike [`Self::now`], it includes suspensions.
    #[doc(hidden)]
    fn uptime(&self) -> Option<Duration> {
        None
    }
}

/// The system's clocks. Monotonic time comes from tokio, so it follows a runtime's paused time in tests.
#[derive(Debug, Clone, Copy, Default)]
pub struct SystemClock;

impl WallClock for SystemClock {
    fn unix_ms(&self) -> u64 {
        let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
    }
}

impl Clock for SystemClock {
    fn now(&self) -> Instant {
        Instant::now()
    }

    fn uptime(&self) -> Option<Duration> {
        nix::sys::sysinfo::sysinfo().ok().map(|system| system.uptime())
    }
}
