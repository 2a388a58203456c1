//! Goal: one scrub finds flipped bits anywhere on disk, and the damage is repaired from other nodes. No read returns
//! wrong data in the meantime.

use std::collections::BTreeMap;
use std::fs::{self, OpenOptions};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use cairn_tests::scale::{Scale, sized};
use cairn_tests::workload::SourceFile;
use cairn_tests::{ClusterOptions, DevCluster, tools, wait, workload};
use serde::Deserialize;

use crate::advice::Operator;

/// Time limit for repairing all damage on a busy machine.
const REPAIR_DEADLINE: Duration = Duration::from_mins(8);
/// Time limit for restarting a damaged node, which may take several starts.
const RESTART_DEADLINE: Duration = Duration::from_mins(2);
/// The nodes to damage: as many as the layout tolerates.
const DAMAGED: [&str; 2] = ["node-2", "node-5"];
/// Number of files that span a few cells, and so are too large to be stored inline.
const FILES: u64 = 16;
const FILE_BYTES: u64 = 150_000;
/// Number of files smaller than a cell.
const TINY_FILES: u64 = 24;
const TINY_FILE_BYTES: u64 = 5_000;
/// Large enough to get its own table files on every node.
const BIG_FILE_BYTES: u64 = 40 << 20;

/// Number of flips in tables chosen regardless of size, so that small tables are hit too.
const FLIPS_BY_TABLE: usize = 6;
/// A bit in the first data block of any table.
const DATA_BIT: u64 = 20 * 8;

#[derive(Debug, Deserialize)]
struct ScrubStatus {
    nodes: Vec<NodeScrub>,
}

#[derive(Debug, Deserialize)]
struct NodeScrub {
    name: String,
    state: String,
    full_passes: u64,
    found_chunks: u64,
    unrepaired_chunks: u64,
    damaged_records: String,
}

#[derive(Debug, Deserialize)]
struct HealStatus {
    pending: u64,
    rebuilt_chunks: u64,
}

/// Starts a cluster and stores the files; the quick scale has a quarter of the data.
fn cluster_with_files() -> (DevCluster, Vec<SourceFile>) {
    let cluster = DevCluster::start(ClusterOptions::one_master());
    let source = cluster.scratch_dir("source");
    let file = |name: String, size_bytes, seed| workload::random_file(&source, &name, size_bytes, seed);
    let mut files: Vec<SourceFile> = (0..sized(FILES / 4, FILES))
        .map(|number| file(format!("file-{number}"), FILE_BYTES + number, number))
        .collect();
    files.extend(
        (0..sized(TINY_FILES / 4, TINY_FILES))
            .map(|number| file(format!("tiny-{number}"), TINY_FILE_BYTES + number, 1000 + number)),
    );
    files.push(file("big".to_owned(), sized(BIG_FILE_BYTES / 4, BIG_FILE_BYTES), 99));
    for file in &files {
        cluster.run(&["put", file.path.to_str().unwrap()]).expect_success();
    }
    (cluster, files)
}

/// Restarts the nodes, which flushes their write-ahead logs to tables.
pub(super) fn flush_logs(cluster: &DevCluster, names: &[&str]) {
    for name in names {
        cluster.dev_kill(name).expect_success();
        cluster.restart_daemons(&[*name]);
    }
}

/// Waits until the tables of a running node's sealed chunks are in its database.
pub(super) fn await_ingestions(cluster: &DevCluster, node: &str) {
    let staging = cluster.data(node).join("staging");
    wait::until_true("the tables are ingested", RESTART_DEADLINE, || fs::read_dir(&staging).unwrap().next().is_none());
}

pub(super) fn tables(cluster: &DevCluster, node: &str) -> Vec<PathBuf> {
    let files = fs::read_dir(cluster.data(node).join("db")).unwrap().map(|file| file.unwrap().path());
    let mut tables: Vec<PathBuf> = files.filter(|path| path.extension().is_some_and(|it| it == "sst")).collect();
    tables.sort();
    tables
}

pub(super) fn flip(path: &Path, bit: u64) {
    let file = OpenOptions::new().read(true).write(true).open(path).unwrap();
    let mut byte = [0];
    file.read_exact_at(&mut byte, bit / 8).unwrap();
    file.write_all_at(&[byte[0] ^ 1 << (bit % 8)], bit / 8).unwrap();
}

/// Flips random bits in the nodes' tables: [`FLIPS_BY_TABLE`] chosen uniformly by table, and `count` uniformly by bit.
fn flip_bits(cluster: &DevCluster, nodes: &[&str], count: u32) {
    let tables: Vec<(PathBuf, u64)> = nodes
        .iter()
        .flat_map(|node| tables(cluster, node))
        .map(|path| (path.clone(), fs::metadata(&path).unwrap().len() * 8))
        .collect();
    let bits: u64 = tables.iter().map(|(_, bits)| bits).sum();
    let numbers = workload::random_bytes(7, (FLIPS_BY_TABLE + count as usize) * 8);
    for (flipped, number) in numbers.as_chunks::<8>().0.iter().enumerate() {
        let number = u64::from_le_bytes(*number);
        if flipped < FLIPS_BY_TABLE {
            let (path, bits) = &tables[(number >> 48) as usize % tables.len()];
            flip(path, number % bits);
            continue;
        }
        let mut bit = number % bits;
        let (path, _) = tables
            .iter()
            .find(|(_, bits)| {
                let here = bit < *bits;
                bit -= if here { 0 } else { *bits };
                here
            })
            .unwrap();
        flip(path, bit);
    }
}

fn scrub_status(cluster: &DevCluster) -> Vec<NodeScrub> {
    cluster.run(&["scrub", "status", "--json"]).expect_success().json::<ScrubStatus>().nodes
}

fn has_exited(cluster: &DevCluster, name: &str) -> bool {
    cluster.daemons().iter().any(|daemon| daemon.name == name && daemon.pid.is_none())
}

fn remove_database(cluster: &DevCluster, name: &str) {
    fs::remove_dir_all(cluster.data(name).join("db")).unwrap();
}

/// Tries once to start a node, and removes its database if the node advises that. Panics if the start fails for a
/// reason that `node/DESIGN.md` does not allow.
fn try_start(cluster: &DevCluster, name: &str) {
    let log_before = cluster.log(name).len();
    let response = cluster.dev_start(name);
    if response.succeeded() {
        return;
    }
    let output = format!("{}{}", response.stderr, &cluster.log(name)[log_before..]);
    println!("{name} did not start: {output}");
    // `cairn dev start` may quote the log of an earlier process, so only the new lines are checked.
    let log = &cluster.log(name)[log_before..];
    if log.contains("both mirrors of the records are damaged") {
        assert!(log.contains("move the directory aside"), "{output}");
        remove_database(cluster, name);
    } else {
        assert!(log.contains("a database table is damaged"), "{output}");
    }
}

/// Restarts a node until it accepts a scrub. The node exits again if a compaction finds further damage.
fn restart_and_scrub(cluster: &DevCluster, name: &str) {
    println!("restarting {name}");
    wait::until_true(&format!("{name} has started a scrub"), RESTART_DEADLINE, || {
        if has_exited(cluster, name) {
            try_start(cluster, name);
        }
        cluster.run(&["scrub", "start", name]).succeeded()
    });
}

/// Follows a node's advice for damaged metadata records, or restarts the node if it has exited. Returns true if either
/// was necessary.
fn follow_advice(cluster: &DevCluster, node: &NodeScrub) -> bool {
    if !has_exited(cluster, &node.name) {
        if node.damaged_records.is_empty() {
            return false;
        }
        println!("{}: {}", node.name, node.damaged_records);
        assert!(node.damaged_records.contains("move its `db` directory aside"), "{}", node.damaged_records);
        cluster.kill(&node.name);
        remove_database(cluster, &node.name);
    }
    restart_and_scrub(cluster, &node.name);
    true
}

/// Scrubs all nodes and waits for the repairs. Returns the number of damaged chunks found since the nodes started, and
/// whether a node was restarted, which resets its count.
fn scrub(cluster: &DevCluster, meanwhile: impl Fn()) -> (u64, bool) {
    let mut advised = false;
    let before: BTreeMap<String, u64> =
        scrub_status(cluster).into_iter().map(|node| (node.name, node.full_passes)).collect();
    cluster.run(&["scrub", "start"]).expect_success();
    meanwhile();
    let found = wait::until("the scrub and its repairs are finished", REPAIR_DEADLINE, || {
        let nodes = scrub_status(cluster);
        if nodes.iter().any(|node| follow_advice(cluster, node)) {
            // The status is from before the restart.
            advised = true;
            return None;
        }
        let heal: HealStatus = cluster.run(&["heal", "status", "--json"]).expect_success().json();
        // A restarted node counts its passes from zero.
        let has_passed = |node: &NodeScrub| node.full_passes > 0 && node.full_passes != before[&node.name];
        let is_done = |node: &NodeScrub| node.state == "waiting" && has_passed(node) && node.unrepaired_chunks == 0;
        (heal.pending == 0 && nodes.iter().all(is_done)).then(|| nodes.iter().map(|node| node.found_chunks).sum())
    });
    (found, advised)
}

fn await_failing_scrub(cluster: &DevCluster, name: &str) {
    let problem = format!("nodes that cannot verify their data: {name};");
    wait::until_true("the cluster is not ready because of the node", RESTART_DEADLINE, || {
        let ready = cluster.run(&["ready", "--redundant"]);
        !ready.succeeded() && cluster.run(&["status"]).text().contains(&problem)
    });
}

fn assert_all_readable(cluster: &DevCluster, files: &[SourceFile]) {
    for file in files {
        tools::assert_get_matches(cluster, file);
    }
}

#[test]
#[ignore = "extends node_heals_a_flipped_bit_among_small_files_and_a_bad_sector_in_its_log"]
fn one_scrub_finds_and_repairs_bit_flips_on_two_nodes() {
    let (cluster, files) = cluster_with_files();
    flush_logs(&cluster, &DAMAGED);
    flip_bits(&cluster, &DAMAGED, Scale::from_environment().bit_flips);
    let (found, advised) = scrub(&cluster, || assert_all_readable(&cluster, &files));
    println!("{found} chunks were damaged");
    assert!(found > 0 || advised);
    assert_all_readable(&cluster, &files);
    assert_eq!(scrub(&cluster, || ()), (found, false), "a second scrub found more damage");
    flush_logs(&cluster, &DAMAGED);
    // With two other nodes down, reads depend on the repaired chunks.
    for name in ["node-1", "node-3"] {
        cluster.kill(name);
    }
    assert_all_readable(&cluster, &files);
}

#[test]
#[ignore = "extends node_heals_a_flipped_bit_among_small_files_and_a_bad_sector_in_its_log"]
fn scrub_repairs_deleted_tables_before_the_cluster_is_ready_for_a_restart() {
    let (cluster, files) = cluster_with_files();
    // A scrub flushes the logs and opens every table, so the nodes can still read the deleted ones.
    scrub(&cluster, || ());
    for name in DAMAGED {
        // A table's properties name its family.
        let has_cells = |table: &PathBuf| {
            !fs::read(table).unwrap().windows(6).any(|window| window == b"chunks" || window == b"system")
        };
        let cell_tables: Vec<PathBuf> = tables(&cluster, name).into_iter().filter(has_cells).collect();
        assert!(cell_tables.len() >= 2, "{name} needs tables of logged and of bulk cells: {cell_tables:?}");
        for table in cell_tables {
            fs::remove_file(table).unwrap();
        }
    }
    let (_, restarted) = scrub(&cluster, || ());
    assert!(!restarted);
    cluster.run(&["ready", "--wait", "--redundant", "--timeout", "50s"]).expect_success();
    flush_logs(&cluster, &DAMAGED);
    // With two other nodes down, reads depend on the repaired chunks.
    for name in ["node-1", "node-3"] {
        cluster.kill(name);
    }
    assert_all_readable(&cluster, &files);
}

#[test]
fn status_lists_a_file_with_too_many_corrupt_cells_in_one_row() {
    let cluster = DevCluster::start(ClusterOptions::one_master());
    let file = workload::random_file(&cluster.scratch_dir("source"), "rotten", 4 << 20, 1);
    cluster.run(&["put", file.path.to_str().unwrap()]).expect_success();
    for node in ["node-1", "node-2", "node-3"] {
        await_ingestions(&cluster, node);
        let largest = tables(&cluster, node).into_iter().max_by_key(|table| fs::metadata(table).unwrap().len());
        // This bit is in the second cell of the chunk.
        flip(&largest.unwrap(), 100_000 * 8);
    }
    cluster.run(&["scrub", "start"]).expect_success();
    wait::until_true("the status lists the file as lost", RESTART_DEADLINE, || {
        cluster.run(&["status", "--json"]).json::<serde_json::Value>()["lost_keys"] == serde_json::json!(["rotten"])
    });
}

#[test]
#[ignore = "extends node_with_damaged_manifest_refuses_to_start_and_its_chunks_are_rebuilt"]
fn running_node_reports_lost_records_although_a_bulk_table_is_damaged_too() {
    let cluster = DevCluster::start(ClusterOptions::one_master());
    let file = workload::random_file(&cluster.scratch_dir("source"), "file", 4 << 20, 1);
    cluster.run(&["put", file.path.to_str().unwrap()]).expect_success();
    // A scrub flushes the records to tables.
    scrub(&cluster, || ());
    let [name, _] = DAMAGED;
    for table in tables(&cluster, name) {
        let bytes = fs::read(&table).unwrap();
        // A table's properties name its family.
        if bytes.len() >= 1 << 20 || bytes.windows(6).any(|window| window == b"chunks") {
            flip(&table, DATA_BIT);
        }
    }
    cluster.run(&["scrub", "start", name]).expect_success();
    let node = wait::until("the node reports its records", RESTART_DEADLINE, || {
        scrub_status(&cluster).into_iter().find(|node| !node.damaged_records.is_empty())
    });
    await_failing_scrub(&cluster, name);
    assert!(follow_advice(&cluster, &node));
    cluster.run(&["ready", "--wait", "--redundant", "--timeout", "50s"]).expect_success();
    tools::assert_get_matches(&cluster, &file);
}

#[test]
fn health_is_degraded_while_the_database_of_a_running_node_could_not_be_reopened() {
    let cluster = DevCluster::start(ClusterOptions::small().masters(3));
    let operator = Operator::local(cluster.cairn(&[]));
    operator.store_files();
    let [name, _] = DAMAGED;
    let current = cluster.data(name).join("db/CURRENT");
    flip(&current, 0);
    cluster.run(&["scrub", "start", name]).expect_success();
    await_failing_scrub(&cluster, name);
    let advice = operator.follow(&operator.wait_for("scrub_failing"), "cairn scrub status", &[]);
    advice.says(&format!("{name}: the last scrub pass failed; check the disk, and restart the node"));
    flip(&current, 0);
    flush_logs(&cluster, &[name]);
    operator.assert_healthy();
}

#[test]
#[ignore = "extends node_with_damaged_manifest_refuses_to_start_and_its_chunks_are_rebuilt"]
fn node_with_both_record_mirrors_damaged_is_rebuilt_after_following_its_advice() {
    let (cluster, files) = cluster_with_files();
    let [name, _] = DAMAGED;
    flush_logs(&cluster, &[name]);
    cluster.dev_kill(name).expect_success();
    for table in tables(&cluster, name) {
        flip(&table, DATA_BIT);
    }
    restart_and_scrub(&cluster, name);
    assert!(cluster.log(name).contains("both mirrors of the records are damaged"));
    scrub(&cluster, || ());
    assert_all_readable(&cluster, &files);
}

#[test]
fn node_with_damaged_manifest_refuses_to_start_and_its_chunks_are_rebuilt() {
    let cluster = DevCluster::start(ClusterOptions::one_master().nodes(7));
    let source = cluster.scratch_dir("source");
    let files: Vec<SourceFile> = (0..sized(10, 20))
        .map(|number| workload::random_file(&source, &format!("file-{number}"), FILE_BYTES + number, number))
        .collect();
    for file in &files {
        cluster.run(&["put", file.path.to_str().unwrap()]).expect_success();
    }
    cluster.run(&["settings", "set", "--repair-grace", "1s"]).expect_success();
    cluster.dev_kill("node-4").expect_success();
    let database = cluster.data("node-4").join("db");
    let current = fs::read_to_string(database.join("CURRENT")).unwrap();
    let manifest = database.join(current.trim_end());
    let half = |path: &Path| fs::metadata(path).unwrap().len() * 4;
    for damaged in [&manifest, &database.join("CURRENT")] {
        flip(damaged, half(damaged));
        let log_before = cluster.log("node-4").len();
        let response = cluster.dev_start("node-4").expect_failure();
        let output = format!("{}{}", response.stderr, &cluster.log("node-4")[log_before..]);
        assert!(output.contains("aside and restart the node"), "the error lacks the next step: {output}");
        flip(damaged, half(damaged));
    }
    flip(&manifest, half(&manifest));
    wait::until_true("the node's chunks are rebuilt on other nodes", REPAIR_DEADLINE, || {
        let status: serde_json::Value = cluster.run(&["status", "--json"]).expect_success().json();
        let heal: HealStatus = cluster.run(&["heal", "status", "--json"]).expect_success().json();
        let whole = status["redundancy"]["2"].as_u64() == Some(files.len() as u64);
        heal.rebuilt_chunks > 0 && whole && status["pending_repairs"].as_u64() == Some(0) && heal.pending == 0
    });
    assert_all_readable(&cluster, &files);
}
