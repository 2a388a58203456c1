//! The loss of most or all masters.

use std::fs;

use cairn_proto::transport::ReservedAddress;
use cairn_tests::bare_cluster::BareCluster;
use cairn_tests::{http, wait};

use super::daemons::{MASTERS, accept_metadata, configure, grow_to_three_masters, start};
use super::message::Advice;
use super::operator::DEADLINE;

#[test]
fn restored_metadata_is_accepted_with_the_newer_files() {
    let mut cluster = configure(2, "1+1");
    let operator = start(&mut cluster);
    operator.run("cairn master backup backup");
    operator.store("newer", 700_000, "");
    for name in MASTERS {
        cluster.kill(name);
        fs::remove_dir_all(cluster.data(name)).unwrap();
    }
    operator.run("cairn master restore --config master-1.toml backup");
    cluster.start("master-1");
    accept_metadata(&operator);
    grow_to_three_masters(&mut cluster, &operator);
    operator.assert_healthy();
}

#[test]
fn lost_majority_is_started_or_recovered() {
    let mut cluster = configure(3, "1+2");
    // Without an elected master, only the status page has a verdict.
    let held = ReservedAddress::on_loopback().unwrap();
    let page = held.address().to_string();
    cluster.configure("master-1", "http", page.as_str());
    let operator = start(&mut cluster);
    let lose_majority = |cluster: &mut BareCluster| {
        cluster.kill("master-2");
        cluster.kill("master-3");
        wait::until("the page shows that no master is elected", DEADLINE, || {
            Advice::of(&serde_json::from_str(&http::get(&page, "/status")?.body).ok()?, "no_master")
        })
    };
    lose_majority(&mut cluster).says("start or reconnect a majority");
    cluster.start_all();
    operator.assert_healthy();

    let advice = lose_majority(&mut cluster);
    advice.says("stop a survivor");
    cluster.kill("master-1");
    let recover = advice.command("cairn master recover", &[("FILE", "master-1.toml")]);
    operator.run(&recover).says("repeat this command with --yes");
    operator.run(&format!("{recover} --yes")).says("Start master-1");
    // A node that misses the acceptance of the metadata may hold files that nobody has reviewed.
    cluster.kill("node-1");
    cluster.start("master-1");
    operator.wait_for("older_state");
    operator.run_until_success("cairn orphans delete --yes --force");
    let advice = operator.wait_for_text("recovery_unfinished", "may be on node-1");
    advice.says("Start those nodes");
    cluster.start("node-1");
    operator.run_until_success("cairn node list | grep 'node-1 .* active'");
    for command in ["cairn orphans list", "cairn orphans adopt", "cairn orphans delete"] {
        operator.follow(&advice, command, &[]);
    }
    grow_to_three_masters(&mut cluster, &operator);
    operator.assert_healthy();
}
