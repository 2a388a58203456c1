//! Separate daemons, and the steps that the advice of several problems shares.

use cairn_tests::bare_cluster::{BareCluster, DaemonMode};
use cairn_tests::status::ClusterStatus;
use cairn_tests::wait;

use super::message::Advice;
use super::operator::{DEADLINE, Operator};

pub(super) const MASTERS: [&str; 3] = ["master-1", "master-2", "master-3"];

/// Configures three masters and the nodes `node-1` and so on, without starting them.
pub(super) fn configure(nodes: u8, layout: &str) -> BareCluster {
    with_nodes(BareCluster::with_masters(3, layout, DaemonMode::Cairn), nodes)
}

/// The limits keep the health independent of how full the test's disk is.
pub(super) fn with_nodes(mut cluster: BareCluster, nodes: u8) -> BareCluster {
    for name in cluster.names() {
        cluster.configure(&name, "min_free_space", "16MiB");
    }
    for number in 1..=nodes {
        configure_node(&mut cluster, &format!("node-{number}"));
    }
    cluster
}

pub(super) fn configure_node(cluster: &mut BareCluster, name: &str) {
    cluster.add_node(name, DaemonMode::Cairn);
    cluster.configure(name, "limit", "256MiB");
}

pub(super) fn add_node(cluster: &mut BareCluster, name: &str) {
    configure_node(cluster, name);
    cluster.start(name);
    wait_active(cluster, name);
}

fn wait_active(cluster: &BareCluster, name: &str) {
    wait::until_true(&format!("{name} is active"), DEADLINE, || {
        let status = cluster.run(&["status", "--json"]);
        let is_active = |status: ClusterStatus| status.nodes.iter().any(|it| it.name == name && it.state == "active");
        status.succeeded() && is_active(status.json())
    });
}

/// Starts the daemons, and stores files.
pub(super) fn start(cluster: &mut BareCluster) -> Operator<'static> {
    cluster.start_all();
    for name in cluster.names().iter().filter(|name| name.starts_with("node")) {
        wait_active(cluster, name);
    }
    let operator = Operator::local(cluster.cairn(&[]));
    operator.store_files();
    operator
}

/// Returns a master that is not elected.
pub(super) fn follower(cluster: &BareCluster) -> String {
    let status: ClusterStatus = cluster.run(&["status", "--json"]).expect_success().json();
    status.masters.into_iter().find(|master| !master.elected && !master.raft_leader).unwrap().name
}

/// Adds a master to separate daemons, as `advice` says.
#[track_caller]
pub(crate) fn add_master(cluster: &mut BareCluster, operator: &Operator, advice: &Advice) {
    advice.says("start a master with a new id, an empty directory and the setting join");
    let address = cluster.start_joining_master();
    // The command fails until the new master responds.
    operator.run_until_success(&advice.command("cairn master add", &[("ADDRESS", &address)]));
}

#[track_caller]
pub(crate) fn grow_to_three_masters(cluster: &mut BareCluster, operator: &Operator) {
    for kind in ["single_master", "two_masters"] {
        add_master(cluster, operator, &operator.wait_for(kind));
    }
}

/// Recovers the files that are newer than the metadata, and accepts it.
#[track_caller]
pub(crate) fn accept_metadata(operator: &Operator) {
    let advice = operator.wait_for_text("older_state", "cairn orphans list");
    operator.follow(&advice, "cairn orphans list", &[]);
    operator.run_until_success("cairn orphans list 2>&1 | { ! grep 'no response'; }");
    operator.follow(&advice, "cairn orphans adopt", &[]);
    operator.follow(&advice, "cairn orphans delete", &[]);
}
