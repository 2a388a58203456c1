//! Writes refusals to the audit trail. Each source has its own line budget, so a flood hides no other source.

use std::collections::HashMap;
use std::mem::take;
use std::net::IpAddr;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use parking_lot::Mutex;
use prometheus::{IntCounter, register_int_counter};

use super::requester::truncate_for_log;
use super::{AUDIT_TARGET, Peer, Requester};

/// Length of a rate limit window, from its first refusal. Suppressed refusals are reported when it ends.
const WINDOW: Duration = Duration::from_secs(5);
/// Maximum number of log lines per source in one window.
const LINES_LIMIT: u64 = 20;
/// Maximum number of sources with their own budget in a window. Further addresses share one budget per identity.
const SOURCES_LIMIT: usize = 64;
const REGISTERED_ONCE: &str = "the metric is registered only once";

static REFUSALS: LazyLock<IntCounter> = LazyLock::new(|| {
    let help = "Connections and requests refused because of invalid credentials or missing rights";
    register_int_counter!("cairn_access_refusals_total", help).expect(REGISTERED_ONCE)
});

static SUPPRESSED: LazyLock<IntCounter> = LazyLock::new(|| {
    let help = "Refusals omitted from the audit log by its rate limit";
    register_int_counter!("cairn_access_refusals_suppressed_total", help).expect(REGISTERED_ONCE)
});

type Source = (Peer, Option<IpAddr>);

/// Refusals per source in the current window.
#[derive(Debug, Default)]
struct Window(HashMap<Source, u64>);

impl Window {
    /// Counts a refusal. Returns true if it is within the budget of its source.
    fn count(&mut self, source: Source) -> bool {
        let has_own_budget = self.0.len() < SOURCES_LIMIT || self.0.contains_key(&source);
        let count = self.0.entry(if has_own_budget { source } else { (source.0, None) }).or_default();
        *count += 1;
        *count <= LINES_LIMIT
    }

    fn suppressed(self) -> impl Iterator<Item = (Source, u64)> {
        self.0
            .into_iter()
            .filter(|(_, count)| *count > LINES_LIMIT)
            .map(|(source, count)| (source, count - LINES_LIMIT))
    }
}

/// A server's rate-limited audit log of refusals.
#[derive(Debug)]
pub struct RefusalLog(Mutex<Window>);

impl RefusalLog {
    /// Creates a log, and registers its metrics.
    #[must_use]
    pub fn new() -> Arc<Self> {
        // Export the counters at zero, so that an alert on their increase sees the first refusal.
        LazyLock::force(&REFUSALS);
        LazyLock::force(&SUPPRESSED);
        Arc::new(Self(Mutex::default()))
    }

    pub(super) fn connection_refused(self: &Arc<Self>, by: &Requester, why: &str) {
        if self.count(by) {
            let (identity, address) = (by.identity(), by.address());
            tracing::info!(target: AUDIT_TARGET, identity, address, why, "a connection was refused");
        }
    }

    /// Logs that `call` was refused, unless its source has used up its budget. Needs a Tokio runtime.
    pub fn request_refused(self: &Arc<Self>, by: &Requester, call: &str, why: &str) {
        if self.count(by) {
            let (identity, address, by, why) = (by.identity(), by.address(), by.agent(), truncate_for_log(why));
            tracing::info!(target: AUDIT_TARGET, identity, address, by, call, why, "a request was refused");
        }
    }

    /// Logs the number of suppressed refusals of each source, and starts a new window.
    pub(super) fn close_window(&self) {
        let window = take(&mut *self.0.lock());
        for ((peer, ip), suppressed) in window.suppressed() {
            let identity = Requester::at(peer, None).identity();
            let address = ip.map_or_else(|| "various".to_owned(), |ip| ip.to_string());
            tracing::warn!(target: AUDIT_TARGET, identity, address, suppressed, "further refusals were not logged");
        }
    }

    fn count(self: &Arc<Self>, by: &Requester) -> bool {
        let mut window = self.0.lock();
        if window.0.is_empty() {
            let log = Arc::clone(self);
            tokio::spawn(async move {
                tokio::time::sleep(WINDOW).await;
                log.close_window();
            });
        }
        let is_logged = window.count((by.peer, by.address.map(|address| address.ip())));
        REFUSALS.inc();
        SUPPRESSED.inc_by(u64::from(!is_logged));
        is_logged
    }
}

#[cfg(test)]
mod tests {
    use std::net::{IpAddr, Ipv4Addr};

    use super::{LINES_LIMIT, SOURCES_LIMIT, Source, Window};
    use crate::security::Peer;

    fn source(peer: Peer, host: u32) -> Source {
        (peer, Some(IpAddr::V4(Ipv4Addr::from_bits(host))))
    }

    #[test]
    fn flood_is_counted_and_hides_no_other_source() {
        let (mut window, flooding) = (Window::default(), source(Peer::Stranger, 1));
        assert_eq!((0..100).filter(|_| window.count(flooding)).count() as u64, LINES_LIMIT);
        assert!(window.count(source(Peer::Stranger, 2)) && window.count(source(Peer::Node, 1)));
        assert_eq!(window.suppressed().collect::<Vec<_>>(), [(flooding, 100 - LINES_LIMIT)]);
    }

    #[test]
    fn flood_from_many_addresses_is_bounded_and_hides_no_identity() {
        let mut window = Window::default();
        let logged = (0..10_000).filter(|host| window.count(source(Peer::Stranger, *host))).count() as u64;
        assert_eq!(window.0.len(), SOURCES_LIMIT + 1);
        assert!(window.count(source(Peer::Administrator, 1)));
        assert_eq!(window.suppressed().collect::<Vec<_>>(), [((Peer::Stranger, None), 10_000 - logged)]);
    }
}
