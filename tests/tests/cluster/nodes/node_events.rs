//! Goal: a node's event history survives the failure of the master that recorded it.

use std::time::Duration;

use cairn_tests::{ClusterOptions, DevCluster, wait};
use serde::Deserialize;

/// Time allowed for a node's death to appear in its events: 5 s plus a few heartbeats.
const EVENT_DEADLINE: Duration = Duration::from_secs(15);

#[derive(Debug, Deserialize)]
struct Event {
    at_ms: u64,
    what: String,
    detail: String,
}

fn events(cluster: &DevCluster, node: &str) -> Vec<Event> {
    cluster.run(&["node", "events", node, "--json"]).expect_success().json()
}

/// Waits until the node's events are exactly `expected`, and returns them.
fn wait_for_events(cluster: &DevCluster, node: &str, expected: &[&str]) -> Vec<Event> {
    let mut last = Vec::new();
    let recorded = wait::within(EVENT_DEADLINE, || {
        last = events(cluster, node);
        (event_kinds(&last) == expected).then_some(())
    });
    assert!(recorded.is_some(), "expected {expected:?} within {EVENT_DEADLINE:?}, found {last:?}");
    last
}

fn event_kinds(events: &[Event]) -> Vec<&str> {
    events.iter().map(|event| event.what.as_str()).collect()
}

#[test]
fn node_events_survive_master_failover() {
    let cluster = DevCluster::start(ClusterOptions::default().nodes(3).layout("2+1"));
    cluster.kill("node-2");
    wait_for_events(&cluster, "node-2", &["joined", "missed", "dead"]);
    let elected = cluster.elected();
    cluster.kill(&elected);
    cluster.restart_daemons(&[&elected, "node-2"]);
    let recorded = wait_for_events(&cluster, "node-2", &["joined", "missed", "dead", "back"]);

    assert!(recorded.is_sorted_by_key(|event| event.at_ms) && recorded[0].at_ms > 0, "{recorded:?}");
    assert!(recorded[0].detail.contains("127.0.0.1:"), "{recorded:?}");
    assert_eq!(event_kinds(&events(&cluster, "node-1"))[0], "joined");
    let shown = cluster.run(&["node", "events", "node-2"]).expect_success();
    let shown = String::from_utf8(shown.stdout).unwrap();
    assert!(shown.contains("TIME") && shown.contains("no response within the node_dead timeout"), "{shown}");
    let unknown = cluster.run(&["node", "events", "node-9"]);
    assert_eq!(unknown.code(), Some(3), "{unknown}");
}
