use std::collections::{HashMap, HashSet};

use cairn_proto::ids::{BootId, NodeId, SessionId};
use parking_lot::Mutex;

/// The sessions that each node has admitted since its last restart. After a node restart or an election, a session is
/// admitted again when it next opens a file.
#[derive(Debug, Default)]
pub(crate) struct Admissions(Mutex<HashMap<NodeId, (BootId, HashSet<SessionId>)>>);

impl Admissions {
    /// Returns true if this boot of the node has admitted the session.
    pub(crate) fn has(&self, session: SessionId, node: NodeId, boot: BootId) -> bool {
        self.0
            .lock()
            .get(&node)
            .is_some_and(|(admitted_boot, sessions)| *admitted_boot == boot && sessions.contains(&session))
    }

    /// Records that this boot of the node admitted the session. Discards the admissions of any other boot.
    pub(crate) fn add(&self, session: SessionId, node: NodeId, boot: BootId) {
        let mut admissions = self.0.lock();
        let (admitted_boot, sessions) = admissions.entry(node).or_insert_with(|| (boot, HashSet::new()));
        if *admitted_boot != boot {
            *admitted_boot = boot;
            sessions.clear();
        }
        sessions.insert(session);
    }

    /// Removes an ended session from all nodes.
    pub(crate) fn forget(&self, session: SessionId) {
        for (_, sessions) in self.0.lock().values_mut() {
            sessions.remove(&session);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Admissions;
    use cairn_proto::ids::{BootId, NodeId, SessionId};

    #[test]
    fn restart_invalidates_all_admissions() {
        let admissions = Admissions::default();
        let (node, first, second) = (NodeId::generate(), BootId::generate(), BootId::generate());
        admissions.add(SessionId(1), node, first);
        admissions.add(SessionId(2), node, first);
        assert!(admissions.has(SessionId(1), node, first) && !admissions.has(SessionId(1), node, second));
        admissions.add(SessionId(1), node, second);
        assert!(admissions.has(SessionId(1), node, second) && !admissions.has(SessionId(2), node, second));
        admissions.forget(SessionId(1));
        assert!(!admissions.has(SessionId(1), node, second));
    }
}
