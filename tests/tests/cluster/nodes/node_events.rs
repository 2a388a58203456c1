//! Goal: a node's event history survives the failure of the master that recorded it.

use cairn_tests::{COMMAND_DEADLINE, ClusterOptions, DevCluster, wait};
use serde::Deserialize;

#[derive(Debug, PartialEq, Deserialize)]
struct Event {
    at_ms: u64,
    what: String,
    detail: String,
}

fn events(cluster: &DevCluster, node: &str) -> Vec<Event> {
    cluster.run(&["node", "events", node, "--json"]).expect_success().json()
}

/// Waits until the node's events include `expected` in order, and returns them. A busy machine adds others.
fn wait_for_events(cluster: &DevCluster, node: &str, expected: &[&str]) -> Vec<Event> {
    let mut last = Vec::new();
    let recorded = wait::within(COMMAND_DEADLINE, || {
        last = events(cluster, node);
        let mut events = last.iter();
        expected.iter().all(|kind| events.any(|event| event.what == *kind)).then_some(())
    });
    assert!(recorded.is_some(), "expected {expected:?} within {COMMAND_DEADLINE:?}, found {last:?}");
    last
}

#[test]
fn node_events_survive_master_failover() {
    let cluster = DevCluster::start(ClusterOptions::default().nodes(3).layout("2+1"));
    cluster.kill("node-2");
    let before = wait_for_events(&cluster, "node-2", &["joined", "missed", "dead"]);
    let elected = cluster.elected();
    cluster.kill(&elected);
    cluster.restart_daemons(&[&elected, "node-2"]);
    let recorded = wait_for_events(&cluster, "node-2", &["joined", "missed", "dead", "back"]);

    assert!(recorded.starts_with(&before), "{before:?} became {recorded:?}");
    assert!(recorded.is_sorted_by_key(|event| event.at_ms) && recorded[0].at_ms > 0, "{recorded:?}");
    assert!(recorded[0].detail.contains("127.0.0.1:"), "{recorded:?}");
    assert_eq!(events(&cluster, "node-1")[0].what, "joined");
    let shown = cluster.run(&["node", "events", "node-2"]).expect_success();
    let shown = String::from_utf8(shown.stdout).unwrap();
    assert!(shown.contains("TIME") && shown.contains("no response within the node_dead timeout"), "{shown}");
    let unknown = cluster.run(&["node", "events", "node-9"]);
    assert_eq!(unknown.code(), Some(3), "{unknown}");
}
