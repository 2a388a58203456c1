//! The search of clients and nodes for the elected master.

use std::time::Duration;

use tokio::time::Instant;

/// Time for which an unresponsive master is skipped. Redirects to it are ignored too, because other masters consider it
/// elected until its lease expires.
const SKIP_FAILED_MASTER: Duration = Duration::from_secs(2);

/// Selects the master for the next attempt: the last known elected master, or else each master in turn.
#[derive(Debug)]
pub struct MasterRing {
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
    /// Creates a ring that starts at the first of `addresses`.
    pub fn new(addresses: Vec<String>) -> Self {
        Self { addresses, next: 0, elected: None, failed: None, misses: 0, failing_since: None }
    }

    /// Replaces the addresses, unless the new list is empty.
    pub fn replace(&mut self, addresses: Vec<String>) {
        if !addresses.is_empty() {
            self.addresses = addresses;
            self.next %= self.addresses.len();
        }
    }

    /// Returns the address for the next attempt, or `None` if there are no addresses.
    pub fn target(&mut self, now: Instant) -> Option<String> {
        if let Some(elected) = &self.elected {
            return Some(elected.clone());
        }
        if self.addresses.get(self.next).is_some_and(|next| self.is_skipped(next, now)) {
            self.next = (self.next + 1) % self.addresses.len();
        }
        self.addresses.get(self.next).cloned()
    }

    /// Returns the selected address, which is empty if there are no addresses.
    pub fn current(&self) -> &str {
        self.elected.as_ref().or(self.addresses.get(self.next)).map_or("", String::as_str)
    }

    /// Returns all addresses except the current one.
    pub fn others(&self) -> impl Iterator<Item = &str> {
        self.addresses.iter().map(String::as_str).filter(|address| *address != self.current())
    }

    /// Records a response from the elected master at `address`.
    pub fn responded(&mut self, address: &str) {
        self.misses = 0;
        self.failing_since = None;
        self.failed = None;
        if self.elected.as_deref() != Some(address) {
            self.elected = Some(address.to_owned());
        }
    }

    /// Records that the response from `address` was lost. Other masters are tried next, but a redirect back is
    /// followed.
    pub fn unanswered(&mut self, address: &str, now: Instant) {
        self.advance_past(address, now);
    }

    /// Records that the master at `address` appears to be down or stopped.
    pub fn failed(&mut self, address: &str, now: Instant) {
        self.failed = Some((address.to_owned(), now));
        self.advance_past(address, now);
    }

    /// Records that the master at `address` redirected to `elected`, which may be empty. Returns whether to follow the
    /// redirect immediately.
    pub fn redirected(&mut self, address: &str, elected: &str, now: Instant) -> bool {
        self.advance_past(address, now);
        if elected.is_empty() || elected == address || self.is_skipped(elected, now) {
            return false;
        }
        self.elected = Some(elected.to_owned());
        // A redirect loop must end in a backoff after one round.
        self.misses <= self.addresses.len()
    }

    /// Like [`Self::redirected`] at the current master, for a ring with one caller that pauses after every failure. If
    /// the redirect is not followed, a new round begins at the next master.
    pub fn follow(&mut self, elected: &str) -> bool {
        let address = self.current().to_owned();
        let is_followed = self.redirected(&address, elected, Instant::now());
        if !is_followed {
            (self.elected, self.misses) = (None, 0);
        }
        is_followed
    }

    /// Like [`Self::follow`], after a failure without a redirect.
    pub fn advance(&mut self) {
        self.follow("");
    }

    /// Returns whether a whole round over all masters has just failed.
    pub fn round_ended(&self) -> bool {
        self.misses > 0 && self.misses.is_multiple_of(self.addresses.len().max(1))
    }

    fn is_skipped(&self, address: &str, now: Instant) -> bool {
        self.failed
            .as_ref()
            .is_some_and(|(failed, at)| failed == address && now.duration_since(*at) < SKIP_FAILED_MASTER)
    }

    /// Returns the addresses that are tried in turn.
    pub fn addresses(&self) -> &[String] {
        &self.addresses
    }

    /// Returns the start of the current run of failed attempts, over all callers; `None` if the last attempt succeeded.
    pub fn failing_since(&self) -> Option<Instant> {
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

#[cfg(test)]
mod tests {
    use tokio::time::Instant;

    use super::{MasterRing, SKIP_FAILED_MASTER};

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
    fn redirect_to_unlisted_master_is_followed_after_a_long_outage() {
        let mut ring = ring();
        for next in ["a", "b", "c", "a", "b", "c"] {
            assert_eq!(ring.current(), next);
            ring.advance();
        }
        assert!(ring.follow("z"));
        assert_eq!(ring.current(), "z");
        ring.advance();
        assert_eq!(ring.current(), "b");
    }

    #[test]
    fn single_caller_leaves_a_redirect_loop() {
        let mut ring = ring();
        assert_eq!((0..10).take_while(|turn| ring.follow(["b", "a"][turn % 2])).count(), 3);
        assert_eq!(ring.current(), "c");
    }
}
