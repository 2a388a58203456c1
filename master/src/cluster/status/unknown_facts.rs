//! Finds the facts about responding daemons that are missing or out of date. A daemon that is down is reported as such.

use cairn_proto::wire::{Encryption, Fact, GetStatusResponse, MasterState, NodeInfo, UnknownFact};

use crate::cluster::plan::host_of;
use crate::store::REPORT_LIFETIME;

/// Age up to which the probe of a disk that may sleep counts as current. Nodes probe every 2 s while that is requested.
const CURRENT_PROBE_AGE_S: u64 = 3;

/// Returns the nodes whose disks may be asleep, and have not just proved to work.
pub(crate) fn unprobed_disks(status: &GetStatusResponse) -> impl Iterator<Item = UnknownFact> {
    let is_unprobed = |node: &&NodeInfo| node.disk_probe_age_s.is_some_and(|age_s| age_s > CURRENT_PROBE_AGE_S);
    status
        .nodes
        .iter()
        .filter(|node| node.is_responding())
        .filter(is_unprobed)
        .map(|node| UnknownFact { fact: Fact::SleepingDisk.into(), of: node.name.clone() })
}

/// Returns the unknown facts of `status`. `is_silent` returns whether the report of a server is overdue.
pub(crate) fn unknown_facts(status: &GetStatusResponse, is_silent: impl Fn(&str) -> bool) -> Vec<UnknownFact> {
    let mut found = Vec::new();
    let mut add = |fact: Fact, of: &str| found.push(UnknownFact { fact: fact.into(), of: of.to_owned() });
    let lacks_encryption = |found| status.requires_encryption && found == Encryption::Unspecified;
    for master in status.masters.iter().filter(|master| master.state() != MasterState::Unreachable) {
        let is_current = master.report_age_s.is_some_and(|age_s| age_s < REPORT_LIFETIME.as_secs());
        if !is_current || master.state() == MasterState::Unknown {
            add(Fact::MasterReport, &master.name);
        } else if lacks_encryption(master.encryption()) {
            add(Fact::Encryption, &master.name);
        }
    }
    for node in status.nodes.iter().filter(|node| node.is_responding()) {
        if lacks_encryption(node.encryption()) {
            add(Fact::Encryption, &node.name);
        }
        // A separately run node may have the name and label of a server's, but never has a disk.
        if node.disk.is_some() && is_silent(host_of(node)) {
            add(Fact::ServerReport, host_of(node));
        }
    }
    found.sort_by(|one, other| (one.fact, &one.of).cmp(&(other.fact, &other.of)));
    found.dedup();
    found
}

#[cfg(test)]
mod tests {
    use cairn_proto::wire::{
        DiskInfo, DiskRoom, Fact, GetStatusResponse, MasterState, MasterStatus, NodeInfo, NodeState, UnknownFact,
    };

    use super::unknown_facts;

    /// Returns the unknown facts after `change`.
    fn unknown(is_silent: bool, change: fn(&mut GetStatusResponse)) -> Vec<Fact> {
        let master = MasterStatus {
            state: MasterState::Active.into(),
            room: Some(DiskRoom::default()),
            report_age_s: Some(0),
            ..MasterStatus::default()
        };
        let node = NodeInfo { state: NodeState::Active.into(), disk: Some(DiskInfo::default()), ..NodeInfo::default() };
        let mut status = GetStatusResponse { masters: vec![master], nodes: vec![node; 2], ..Default::default() };
        change(&mut status);
        unknown_facts(&status, |_| is_silent).iter().map(UnknownFact::fact).collect()
    }

    #[test]
    fn missing_and_stale_facts_are_unknown() {
        assert_eq!(unknown(false, |_| {}), []);
        assert_eq!(unknown(true, |_| {}), [Fact::ServerReport]);
        assert_eq!(unknown(false, |it| it.masters[0].report_age_s = None), [Fact::MasterReport]);
        assert_eq!(unknown(false, |it| it.masters[0].report_age_s = Some(99)), [Fact::MasterReport]);
        assert_eq!(unknown(false, |it| it.masters[0].set_state(MasterState::Unknown)), [Fact::MasterReport]);
        assert_eq!(unknown(false, |it| it.requires_encryption = true), [Fact::Encryption]);
    }
}
