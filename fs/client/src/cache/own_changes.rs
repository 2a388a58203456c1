use std::collections::{HashSet, VecDeque};

use parking_lot::Mutex;

/// Maximum number of remembered changes; enough to cover those that a watch has not reported yet.
const OWN_CHANGES_LIMIT: usize = 4096;

/// Log indexes of the latest key changes made by this client, so that its own watch can recognise them.
#[derive(Debug, Default)]
pub(crate) struct OwnChanges {
    latest: Mutex<Latest>,
}

#[derive(Debug, Default)]
struct Latest {
    known: HashSet<u64>,
    order: VecDeque<u64>,
}

impl OwnChanges {
    /// Records that this client sent the command at `index`.
    pub(crate) fn add(&self, index: u64) {
        let mut latest = self.latest.lock();
        if !latest.known.insert(index) {
            return;
        }
        latest.order.push_back(index);
        if latest.order.len() > OWN_CHANGES_LIMIT
            && let Some(oldest) = latest.order.pop_front()
        {
            latest.known.remove(&oldest);
        }
    }

    /// Returns whether this client is known to have sent the command at `index`.
    pub(crate) fn contains(&self, index: u64) -> bool {
        self.latest.lock().known.contains(&index)
    }
}

#[cfg(test)]
mod tests {
    use super::{OWN_CHANGES_LIMIT, OwnChanges};

    #[test]
    fn own_changes_are_bounded() {
        let own = OwnChanges::default();
        let limit = OWN_CHANGES_LIMIT as u64;
        for index in (1..=limit).chain([limit, limit + 1]) {
            own.add(index);
        }
        assert!(!own.contains(1) && !own.contains(limit + 2));
        assert!((2..=limit + 1).all(|index| own.contains(index)));
    }
}
