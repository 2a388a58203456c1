//! Nodes, masters and failure domains without free space.

use cairn_tests::bare_cluster::BareCluster;
use cairn_tests::host_readings::HostReadings;

use super::daemons::{MASTERS, configure, configure_node, start};
use super::operator::Operator;

/// Stores the file `filler`, after which each node uses 16.7 MiB, and restarts the nodes with `limit`.
fn fill_nodes(cluster: &mut BareCluster, limit: &str) -> Operator<'static> {
    let operator = start(cluster);
    operator.run("cairn settings set --collection-grace 1s; head -c 16M /dev/urandom >filler; cairn put filler");
    for node in ["node-1", "node-2"] {
        cluster.configure(node, "limit", limit);
        cluster.kill(node);
        cluster.start(node);
    }
    operator
}

#[test]
fn files_are_deleted_from_nearly_full_nodes() {
    let mut cluster = configure(2, "1+1");
    let operator = fill_nodes(&mut cluster, "18MiB");
    operator.wait_for("nearly_full").says("delete files");
    operator.run("cairn rm filler");
    operator.assert_healthy();
}

#[test]
fn files_are_deleted_from_full_nodes() {
    let mut cluster = configure(2, "1+1");
    let operator = fill_nodes(&mut cluster, "15MiB");
    operator.wait_for("nodes_full").says("delete files");
    operator.run("cairn rm filler");
    operator.wait_for_text("nodes_full", "the history holds 16.0 MiB").says("sooner if a writer waits");
    operator.store("later", 700_000, "");
    operator.assert_healthy();
}

#[test]
fn space_is_added_to_the_masters() {
    let readings = HostReadings::compile();
    let mut cluster = configure(2, "1+1").preloading(readings.library());
    let operator = start(&mut cluster);
    let mut set_free_bytes = |bytes| {
        for name in MASTERS {
            readings.set_free_bytes(cluster.process(name).unwrap(), bytes);
        }
    };
    set_free_bytes(Some(28 << 20));
    operator.wait_for("master_disk_low").says("add disk space");
    operator.run("cairn snapshot schedule hourly --every 1h --keep 1 --lock 1h --yes");
    let advice = operator.wait_for("snapshot_missed");
    operator.follow(&advice, "cairn snapshot schedules", &[]);
    advice.says("free or add space");
    set_free_bytes(Some(8 << 20));
    operator.wait_for("masters_full").says("add disk space");
    set_free_bytes(None);
    operator.assert_healthy();
}

#[test]
fn disk_is_added_to_a_full_rack() {
    let mut cluster = configure(3, "1+1");
    for (node, rack) in [("node-1", "rack=a"), ("node-2", "rack=a"), ("node-3", "rack=b")] {
        cluster.configure(node, "locality", rack);
    }
    cluster.configure("node-3", "limit", "4MiB");
    let operator = start(&mut cluster);
    operator.store("crowded", 8 << 20, "");
    operator.wait_for_text("poor_spread", "add disks to rack b");
    configure_node(&mut cluster, "node-4");
    cluster.configure("node-4", "locality", "rack=b");
    cluster.start("node-4");
    operator.assert_healthy();
}
