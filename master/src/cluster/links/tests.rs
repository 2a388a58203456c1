use std::collections::BTreeSet;
use std::time::Duration;

use cairn_proto::transport::LinkProber;
use cairn_proto::wire::{LinkResult, MasterState, MasterStatus, NodeInfo, NodeState};
use tokio::time::Instant;

use super::{CONFIRM_AFTER, FAULT_INTERVAL, LinkTable, MAX_AGE, PROBE_INTERVAL, Probe, Roster};

/// Returns a roster with a master on each of the first three hosts, and two nodes on each host.
fn roster(hosts: usize) -> Roster {
    let master = |host| MasterStatus {
        address: format!("h{host}:7001"),
        state: MasterState::Active.into(),
        elected: host == 0,
        ..MasterStatus::default()
    };
    let node = |number: usize| NodeInfo {
        address: format!("h{}:701{}", number / 2, number % 2),
        state: NodeState::Active.into(),
        ..NodeInfo::default()
    };
    Roster::of(&(0..hosts.min(3)).map(master).collect::<Vec<_>>(), &(0..2 * hosts).map(node).collect::<Vec<_>>())
}

fn table(hosts: usize) -> LinkTable {
    let mut table = LinkTable::default();
    table.set_roster(roster(hosts));
    table
}

/// Runs the due probes. `link` returns the result for a source's host and a target's address.
fn probe(table: &mut LinkTable, now: Instant, mut link: impl FnMut(&str, &str) -> LinkResult) -> usize {
    let probes = table.start_due(now).0;
    let count = probes.len();
    for probe in probes {
        assert!(probe.targets.len() <= LinkProber::MAX_TARGETS);
        let results = probe.targets.iter().map(|target| link(&probe.source.host, &target.address)).collect();
        table.record(probe, Some(results), now);
    }
    count
}

fn working(_: &str, _: &str) -> LinkResult {
    LinkResult::default()
}

/// Returns the hosts with unknown links, and the faulty links.
fn summary(table: &LinkTable, now: Instant) -> String {
    let evidence = table.evidence(None, now);
    let unknown = evidence.unknown.iter().map(|unknown| format!("{}?", unknown.of));
    let faults = evidence.link_faults.iter().map(|fault| format!("{}>{}", fault.host, fault.target));
    unknown.chain(faults).collect::<Vec<_>>().join(" ")
}

#[test]
fn one_host_is_never_probed() {
    let (mut table, now) = (table(1), Instant::now());
    assert_eq!((probe(&mut table, now, working), summary(&table, now).as_str()), (0, ""));
}

#[test]
fn links_are_unknown_before_a_probe_after_a_new_daemon_and_with_age() {
    let (mut table, now) = (table(2), Instant::now());
    assert_eq!(summary(&table, now), "h0? h1?");
    assert_eq!((probe(&mut table, now, working), summary(&table, now).as_str()), (2, ""));
    assert_eq!(table.start_due(now).1, PROBE_INTERVAL);
    assert_eq!(summary(&table, now + MAX_AGE), "h0? h1?");
    table.set_roster(roster(3));
    assert_eq!(summary(&table, now), "h0? h1? h2?");
    assert_eq!((probe(&mut table, now, working), summary(&table, now).as_str()), (3, ""));
}

#[test]
fn fault_is_unknown_until_it_is_confirmed_and_ends_with_its_target() {
    let cut = |host: &str, target: &str| LinkResult {
        error: if (host, target) == ("h1", "h3:7011") { "refused".to_owned() } else { String::new() },
        // Only masters need a quick link.
        round_trip_ms: if host == "h2" && target.starts_with("h1") { 3000 } else { 1 },
    };
    let (mut table, start) = (table(4), Instant::now());
    probe(&mut table, start, cut);
    assert_eq!(summary(&table, start), "h1? h2?");
    let now = start + CONFIRM_AFTER;
    assert_eq!((probe(&mut table, now, cut), summary(&table, now).as_str()), (2, "h1>h3:7011 h2>h1:7001"));
    assert_eq!(table.cut_links().collect::<Vec<_>>(), [("h1".to_owned(), "h3:7011".to_owned())]);
    table.set_roster(roster(3));
    assert_eq!(summary(&table, now), "h2>h1:7001");
    probe(&mut table, now + FAULT_INTERVAL, working);
    assert_eq!(summary(&table, now + FAULT_INTERVAL), "");
}

#[test]
fn caller_waits_for_a_current_result() {
    let (mut table, start) = (table(2), Instant::now());
    let [first, second]: [Probe; 2] = table.start_due(start).0.try_into().unwrap();
    table.record(first, Some(Vec::new()), start);
    table.record(second, None, start);
    let now = start + CONFIRM_AFTER;
    table.request_current(now);
    assert!(table.awaits_results(now));
    assert_eq!(table.evidence(Some(now), now).unknown.len(), 2);
    let first = table.start_due(now).0.remove(0);
    table.record(first, Some(Vec::new()), now + Duration::from_millis(1));
    assert!(!table.awaits_results(now));
}

#[test]
fn caller_waits_for_a_current_result_after_a_slow_probe() {
    let (mut table, start) = (table(2), Instant::now());
    for probe in table.start_due(start).0 {
        table.record(probe, Some(Vec::new()), start + CONFIRM_AFTER);
    }
    let now = start + 2 * CONFIRM_AFTER;
    table.request_current(now);
    assert_eq!((table.awaits_results(now), table.evidence(Some(now), now).unknown.len()), (true, 2));
}

#[test]
fn bounded_probes_cover_all_links_of_a_large_cluster_in_turn() {
    let (mut table, start, mut covered) = (table(50), Instant::now(), BTreeSet::new());
    for round in 0..4 {
        probe(&mut table, start + round * PROBE_INTERVAL, |host, target| {
            covered.insert((host.to_owned(), target.to_owned()));
            LinkResult::default()
        });
    }
    assert_eq!(covered.len(), 49 * 103);
}
