use std::time::Duration;

use tokio::time::Instant;

/// Time for which an unresponsive master is skipped. Redirects to it are ignored too, because other masters consider it
/// elected until its lease expires.
const SKIP_FAILED_MASTER: Duration = Duration::from_secs(2);

/// Selects the master for the next attempt: the last known elected master, or else each master in turn.
#[derive(Debug)]
pub(crate) struct MasterRing {
    addresses: Vec<String>,
    next: usize,
    elected: Option<String>,
    failed: Option<(String, Instant)>,
    /// Number of failed attempts since the last response from an elected master.
    misses: usize,
    /// Time of the first of those failed attempts.
    failing_since: Option<Instant>,
}

impl MasterRing {
    pub(crate) fn new(addresses: Vec<String>) -> Self {
        Self { addresses, next: 0, elected: None, failed: None, misses: 0, failing_since: None }
    }

    /// Replaces the addresses, unless the new list is empty.
    pub(crate) fn replace(&mut self, addresses: Vec<String>) {
        if !addresses.is_empty() {
            self.addresses = addresses;
            self.next %= self.addresses.len();
        }
    }

    /// Returns the address for the next attempt, or `None` if there are no addresses.
    pub(crate) fn target(&mut self, now: Instant) -> Option<String> {
        if let Some(elected) = &self.elected {
            return Some(elected.clone());
        }
        if self.addresses.get(self.next).is_some_and(|next| self.is_skipped(next, now)) {
            self.next = (self.next + 1) % self.addresses.len();
        }
        self.addresses.get(self.next).cloned()
    }

    /// Records a response from the elected master at `address`.
    pub(crate) fn responded(&mut self, address: &str) {
        self.misses = 0;
        self.failing_since = None;
        self.failed = None;
        if self.elected.as_deref() != Some(address) {
            self.elected = Some(address.to_owned());
        }
    }

    /// Records that the response from `address` was lost. Other masters are tried next, but a redirect back is
    /// followed.
    pub(crate) fn unanswered(&mut self, address: &str, now: Instant) {
        self.advance_past(address, now);
    }

    /// Records that the master at `address` appears to be down or stopped.
    pub(crate) fn failed(&mut self, address: &str, now: Instant) {
        self.failed = Some((address.to_owned(), now));
        self.advance_past(address, now);
    }

    /// Records that the master at `address` redirected to `elected`, which may be empty. Returns whether to follow the
    /// redirect immediately.
    pub(crate) fn redirected(&mut self, address: &str, elected: &str, now: Instant) -> bool {
        self.advance_past(address, now);
        if elected.is_empty() || elected == address || self.is_skipped(elected, now) {
            return false;
        }
        self.elected = Some(elected.to_owned());
        // A redirect loop must end in a backoff after one round.
        self.misses <= self.addresses.len()
    }

    /// Returns whether a whole round over all masters has just failed.
    pub(crate) fn round_ended(&self) -> bool {
        self.misses > 0 && self.misses.is_multiple_of(self.addresses.len().max(1))
    }

    fn is_skipped(&self, address: &str, now: Instant) -> bool {
        self.failed
            .as_ref()
            .is_some_and(|(failed, at)| failed == address && now.duration_since(*at) < SKIP_FAILED_MASTER)
    }

    pub(crate) fn addresses(&self) -> &[String] {
        &self.addresses
    }

    /// Returns the start of the current run of failed attempts, over all callers; `None` if the last attempt succeeded.
    pub(crate) fn failing_since(&self) -> Option<Instant> {
        self.failing_since
    }

    /// Counts a failed attempt and advances past `address`, unless another caller has already done so.
    fn advance_past(&mut self, address: &str, now: Instant) {
        self.misses += 1;
        self.failing_since.get_or_insert(now);
        if self.elected.as_deref() == Some(address) {
            self.elected = None;
        }
        if self.addresses.get(self.next).is_some_and(|next| next == address) {
            self.next = (self.next + 1) % self.addresses.len();
        }
    }
}

/// Failures further apart than this belong to separate outages, because the client made no attempt in between.
const OUTAGE_GAP: Duration = Duration::from_secs(10);

/// Tracks how long the attempts of all callers have failed to reach an elected master.
#[derive(Debug, Default)]
pub(crate) struct Outage {
    /// The start of the first failed attempt, and the end of the last one.
    failures: Option<(Instant, Instant)>,
}

impl Outage {
    pub(crate) fn record_failure(&mut self, started: Instant, now: Instant) {
        // An attempt takes this long only if the process was paused, which says nothing about the masters.
        let started = if now.duration_since(started) < OUTAGE_GAP { started } else { now };
        self.failures = Some((self.since(now).unwrap_or(started), now));
    }

    pub(crate) fn record_success(&mut self) {
        self.failures = None;
    }

    /// Returns the start of the current outage; `None` if the last attempt succeeded or is older than [`OUTAGE_GAP`].
    pub(crate) fn since(&self, now: Instant) -> Option<Instant> {
        self.failures.filter(|(_, last)| now.duration_since(*last) < OUTAGE_GAP).map(|(first, _)| first)
    }
}

#[cfg(test)]
mod tests {

    use tokio::time::Instant;

    use super::{MasterRing, OUTAGE_GAP, Outage, SKIP_FAILED_MASTER};

    fn ring() -> MasterRing {
        MasterRing::new(["a", "b", "c"].map(str::to_owned).to_vec())
    }

    fn target(ring: &mut MasterRing) -> String {
        ring.target(Instant::now()).unwrap()
    }

    #[test]
    fn the_elected_master_is_remembered() {
        let mut ring = ring();
        ring.responded("c");
        assert_eq!(target(&mut ring), "c");
        ring.failed("c", Instant::now());
        assert_eq!(target(&mut ring), "a");
    }

    #[test]
    fn unknown_leader_makes_masters_be_asked_in_turn() {
        let mut ring = ring();
        for next in ["a", "b", "c", "a"] {
            assert_eq!(target(&mut ring), next);
            ring.failed(next, Instant::now());
        }
    }

    #[test]
    fn failed_master_is_skipped_unless_it_is_the_only_one() {
        let mut ring = ring();
        let now = Instant::now();
        ring.failed("b", now);
        ring.redirected("a", "", now);
        assert_eq!(ring.target(now).as_deref(), Some("c"));
        let mut only = MasterRing::new(vec!["a".to_owned()]);
        only.failed("a", now);
        assert_eq!(only.target(now).as_deref(), Some("a"));
    }

    #[test]
    fn a_round_ends_after_every_master_was_asked() {
        let mut ring = ring();
        let now = Instant::now();
        ring.failed("a", now);
        assert!(!ring.round_ended());
        ring.redirected("b", "", now);
        ring.failed("c", now);
        assert!(ring.round_ended());
    }

    #[test]
    fn a_redirection_is_followed_unless_that_master_just_failed() {
        let mut ring = ring();
        let now = Instant::now();
        assert!(ring.redirected("a", "c", now));
        assert_eq!(target(&mut ring), "c");
        ring.failed("c", now);
        assert!(!ring.redirected("b", "c", now));
        assert_ne!(ring.elected.as_deref(), Some("c"));
        ring.redirected("a", "c", now + SKIP_FAILED_MASTER);
        assert_eq!(ring.elected.as_deref(), Some("c"));
    }

    #[test]
    fn lost_answer_does_not_block_a_redirect_to_the_same_master() {
        let mut ring = ring();
        ring.responded("c");
        ring.unanswered("c", Instant::now());
        assert_eq!(target(&mut ring), "a");
        assert!(ring.redirected("a", "c", Instant::now()));
        assert_eq!(target(&mut ring), "c");
    }

    #[test]
    fn redirect_loop_ends_in_backoff() {
        let mut ring = ring();
        let now = Instant::now();
        let followed = (0..10).filter(|turn| ring.redirected(["a", "b"][turn % 2], ["b", "a"][turn % 2], now)).count();
        assert_eq!(followed, 3);
    }

    #[test]
    fn outage_lasts_from_the_first_failed_attempt_to_the_next_success() {
        let (mut outage, start) = (Outage::default(), Instant::now());
        outage.record_failure(start, start + OUTAGE_GAP / 2);
        outage.record_failure(start + OUTAGE_GAP / 2, start + OUTAGE_GAP);
        assert_eq!(outage.since(start + OUTAGE_GAP), Some(start));
        outage.record_success();
        assert_eq!(outage.since(start + OUTAGE_GAP), None);
    }

    #[test]
    fn pause_of_the_process_is_no_outage() {
        let (mut outage, start) = (Outage::default(), Instant::now());
        let resumed = start + 4 * OUTAGE_GAP;
        outage.record_failure(start, resumed);
        assert_eq!(outage.since(resumed), Some(resumed));
    }

    #[test]
    fn old_failure_is_no_outage() {
        let (mut outage, start) = (Outage::default(), Instant::now());
        outage.record_failure(start, start);
        let later = start + OUTAGE_GAP;
        assert_eq!(outage.since(later), None);
        outage.record_failure(later, later);
        assert_eq!(outage.since(later), Some(later));
    }
}
