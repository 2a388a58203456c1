use std::collections::HashMap;
use std::time::Duration;

use tokio::time::Instant;

/// Time for which calls must fail before that is logged. A restart or a reconnect fails single calls.
const REPORT_AFTER: Duration = Duration::from_secs(2);

/// The class of traffic on a connection. Each class has its own connection, so that a snapshot cannot delay a
/// heartbeat.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum TrafficClass {
    /// Heartbeats, votes, leadership transfers and lease releases.
    Control,
    /// Log entries.
    Replication,
    /// Snapshot transfers.
    Snapshot,
}

/// The failing connections to other masters. Decides which results of calls are changes of state, to be logged.
#[derive(Debug, Default)]
pub(super) struct LinkStates {
    failing: HashMap<(u64, TrafficClass), Failing>,
}

#[derive(Debug, PartialEq, Eq)]
enum Failing {
    Since(Instant),
    Reported,
}

impl LinkStates {
    /// Records a failed call, and returns true if it must be logged. Bulk traffic is reported only while heartbeats
    /// succeed.
    pub(super) fn record_failure(&mut self, master: u64, class: TrafficClass, now: Instant) -> bool {
        if class != TrafficClass::Control && self.failing.contains_key(&(master, TrafficClass::Control)) {
            return false;
        }
        let failing = self.failing.entry((master, class)).or_insert(Failing::Since(now));
        let is_due = matches!(*failing, Failing::Since(since) if now >= since + REPORT_AFTER);
        if is_due {
            *failing = Failing::Reported;
        }
        is_due
    }

    /// Records a successful call, and returns true if it ends a failure that was logged.
    pub(super) fn record_success(&mut self, master: u64, class: TrafficClass) -> bool {
        self.failing.remove(&(master, class)) == Some(Failing::Reported)
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::Instant;

    use super::TrafficClass::{Control, Snapshot};
    use super::{LinkStates, REPORT_AFTER};

    #[test]
    fn only_lasting_failures_are_reported_and_each_once() {
        let (mut links, start) = (LinkStates::default(), Instant::now());
        let fail =
            |links: &mut LinkStates, class| [0, 1, 2].map(|n| links.record_failure(2, class, start + n * REPORT_AFTER));
        assert!(!links.record_failure(2, Control, start));
        assert!(!links.record_success(2, Control));
        assert_eq!(fail(&mut links, Control), [false, true, false]);
        assert_eq!(fail(&mut links, Snapshot), [false; 3]);
        assert!(links.record_success(2, Control));
        assert_eq!(fail(&mut links, Snapshot), [false, true, false]);
    }
}
