/// Maximum number of learned master addresses, in addition to the configured addresses.
const LEARNED_LIMIT: usize = 16;

/// A round-robin list of master addresses that follows redirects to the elected master.
pub(crate) struct Ring {
    /// The configured addresses, followed by the learned addresses.
    masters: Vec<String>,
    configured: usize,
    position: usize,
    named: Option<String>,
    /// Number of redirects followed since the last backoff.
    followed: usize,
}

impl Ring {
    pub(crate) fn new(masters: Vec<String>) -> Self {
        Self { configured: masters.len(), masters, position: 0, named: None, followed: 0 }
    }

    /// Replaces the learned master addresses. Returns true if they changed.
    pub(crate) fn learn(&mut self, masters: Vec<String>) -> bool {
        let mut learned = Vec::new();
        for master in masters {
            let is_new =
                !master.is_empty() && !self.masters[..self.configured].contains(&master) && !learned.contains(&master);
            if is_new && learned.len() < LEARNED_LIMIT {
                learned.push(master);
            }
        }
        if learned == self.masters[self.configured..] {
            return false;
        }
        self.masters.truncate(self.configured);
        self.masters.extend(learned);
        true
    }

    /// Returns the learned addresses, excluding the configured ones.
    pub(crate) fn learned(&self) -> &[String] {
        &self.masters[self.configured..]
    }

    /// Returns the address of the master to try.
    pub(crate) fn current(&self) -> &str {
        self.named.as_deref().unwrap_or_else(|| &self.masters[self.position % self.masters.len()])
    }

    /// Returns all masters except the current one.
    pub(crate) fn others(&self) -> impl Iterator<Item = &str> {
        self.masters.iter().map(String::as_str).filter(|master| *master != self.current())
    }

    /// Advances to the next master after the current master failed.
    pub(crate) fn advance(&mut self) {
        self.followed = 0;
        if self.named.take().is_none() {
            self.position = (self.position + 1) % self.masters.len();
        }
    }

    /// Follows a redirect to the elected master. Returns false and advances to the next master if `elected` is empty or
    /// the redirects form a loop.
    pub(crate) fn follow(&mut self, elected: &str) -> bool {
        if elected.is_empty() || self.followed > self.masters.len() {
            self.named = None;
            self.followed = 0;
            self.position = (self.position + 1) % self.masters.len();
            return false;
        }
        self.followed += 1;
        self.named = Some(elected.to_owned());
        true
    }
}

#[cfg(test)]
mod tests {
    use super::Ring;

    fn ring() -> Ring {
        Ring::new(["a:1", "b:1", "c:1"].map(str::to_owned).to_vec())
    }

    #[test]
    fn every_master_is_tried_in_turn() {
        let mut ring = ring();
        let mut tried = Vec::new();
        for _ in 0..4 {
            tried.push(ring.current().to_owned());
            ring.advance();
        }
        assert_eq!(tried, ["a:1", "b:1", "c:1", "a:1"]);
    }

    #[test]
    fn masters_that_were_told_of_are_tried_behind_the_configured() {
        let mut ring = ring();
        assert!(ring.learn(["b:1", "d:1", "d:1", ""].map(str::to_owned).to_vec()));
        assert!(!ring.learn(vec!["d:1".to_owned()]));
        assert_eq!(ring.learned(), ["d:1"]);
        (0..3).for_each(|_| ring.advance());
        assert_eq!(ring.current(), "d:1");
        assert!(ring.learn(vec!["e:1".to_owned()]) && ring.learned() == ["e:1"]);
    }

    #[test]
    fn the_elected_one_is_followed_even_if_unlisted() {
        let mut ring = ring();
        assert!(ring.follow("z:9"));
        assert_eq!(ring.current(), "z:9");
        ring.advance();
        assert_eq!(ring.current(), "a:1");
    }

    #[test]
    fn masters_that_name_one_another_do_not_keep_the_node_busy() {
        let mut ring = ring();
        let followed = (0..20).take_while(|turn| ring.follow(["a:1", "b:1"][turn % 2])).count();
        assert!(followed < 10);
        assert!(!ring.follow(""));
    }
}
