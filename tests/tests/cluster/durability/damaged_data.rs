//! Goal: a bit that flips on a disk is found, named and survived; a data folder that is not what it was is
//! refused, not used.

use std::collections::BTreeSet;
use std::fs::{self, OpenOptions};
use std::os::unix::fs::{FileExt, symlink};
use std::path::{Path, PathBuf};
use std::time::Duration;

use cairn_tests::bare_cluster::{BareCluster, DaemonMode};
use cairn_tests::blob_load::BlobLoad;
use cairn_tests::{COMMAND_DEADLINE, ClusterOptions, DevCluster, Machine, tools, wait, workload};

/// Cells of this many bytes go to sorted-table files of their own on each node of layout 2+1.
const FILE_BYTES: u64 = 64 << 20;
/// Start of a row so far into the file that its cells are in such tables; the first ones are in the log.
const ROW_START: usize = 40 << 20;
/// Bytes that identify the first cell of that row.
const SIGNATURE_BYTES: usize = 64;
/// Within the same cell as the signature.
const FLIPPED_OFFSET: u64 = 1000;
/// Files that nodes keep, and have in their logs alone.
const LOGGED_FILES: u64 = 20;
const LOGGED_FILE_BYTES: u64 = 200_000;
/// From the start of a node that lost chunks until it has them again, on a machine with other work.
const REPAIR_DEADLINE: Duration = Duration::from_mins(2);

#[test]
fn a_flipped_bit_in_a_stored_cell_is_read_around_and_named_in_the_log() {
    let _machine = Machine::shared();
    let cluster = DevCluster::start(ClusterOptions::small());
    let file = workload::random_file(&cluster.scratch_dir("source"), "file", FILE_BYTES, 1);
    cluster.run(&["put", file.path.to_str().unwrap(), "file"]).expect_success();
    let signature = fs::read(&file.path).unwrap()[ROW_START..ROW_START + SIGNATURE_BYTES].to_vec();
    let (node, table, offset) = kill_holder(&cluster, &signature);
    assert_eq!(table.extension().and_then(|extension| extension.to_str()), Some("sst"), "{}", table.display());

    flip_bit(&table, offset + FLIPPED_OFFSET);
    cluster.restart_daemons(&[&node]);
    let log_before = cluster.log(&node).len();
    tools::assert_get_matches(&cluster, &file);

    let said = wait::until("the node's log names the cell", COMMAND_DEADLINE, || {
        let said = cluster.log(&node)[log_before..].to_owned();
        said.lines().find(|line| line.contains("corrupt")).map(ToOwned::to_owned)
    });
    let segment = segment_of(&cluster, "file");
    assert!(said.contains(&segment), "the cell of segment {segment} is not named: {said}");
    assert!(said.contains("stripe") && said.contains("row"), "stripe and row are not named: {said}");
}

#[test]
fn a_bit_that_flips_in_the_log_of_a_node_costs_chunks_that_are_made_again_without_anybody() {
    let _machine = Machine::shared();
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
    assert!(length(&log) > LOGGED_FILES * LOGGED_FILE_BYTES / 8, "{} bytes of chunks are in the log", length(&log));
    flip_bit(&log, length(&log) / 2);
    let log_before = cluster.log("node-2").len();
    cluster.restart_daemons(&["node-2"]);
    let said = cluster.log("node-2")[log_before..].to_owned();
    assert!(said.contains("the end of the log cannot be read"), "the node does not say what it lost: {said}");

    wait::until_true("what the node lost is made again", REPAIR_DEADLINE, || {
        let heal: serde_json::Value = cluster.run(&["heal", "status", "--json"]).expect_success().json();
        heal["rebuilt_chunks"].as_u64() > Some(0) && cluster.run(&["fsck"]).succeeded()
    });
    // Its chunk of every file is needed now.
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
    segment.unwrap_or_else(|| panic!("extents name their segment: {status}")).to_owned()
}

/// Kills the node that stores a cell that begins like this; answers its name, and the file and place of the cell.
/// A node that runs may move its cells while one looks for them, and has the right bytes in its cache.
pub(crate) fn kill_holder(cluster: &DevCluster, signature: &[u8]) -> (String, PathBuf, u64) {
    let found = cluster.node_names().into_iter().find_map(|node| {
        cluster.dev_kill(&node).expect_success();
        let place = files_below(&cluster.data(&node)).into_iter().find_map(|path| {
            let bytes = fs::read(&path).unwrap();
            let offset = bytes.windows(signature.len()).position(|window| window == signature)?;
            Some((path, offset as u64))
        });
        if place.is_none() {
            cluster.restart_daemons(&[&node]);
        }
        place.map(|(path, offset)| (node, path, offset))
    });
    found.expect("the cell is stored as it was written")
}

/// What a daemon that runs removes meanwhile is left out.
fn files_below(folder: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path());
    entries.flat_map(|path| if path.is_dir() { files_below(&path) } else { vec![path] }).collect()
}

pub(crate) fn flip_bit(path: &Path, offset: u64) {
    let file = OpenOptions::new().read(true).write(true).open(path).unwrap();
    let mut byte = [0];
    file.read_exact_at(&mut byte, offset).unwrap();
    file.write_all_at(&[byte[0] ^ 8], offset).unwrap();
    file.sync_all().unwrap();
}

/// Its disk may be full, or gone.
#[test]
fn daemons_whose_logs_cannot_be_written_serve_all_the_same() {
    let _machine = Machine::shared();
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

/// Starts a daemon that must refuse, and gives what it said.
#[track_caller]
fn refused_start(cluster: &DevCluster, name: &str) -> String {
    let log_before = cluster.log(name).len();
    let answer = cluster.dev_start(name).expect_failure();
    wait::until_true("the daemon ends", Duration::from_secs(10), || {
        let daemons = cluster.daemons();
        daemons.iter().any(|daemon| daemon.name == name && daemon.pid.is_none())
    });
    format!("{}{}", answer.stderr, &cluster.log(name)[log_before..])
}

fn copy_folder(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    let script = format!("cp -a . '{}'", to.display());
    tools::shell(&script, from, COMMAND_DEADLINE).expect_success();
}

#[test]
fn a_data_folder_of_another_cluster_is_refused_and_the_right_one_taken_back() {
    let _machine = Machine::shared();
    let ours = DevCluster::start(ClusterOptions::small());
    let theirs = DevCluster::start(ClusterOptions::small());
    let file = workload::random_file(&ours.scratch_dir("source"), "file", 2_000_000, 1);
    ours.run(&["put", file.path.to_str().unwrap(), "file"]).expect_success();
    ours.kill("node-1");
    theirs.kill("node-1");
    let (data, aside) = (ours.data("node-1"), ours.scratch_dir("aside").join("node-1"));
    fs::rename(&data, &aside).unwrap();
    copy_folder(&theirs.data("node-1"), &data);

    let said = refused_start(&ours, "node-1");
    assert!(said.contains("cluster"), "the cause is not named: {said}");

    fs::remove_dir_all(&data).unwrap();
    fs::rename(&aside, &data).unwrap();
    ours.restart_daemons(&["node-1"]);
    tools::assert_get_matches(&ours, &file);
}

#[test]
fn a_truncated_data_folder_is_refused_by_a_node_and_by_a_master() {
    let _machine = Machine::shared();
    let cluster = DevCluster::start(ClusterOptions::default());
    let file = workload::random_file(&cluster.scratch_dir("source"), "file", 2_000_000, 1);
    cluster.run(&["put", file.path.to_str().unwrap(), "file"]).expect_success();
    let master = cluster.master_names().into_iter().find(|name| *name != cluster.elected()).unwrap();
    for name in ["node-1".to_owned(), master] {
        cluster.kill(&name);
        for current in current_below(&cluster.data(&name)) {
            let whole = cut_in_half(&current);
            let said = refused_start(&cluster, &name);
            assert!(said.contains(&format!("data/{name}")), "the folder is not named: {said}");
            fs::write(&current, whole).unwrap();
        }
    }
    cluster.restart_daemons(&["node-1"]);
    tools::assert_get_matches(&cluster, &file);
}

#[test]
fn a_manifest_cut_in_half_is_refused_by_a_node_and_by_a_master_and_taken_back_whole() {
    let _machine = Machine::shared();
    let cluster = DevCluster::start(ClusterOptions::default());
    let file = workload::random_file(&cluster.scratch_dir("source"), "file", FILE_BYTES, 1);
    cluster.run(&["put", file.path.to_str().unwrap(), "file"]).expect_success();
    let master = cluster.master_names().into_iter().find(|name| *name != cluster.elected()).unwrap();
    for name in ["node-1".to_owned(), master.clone()] {
        for current in current_below(&cluster.data(&name)) {
            wait::until_true("the manifest is marked", COMMAND_DEADLINE, || is_marked(&current));
        }
        cluster.kill(&name);
        for current in current_below(&cluster.data(&name)) {
            let manifest = current.with_file_name(fs::read_to_string(&current).unwrap().trim_end());
            let database = current.parent().unwrap();
            let (tables, all_tables) = (tables_below(database), tables_below(&cluster.data(&name)));
            let whole = cut_in_half(&manifest);
            let said = refused_start(&cluster, &name);
            let shown = manifest.strip_prefix(cluster.dir()).unwrap().display().to_string();
            let told = [shown, format!("{} bytes", whole.len() / 2)];
            assert!(told.iter().all(|told| said.contains(told)), "{told:?} is not in: {said}");
            assert_eq!(tables_below(database), tables, "{name}");
            // A master's other database may have been opened, and have written its log out as one more.
            let left = tables_below(&cluster.data(&name));
            assert!(all_tables.is_subset(&left), "{name} lost tables: {all_tables:?}, and now {left:?}");
            fs::write(&manifest, whole).unwrap();
        }
    }
    cluster.restart_daemons(&["node-1", &master]);
    tools::assert_get_matches(&cluster, &file);
}

/// Whether the mark beside a database says how long its manifest is now. It follows within a second.
fn is_marked(current: &Path) -> bool {
    let name = fs::read_to_string(current).unwrap();
    let length = fs::metadata(current.with_file_name(name.trim_end())).map(|manifest| manifest.len());
    let marked = fs::read_to_string(current.with_file_name("manifest.synced"));
    length.is_ok_and(|length| marked.is_ok_and(|marked| marked == format!("{} {length}\n", name.trim_end())))
}

/// Cuts half of a file off; answers what it was.
fn cut_in_half(path: &Path) -> Vec<u8> {
    let whole = fs::read(path).unwrap();
    fs::write(path, &whole[..whole.len() / 2]).unwrap();
    whole
}

/// The files by which `RocksDB` folders name their manifests: one of a node, two of a master.
fn current_below(folder: &Path) -> Vec<PathBuf> {
    let files = files_below(folder).into_iter();
    let found: Vec<_> = files.filter(|path| path.file_name().is_some_and(|name| name == "CURRENT")).collect();
    assert!(!found.is_empty(), "{} has no database", folder.display());
    found
}

fn tables_below(folder: &Path) -> BTreeSet<PathBuf> {
    let files = files_below(folder).into_iter();
    files.filter(|path| path.extension().is_some_and(|extension| extension == "sst")).collect()
}
