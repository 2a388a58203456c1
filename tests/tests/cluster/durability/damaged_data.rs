//! Goal: a flipped bit on disk is detected, reported and survived, and a daemon refuses to start on a damaged or
//! foreign data directory.

use std::collections::BTreeSet;
use std::fs::{self, OpenOptions};
use std::io::BufRead;
use std::os::unix::fs::{FileExt, symlink};
use std::path::{Path, PathBuf};
use std::time::Duration;

use cairn_tests::bare_cluster::{BareCluster, DaemonMode};
use cairn_tests::blob_load::BlobLoad;
use cairn_tests::{COMMAND_DEADLINE, ClusterOptions, DevCluster, tools, wait, workload};

use super::bit_rot::await_ingestions;

/// Large enough to get its own table files on each node with layout 2+1.
pub(super) const FILE_BYTES: u64 = 64 << 20;
/// Offset of a row whose cells are in those tables.
const ROW_START: u64 = 40 << 20;
/// Number of bytes that identify the first cell of that row.
const SIGNATURE_BYTES: usize = 64;
/// Offset of the flipped bit from the signature, within the same cell.
const FLIPPED_OFFSET: u64 = 1000;
/// Number of files whose chunks are only in the nodes' write-ahead logs.
const LOGGED_FILES: u64 = 20;
const LOGGED_FILE_BYTES: u64 = 200_000;
/// Time limit for rebuilding a restarted node's lost chunks on a busy machine.
const REPAIR_DEADLINE: Duration = Duration::from_mins(2);

#[test]
fn corrupt_cell_is_logged_and_read_succeeds() {
    let cluster = DevCluster::start(ClusterOptions::small());
    let file = workload::random_file(&cluster.scratch_dir("source"), "file", FILE_BYTES, 1);
    cluster.run(&["put", file.path.to_str().unwrap(), "file"]).expect_success();
    let node = damage_unread_cell(&cluster, &file.path);
    let log_before = cluster.log(&node).len();
    tools::assert_get_matches(&cluster, &file);

    let output = wait::until("the node logs the corrupt cell", COMMAND_DEADLINE, || {
        let output = cluster.log(&node)[log_before..].to_owned();
        output.lines().find(|line| line.contains("corrupt")).map(ToOwned::to_owned)
    });
    let segment = segment_of(&cluster, "file");
    assert!(output.contains(&segment), "the log line lacks segment {segment}: {output}");
    assert!(output.contains("stripe") && output.contains("row"), "the log line lacks the stripe or row: {output}");
}

#[test]
#[ignore = "extends node_heals_a_flipped_bit_among_small_files_and_a_bad_sector_in_its_log"]
fn chunks_lost_to_a_corrupt_write_ahead_log_are_rebuilt() {
    let cluster = DevCluster::start(ClusterOptions::one_master());
    let source = cluster.scratch_dir("source");
    let files: Vec<_> = (0..LOGGED_FILES)
        .map(|number| workload::random_file(&source, &format!("file-{number}"), LOGGED_FILE_BYTES, number))
        .collect();
    for file in &files {
        cluster.run(&["put", file.path.to_str().unwrap()]).expect_success();
    }
    cluster.dev_kill("node-2").expect_success();
    let in_log = files_below(&cluster.data("node-2").join("db")).into_iter();
    let in_log = in_log.filter(|path| path.extension().is_some_and(|extension| extension == "log"));
    let length = |path: &PathBuf| fs::metadata(path).unwrap().len();
    let log = in_log.max_by_key(length).expect("RocksDB has a log");
    assert!(length(&log) > LOGGED_FILES * LOGGED_FILE_BYTES / 8, "the log has only {} bytes", length(&log));
    flip_bit(&log, length(&log) / 2);
    let log_before = cluster.log("node-2").len();
    cluster.restart_daemons(&["node-2"]);
    let output = cluster.log("node-2")[log_before..].to_owned();
    assert!(output.contains("the end of the log cannot be read"), "the node did not log the loss: {output}");

    wait::until_true("the lost chunks are rebuilt", REPAIR_DEADLINE, || {
        let heal: serde_json::Value = cluster.run(&["heal", "status", "--json"]).expect_success().json();
        heal["rebuilt_chunks"].as_u64() > Some(0) && cluster.run(&["fsck"]).succeeded()
    });
    // With two other nodes down, every read needs the chunk on node-2.
    for name in ["node-1", "node-3"] {
        cluster.kill(name);
    }
    for file in &files {
        tools::assert_get_matches(&cluster, file);
    }
}

fn segment_of(cluster: &DevCluster, key: &str) -> String {
    let status: serde_json::Value = cluster.run(&["stat", key, "--json"]).expect_success().json();
    let segment = status["extents"][0]["segment"].as_str();
    segment.unwrap_or_else(|| panic!("the extent has no segment: {status}")).to_owned()
}

/// Flips a bit in a stored cell of `original`, a file of [`FILE_BYTES`], and returns the name of the cell's node.
///
/// The node keeps running, because the scrub after a restart would race with the test to find the damage. The file must
/// not have been read yet, or the node could serve it from its cache.
pub(super) fn damage_unread_cell(cluster: &DevCluster, original: &Path) -> String {
    let mut signature = [0; SIGNATURE_BYTES];
    fs::File::open(original).unwrap().read_exact_at(&mut signature, ROW_START).unwrap();
    let mut nodes = cluster.node_names().into_iter().inspect(|node| await_ingestions(cluster, node));
    let found = nodes.find_map(|node| Some((find_cell(&cluster.data(&node), &signature)?, node)));
    let ((table, offset), node) = found.expect("no table contains the signature");
    flip_bit(&table, offset + FLIPPED_OFFSET);
    node
}

/// Returns the table below `directory` that contains `signature`, and the signature's offset.
fn find_cell(directory: &Path, signature: &[u8]) -> Option<(PathBuf, u64)> {
    tables_below(directory).into_iter().find_map(|path| {
        // A running node may remove a file after it was listed.
        let bytes = fs::read(&path).ok()?;
        let mut rest = bytes.as_slice();
        // Unlike a loop over all offsets, `skip_until` is fast in an unoptimized build.
        while rest.skip_until(signature[0]).unwrap() > 0 {
            if rest.starts_with(&signature[1..]) {
                return Some((path, (bytes.len() - rest.len() - 1) as u64));
            }
        }
        None
    })
}

/// Lists files recursively, skipping those that a running daemon removes concurrently.
fn files_below(directory: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path());
    entries.flat_map(|path| if path.is_dir() { files_below(&path) } else { vec![path] }).collect()
}

pub(crate) fn flip_bit(path: &Path, offset: u64) {
    let file = OpenOptions::new().read(true).write(true).open(path).unwrap();
    let mut byte = [0];
    file.read_exact_at(&mut byte, offset).unwrap();
    file.write_all_at(&[byte[0] ^ 8], offset).unwrap();
    file.sync_all().unwrap();
}

/// The log's disk may be full or missing.
#[test]
fn daemons_work_with_unwritable_log_files() {
    let mut cluster = BareCluster::with_masters(1, "1+0", DaemonMode::Cairn);
    cluster.add_node("node-1", DaemonMode::Cairn);
    for name in cluster.names() {
        symlink("/dev/full", cluster.root().join(format!("{name}.log"))).unwrap();
    }
    cluster.start_all();
    let load = BlobLoad::start(cluster.addresses());
    load.run_until(1);
    assert!(load.abandon().count() > 0);
    assert_eq!(cluster.processes().len(), 2);
}

/// Starts a daemon that must fail to start, and returns its error output and log.
#[track_caller]
fn start_expecting_failure(cluster: &DevCluster, name: &str) -> String {
    let log_before = cluster.log(name).len();
    let response = cluster.dev_start(name).expect_failure();
    wait::until_true("the daemon exits", Duration::from_secs(10), || {
        let daemons = cluster.daemons();
        daemons.iter().any(|daemon| daemon.name == name && daemon.pid.is_none())
    });
    format!("{}{}", response.stderr, &cluster.log(name)[log_before..])
}

fn copy_directory(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    let script = format!("cp -a . '{}'", to.display());
    tools::shell(&script, from, COMMAND_DEADLINE).expect_success();
}

#[test]
fn data_directory_of_another_cluster_is_refused() {
    let ours = DevCluster::start(ClusterOptions::small());
    let theirs = DevCluster::start(ClusterOptions::small());
    let file = workload::random_file(&ours.scratch_dir("source"), "file", 2_000_000, 1);
    ours.run(&["put", file.path.to_str().unwrap(), "file"]).expect_success();
    ours.kill("node-1");
    theirs.kill("node-1");
    let (data, aside) = (ours.data("node-1"), ours.scratch_dir("aside").join("node-1"));
    fs::rename(&data, &aside).unwrap();
    copy_directory(&theirs.data("node-1"), &data);

    let output = start_expecting_failure(&ours, "node-1");
    assert!(output.contains("cluster"), "the error lacks the cause: {output}");

    fs::remove_dir_all(&data).unwrap();
    fs::rename(&aside, &data).unwrap();
    ours.restart_daemons(&["node-1"]);
    tools::assert_get_matches(&ours, &file);
}

#[test]
#[ignore = "extends node_with_damaged_manifest_refuses_to_start_and_its_chunks_are_rebuilt"]
fn truncated_current_file_prevents_start() {
    let cluster = DevCluster::start(ClusterOptions::small().masters(3));
    let file = workload::random_file(&cluster.scratch_dir("source"), "file", 2_000_000, 1);
    cluster.run(&["put", file.path.to_str().unwrap(), "file"]).expect_success();
    let master = cluster.master_names().into_iter().find(|name| *name != cluster.elected()).unwrap();
    for name in ["node-1".to_owned(), master] {
        cluster.kill(&name);
        for current in current_files(&cluster.data(&name)) {
            let whole = cut_in_half(&current);
            let output = start_expecting_failure(&cluster, &name);
            assert!(output.contains(&format!("data/{name}")), "the error lacks the directory: {output}");
            fs::write(&current, whole).unwrap();
        }
    }
    cluster.restart_daemons(&["node-1"]);
    tools::assert_get_matches(&cluster, &file);
}

#[test]
#[ignore = "extends node_with_damaged_manifest_refuses_to_start_and_its_chunks_are_rebuilt"]
fn truncated_manifest_prevents_start_until_restored() {
    let cluster = DevCluster::start(ClusterOptions::small().masters(3));
    let file = workload::random_file(&cluster.scratch_dir("source"), "file", FILE_BYTES, 1);
    cluster.run(&["put", file.path.to_str().unwrap(), "file"]).expect_success();
    let master = cluster.master_names().into_iter().find(|name| *name != cluster.elected()).unwrap();
    for name in ["node-1".to_owned(), master.clone()] {
        for current in current_files(&cluster.data(&name)) {
            wait::until_true("the manifest's length is recorded", COMMAND_DEADLINE, || {
                is_manifest_length_recorded(&current)
            });
        }
        cluster.kill(&name);
        for current in current_files(&cluster.data(&name)) {
            let manifest = current.with_file_name(fs::read_to_string(&current).unwrap().trim_end());
            let database = current.parent().unwrap();
            let (tables, all_tables) = (tables_below(database), tables_below(&cluster.data(&name)));
            let whole = cut_in_half(&manifest);
            let output = start_expecting_failure(&cluster, &name);
            let shown = manifest.strip_prefix(cluster.dir()).unwrap().display().to_string();
            let expected = [shown, format!("{} bytes", whole.len() / 2)];
            assert!(expected.iter().all(|part| output.contains(part)), "{expected:?} is not in: {output}");
            assert_eq!(tables_below(database), tables, "{name}");
            // A master's other database may have been opened, which flushes its log to a new table.
            let left = tables_below(&cluster.data(&name));
            assert!(all_tables.is_subset(&left), "{name} lost tables: {all_tables:?}, and now {left:?}");
            fs::write(&manifest, whole).unwrap();
        }
    }
    cluster.restart_daemons(&["node-1", &master]);
    tools::assert_get_matches(&cluster, &file);
}

/// Returns true if `manifest.synced` records the manifest's current length. It is updated within a second.
fn is_manifest_length_recorded(current: &Path) -> bool {
    let name = fs::read_to_string(current).unwrap();
    let length = fs::metadata(current.with_file_name(name.trim_end())).map(|manifest| manifest.len());
    let marked = fs::read_to_string(current.with_file_name("manifest.synced"));
    length.is_ok_and(|length| marked.is_ok_and(|marked| marked == format!("{} {length}\n", name.trim_end())))
}

/// Truncates a file to half its length, and returns its previous contents.
fn cut_in_half(path: &Path) -> Vec<u8> {
    let whole = fs::read(path).unwrap();
    fs::write(path, &whole[..whole.len() / 2]).unwrap();
    whole
}

/// Returns the `CURRENT` files of a node's database or a master's log. A master renews its state instead of failing.
fn current_files(directory: &Path) -> Vec<PathBuf> {
    let is_state =
        |path: &PathBuf| ["state", "snapshots", "incoming"].iter().any(|it| path.starts_with(directory.join(it)));
    let files = files_below(directory).into_iter().filter(|path| !is_state(path));
    let found: Vec<_> = files.filter(|path| path.file_name().is_some_and(|name| name == "CURRENT")).collect();
    assert!(!found.is_empty(), "{} has no database", directory.display());
    found
}

fn tables_below(directory: &Path) -> BTreeSet<PathBuf> {
    // A master that is killed during a scrub leaves a checkpoint.
    let files = files_below(directory).into_iter().filter(|path| !path.starts_with(directory.join("incoming")));
    files.filter(|path| path.extension().is_some_and(|extension| extension == "sst")).collect()
}
