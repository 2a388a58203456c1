//! The write limits from the last heartbeat. They decide whether a writer needs to request any figures.

use std::sync::Arc;

use cairn_proto::ids::NodeId;
use cairn_proto::records::crossed_border;
use cairn_proto::wire;
use parking_lot::Mutex;

use crate::node_connections::NodeSpace;

/// The limits that may apply to this client's writes.
#[derive(Debug)]
pub(crate) struct KnownLimits {
    state: Mutex<LimitState>,
    nodes: Arc<NodeSpace>,
}

#[derive(Debug, Default)]
struct LimitState {
    index: u64,
    /// The rights for which the masters selected the prefixes.
    rights: Option<wire::Rights>,
    quota_prefixes: Vec<String>,
    only_prefixes: Vec<String>,
    has_placement_rules: bool,
    masters_are_full: bool,
    generation: u64,
}

impl KnownLimits {
    pub(super) fn new(nodes: Arc<NodeSpace>) -> Self {
        Self { state: Mutex::default(), nodes }
    }

    /// Returns the log index to report in the next heartbeat.
    pub(super) fn index(&self) -> u64 {
        self.state.lock().index
    }

    /// Applies a response.
    pub(super) fn update(&self, limits: wire::WriteLimits, rights: Option<&wire::Rights>) {
        self.nodes.set_low_nodes(limits.low_nodes.iter().filter_map(|id| NodeId::from_wire(id).ok()));
        let mut state = self.state.lock();
        state.generation += u64::from(!limits.has_same_quotas || limits.masters_are_full != state.masters_are_full);
        state.masters_are_full = limits.masters_are_full;
        state.has_placement_rules = limits.has_placement_rules;
        if !limits.has_same_quotas {
            state.only_prefixes = limits.only_prefixes;
            (state.quota_prefixes, state.rights) = (limits.quota_prefixes, rights.cloned());
        }
        state.index = if state.rights.as_ref() == rights { limits.index } else { 0 };
    }

    pub(crate) fn has_placement_rules(&self) -> bool {
        self.state.lock().has_placement_rules
    }

    /// Returns whether the border of a placement rule lies between two keys.
    pub(crate) fn has_border_between(&self, from: &str, to: &str) -> bool {
        crossed_border(&self.state.lock().only_prefixes, [from, to], false).is_some()
    }

    /// Returns whether a placement rule with `only` applies to `key`.
    pub(crate) fn is_confined(&self, key: &str) -> bool {
        self.state.lock().only_prefixes.iter().any(|prefix| key.starts_with(prefix.as_str()))
    }

    /// Records that the masters refused a commit for lack of disk space.
    pub(crate) fn mark_masters_full(&self) {
        let mut state = self.state.lock();
        (state.masters_are_full, state.generation) = (true, state.generation + 1);
    }

    /// Returns a number that changes with the limits, or `None` if none applies to the key `prefix` + `name`.
    pub(crate) fn generation(&self, prefix: &str, name: &str) -> Option<u64> {
        let covers = |quota: &String| {
            quota.strip_prefix(prefix).map_or_else(|| prefix.starts_with(quota), |rest| name.starts_with(rest))
        };
        let state = self.state.lock();
        (state.masters_are_full || state.quota_prefixes.iter().any(covers)).then_some(state.generation)
    }
}

#[cfg(test)]
mod tests {
    use super::{Arc, KnownLimits, wire};

    #[test]
    fn only_keys_under_a_quota_need_figures() {
        let known = KnownLimits::new(Arc::default());
        let limited = || {
            [("", "a/b/c"), ("a/", "b/c"), ("a/b/c/", "d"), ("a/", "c"), ("x/", "a/b/")]
                .map(|(prefix, name)| known.generation(prefix, name).is_some())
        };
        assert_eq!(limited(), [false; 5]);
        known.update(wire::WriteLimits { quota_prefixes: vec!["a/b/".into()], ..Default::default() }, None);
        known.update(wire::WriteLimits { has_same_quotas: true, ..Default::default() }, None);
        assert_eq!(limited(), [true, true, true, false, false]);
    }
}
