//! Finds the facts about responding daemons that are missing or out of date. A daemon that is down is reported as such.

use cairn_proto::wire::{Encryption, Fact, GetStatusResponse, MasterState, NodeInfo, UnknownFact};

use crate::cluster::plan::ServerDisk;
use crate::store::REPORT_LIFETIME;

/// The first minor versions whose masters report their clocks, whose daemons report their encryption, and whose servers
/// report their hosts.
const CLOCKS_SINCE: u32 = 5;
const ENCRYPTION_SINCE: u32 = 5;
const SERVER_REPORTS_SINCE: u32 = 6;
/// Age up to which the probe of a disk that may sleep counts as current. Nodes probe every 2 s while that is requested.
const CURRENT_PROBE_AGE_S: u64 = 3;

/// Returns the nodes whose disks may be asleep, and have not just proved to work.
pub(crate) fn unprobed_disks(status: &GetStatusResponse) -> impl Iterator<Item = UnknownFact> {
    let is_unprobed = |node: &&NodeInfo| node.disk_probe_age_s.is_some_and(|age_s| age_s > CURRENT_PROBE_AGE_S);
    status.nodes.iter().filter(|node| node.is_responding()).filter(is_unprobed).map(|node| UnknownFact {
        fact: Fact::SleepingDisk.into(),
        of: node.name.clone(),
        is_earlier_release: false,
    })
}

/// Returns the unknown facts of `status`. `is_silent` returns whether the report of a server is overdue.
pub(crate) fn unknown_facts(status: &GetStatusResponse, is_silent: impl Fn(&str) -> bool) -> Vec<UnknownFact> {
    let mut found = Vec::new();
    let mut add = |fact: Fact, of: &str, is_earlier_release| {
        found.push(UnknownFact { fact: fact.into(), of: of.to_owned(), is_earlier_release });
    };
    let lacks_encryption = |found| status.requires_encryption && found == Encryption::Unspecified;
    for master in status.masters.iter().filter(|master| master.state() != MasterState::Unreachable) {
        let is_current = master.report_age_s.is_some_and(|age_s| age_s < REPORT_LIFETIME.as_secs());
        if !is_current || master.state() == MasterState::Unknown {
            add(Fact::MasterReport, &master.name, false);
            continue;
        }
        if master.room.is_none() {
            add(Fact::MasterReport, &master.name, true);
        }
        if predates(&master.program, CLOCKS_SINCE) {
            add(Fact::Clock, &master.name, true);
        }
        if lacks_encryption(master.encryption()) {
            add(Fact::Encryption, &master.name, predates(&master.program, ENCRYPTION_SINCE));
        }
    }
    for node in status.nodes.iter().filter(|node| node.is_responding()) {
        if lacks_encryption(node.encryption()) {
            add(Fact::Encryption, &node.name, predates(&node.program, ENCRYPTION_SINCE));
        }
        let Some(ServerDisk { host, .. }) = ServerDisk::of(node) else { continue };
        // A separately run node may have the name and label of a server's, but never has a disk.
        let is_earlier_release = node.disk.is_none() && predates(&node.program, SERVER_REPORTS_SINCE);
        if is_earlier_release || (node.disk.is_some() && is_silent(host)) {
            add(Fact::ServerReport, host, is_earlier_release);
        }
    }
    found.sort_by(|one, other| (one.fact, &one.of).cmp(&(other.fact, &other.of)));
    found.dedup();
    found
}

/// Returns true if `version` is earlier than 0.`minor`. The first release reports no version.
fn predates(version: &str, minor: u32) -> bool {
    let own = version.strip_prefix("0.").and_then(|rest| rest.split('.').next()?.parse::<u32>().ok());
    version.is_empty() || own.is_some_and(|own| own < minor)
}

#[cfg(test)]
mod tests {
    use cairn_proto::wire::{
        DiskInfo, DiskRoom, Fact, GetStatusResponse, MasterState, MasterStatus, NodeInfo, NodeState,
    };

    use super::unknown_facts;

    /// Returns the unknown facts after `change`, each with whether an earlier release is the cause.
    fn unknown(is_silent: bool, change: fn(&mut GetStatusResponse)) -> Vec<(Fact, bool)> {
        let master = MasterStatus {
            state: MasterState::Active.into(),
            room: Some(DiskRoom::default()),
            program: "0.10.0".to_owned(),
            report_age_s: Some(0),
            ..MasterStatus::default()
        };
        let node = NodeInfo {
            state: NodeState::Active.into(),
            program: "0.7.0+abc".to_owned(),
            disk: Some(DiskInfo::default()),
            ..NodeInfo::default()
        };
        let mut status = GetStatusResponse { masters: vec![master], nodes: vec![node; 2], ..Default::default() };
        change(&mut status);
        unknown_facts(&status, |_| is_silent).iter().map(|it| (it.fact(), it.is_earlier_release)).collect()
    }

    #[test]
    fn missing_and_stale_facts_are_unknown() {
        assert_eq!(unknown(false, |_| {}), []);
        assert_eq!(unknown(true, |_| {}), [(Fact::ServerReport, false)]);
        assert_eq!(unknown(false, |it| it.masters[0].report_age_s = None), [(Fact::MasterReport, false)]);
        assert_eq!(unknown(false, |it| it.masters[0].report_age_s = Some(99)), [(Fact::MasterReport, false)]);
        assert_eq!(unknown(false, |it| it.masters[0].set_state(MasterState::Unknown)), [(Fact::MasterReport, false)]);
        assert_eq!(unknown(false, |it| it.requires_encryption = true), [(Fact::Encryption, false)]);
    }

    #[test]
    fn facts_that_a_release_lacks_are_marked() {
        assert_eq!(unknown(false, |it| it.masters[0].program = "0.4.0+abc".to_owned()), [(Fact::Clock, true)]);
        assert_eq!(unknown(false, |it| it.masters[0].room = None), [(Fact::MasterReport, true)]);
    }
}
