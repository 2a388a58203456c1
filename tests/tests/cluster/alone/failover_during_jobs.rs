//! Goal: killing the elected master at any point of repair or garbage collection loses no data and leaks no chunks.

use std::fs;
use std::time::Duration;

use cairn_tests::churn::Churn;
use cairn_tests::scale::Scale;
use cairn_tests::workload::SourceFile;
use cairn_tests::{ClusterOptions, DevCluster, tools, wait, workload};
use rand::RngExt;

const FILES: u64 = 12;
const FILE_BYTES: u64 = 400_000;
/// Number of background writers, which create and delete blobs.
const WRITERS: u64 = 4;
const LOAD_BYTES: usize = 100_000;
/// Maximum number of blobs written between two kills, which takes up to a few seconds.
const MAX_BLOBS_BETWEEN_KILLS: u64 = 150;
/// Number of kills between two node wipes. Regular wipes keep the repair job busy.
const KILLS_PER_LOSS: u32 = 3;
/// Time allowed for repair and garbage collection to finish after the last kill.
const CLEAN_DEADLINE: Duration = Duration::from_mins(5);

fn put_files(cluster: &DevCluster) -> Vec<SourceFile> {
    let source = cluster.scratch_dir("source");
    let file = |number| workload::random_file(&source, &format!("file-{number}"), FILE_BYTES + number, number);
    let files: Vec<SourceFile> = (0..FILES).map(file).collect();
    for file in &files {
        cluster.run(&["put", file.path.to_str().unwrap()]).expect_success();
    }
    files
}

fn wipe_chunks(cluster: &DevCluster, name: &str) {
    cluster.kill(name);
    // The node keeps its identity and loses only its chunks.
    fs::remove_dir_all(cluster.data(name).join("db")).unwrap();
    cluster.dev_start(name).expect_success();
}

fn has_full_redundancy(cluster: &DevCluster) -> bool {
    let response = cluster.run(&["status", "--json"]);
    response.succeeded() && {
        let status = response.json::<cairn_tests::status::ClusterStatus>();
        status.pending_repairs == 0 && status.redundancy.iter().all(|(spare, blobs)| spare == "2" || *blobs == 0)
    }
}

#[test]
#[ignore = "extends dead_node_chunks_are_rebuilt_and_stale_copies_deleted"]
fn failover_during_repair_loses_and_leaks_nothing() {
    let cluster = DevCluster::start(ClusterOptions::default().nodes(7)).without_history();
    let files = put_files(&cluster);
    let load = Churn::start(cluster.addresses(), WRITERS, LOAD_BYTES);
    for kill in 0..Scale::from_environment().master_kills {
        if kill % KILLS_PER_LOSS == 0 {
            // Waits for the previous repair, because three lost chunks would exceed the layout's redundancy.
            wait::until_true("redundancy is restored", CLEAN_DEADLINE, || has_full_redundancy(&cluster));
            let number = 1 + kill / KILLS_PER_LOSS % 7;
            wipe_chunks(&cluster, &format!("node-{number}"));
        }
        load.wait_written(rand::rng().random_range(1..MAX_BLOBS_BETWEEN_KILLS));
        let elected = cluster.elected();
        cluster.kill(&elected);
        cluster.dev_start(&elected).expect_success();
    }
    load.stop();
    wait::until_true("redundancy is restored", CLEAN_DEADLINE, || has_full_redundancy(&cluster));
    cluster.wait_clean(CLEAN_DEADLINE);
    for file in &files {
        tools::assert_get_matches(&cluster, file);
    }
}
