//! Goal: programs that write a file in many places, or read it meanwhile, cost about as much as `cp` and keep their
//! guarantees.

use cairn_tests::{ClusterOptions, TwoMounts, tools};

/// Calls a function of `workloads.py` on a cluster with layout 4+2.
fn run(workload: &str) {
    tools::assert_installed("ss");
    let Some(mounts) = TwoMounts::start_with(ClusterOptions::one_master()) else { return };
    let cluster = mounts.cluster();
    let pids: Vec<_> = cluster.node_names().iter().map(|name| cluster.process(name).id()).collect();
    mounts.run(&format!("node_pids = {pids:?}\n{}\n{workload}()", include_str!("scattered_writes/workloads.py")));
}

#[test]
fn s14_parallel_ranges_are_written_once() {
    run("parallel_ranges");
}

#[test]
fn s24_random_writes_send_each_changed_row_once() {
    run("random_writes");
}

#[test]
fn reads_of_uncommitted_data_fetch_each_cell_at_most_once() {
    run("uncommitted_reads");
}

#[test]
fn git_clone_transfers_its_pack_only_a_few_times() {
    tools::assert_installed("git");
    run("git_clone");
}

#[test]
fn s98_partly_written_rows_outlast_lost_nodes_conflicts_and_shutdown() {
    run("interruptions");
}

#[test]
#[ignore = "extends s14_thousand_scattered_writers_share_the_budget"]
fn s14_thousand_scattered_writers_stay_within_memory_limits() {
    run("thousand_writers");
}
