//! Goal: transfers over a slow link complete, and no healthy node is treated as failed.

use std::process::Command;

use cairn_tests::private_network::in_private_network;
use cairn_tests::tools::{self, BULK_DEADLINE};
use cairn_tests::{COMMAND_DEADLINE, ClusterOptions, CommandOutput, DevCluster, fuse, workload};

/// Sending this file and its code chunks takes 36 s; the failure detector allows 20 s without progress.
const FILE_BYTES: u64 = 12_000_000;
/// Command that throttles all traffic in the test's network and sets a typical MTU.
const THROTTLE: &str = "ip link set lo mtu 1500 && tc qdisc add dev lo root tbf rate 4mbit burst 32k latency 400ms";

fn throttle() {
    CommandOutput::run(Command::new("sh").args(["-c", THROTTLE]), COMMAND_DEADLINE).expect_success();
}

#[test]
#[ignore = "extends node_with_slow_syncs_is_avoided_until_it_recovers"]
fn put_over_a_slow_link_loses_no_node() {
    tools::assert_installed("tc");
    in_private_network(|| {
        let cluster = DevCluster::start(ClusterOptions::one_master());
        let file = workload::random_file(&cluster.scratch_dir("source"), "file", FILE_BYTES, 1);
        throttle();
        let put = CommandOutput::run(&mut cluster.cairn(&["put", file.path.to_str().unwrap(), "file"]), BULK_DEADLINE);
        assert_eq!(put.expect_success().stderr, "");
        let stat = cluster.run(&["stat", "--json", "file"]).expect_success().text();
        assert_eq!(stat.matches("\"ok\"").count(), 6, "{stat}");
    });
}

#[test]
#[ignore = "extends s42_queued_requests_time_out_while_a_transfer_continues"]
fn s42_reads_that_share_a_slow_link_outlast_the_deadline() {
    // Each reader sends one request, and together they take longer than the deadline of 30 s.
    const READERS: u64 = 18;
    if !fuse::is_usable() {
        return;
    }
    tools::assert_installed("tc");
    in_private_network(|| {
        let cluster = DevCluster::start(ClusterOptions::one_master().mounted());
        let file = workload::random_file(&cluster.scratch_dir("source"), "file", 1 << 20, 1);
        let source = file.path.to_str().unwrap();
        for number in 1..=READERS {
            cluster.run(&["put", source, &number.to_string()]).expect_success();
        }
        throttle();
        let read = format!("dd if=$0 iflag=direct bs=1M status=none | cmp - \"{source}\"");
        let script = format!("seq {READERS} | xargs -P {READERS} -n 1 sh -c '{read}'");
        tools::shell(&script, &cluster.mount_path(), BULK_DEADLINE).expect_success();
        let log = cluster.log("mount");
        assert!(!log.is_empty() && !log.contains("cannot read cells from a node"), "{log}");
    });
}
