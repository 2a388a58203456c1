use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// A shared flag that is set while this master replicates to no other master, because it is a follower or the only
/// member.
#[derive(Debug, Clone, Default)]
pub(crate) struct NoFollowers(Arc<AtomicBool>);

impl NoFollowers {
    /// Updates the flag from this master's role and the membership, including learners.
    pub(super) fn update(&self, me: u64, leads: bool, members: impl IntoIterator<Item = u64>) {
        self.set(!leads || members.into_iter().eq([me]));
    }

    /// Sets the flag. A late update is harmless, because the flag does not affect durability.
    pub(super) fn set(&self, has_none: bool) {
        self.0.store(has_none, Ordering::Relaxed);
    }

    pub(super) fn get(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use super::NoFollowers;

    #[test]
    fn only_leader_with_peers_has_followers() {
        let flag = NoFollowers::default();
        assert!(!flag.get(), "the flag must be unset until the role is known");
        for (leads, members, has_none) in [
            (true, vec![1, 2, 3], false),
            (false, vec![1, 2, 3], true),
            (true, vec![1], true),
            (true, vec![2, 3], false),
        ] {
            flag.update(1, leads, members.clone());
            assert_eq!(flag.get(), has_none, "leads: {leads}, members: {members:?}");
        }
    }
}
