//! Goal: one bad block in any file of a node that is 80 % full is a small event. Reads and writes continue, the history
//! stays, and the node either heals or names the step that heals it.

mod fixture;
mod full_disk;

use std::fs;
use std::path::{Path, PathBuf};

use cairn_tests::bad_blocks::{BadBlocks, BlockFault};
use cairn_tests::bare_cluster::{BareCluster, DaemonMode};
use cairn_tests::sample::sample_cases;
use cairn_tests::small_disk::SmallDisk;
use cairn_tests::status::FsckReport;
use cairn_tests::wait;
use nix::sys::signal::Signal;

use fixture::{DEADLINE, NODE, SmallNodes};

/// The files fill 80 % of this, which is more than the rest of the disk.
const CAPACITY_BYTES: u64 = 50 << 20;
const SMALL_FILES: usize = 185;
const SMALL_BYTES: usize = 200 << 10;
/// Size of the files that are written during the repair. It is too large to be stored inline.
const PROBE_BYTES: usize = 5_000;

/// The keys of files that a node stores in different ways.
const LOGGED: &str = "small-040";
const PACKED: &str = "packed";
const LARGE: &str = "large";
const LATEST: &str = "latest";
const DELETED: &str = "deleted";

const MOVE_ASIDE: &str = "move the directory aside";
const RESTORE: &str = "restore the file";
const DEVICE_FILE: &str = "device.toml";

/// A block of a node's files.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Block {
    /// A cell of this key in a table.
    Cell(&'static str),
    /// The end of that table, without which it cannot be opened.
    Footer(&'static str),
    /// The start of a table of this record family.
    Records(&'static str),
    /// A cell in the write-ahead log.
    Log,
    /// The start of the last file with this prefix, and the step that the node may name instead of starting.
    File(&'static str, &'static str),
}

/// The operation that reads the block first.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Reader {
    Scrub,
    Start,
    Compaction,
}

type Row = (Block, BlockFault, Reader);

const TABLE_BLOCKS: [Block; 9] = [
    Block::Cell(LOGGED),
    Block::Footer(LOGGED),
    Block::Cell(LATEST),
    Block::Cell(PACKED),
    Block::Footer(PACKED),
    Block::Cell(LARGE),
    Block::Footer(LARGE),
    Block::Records("chunks"),
    Block::Records("system"),
];
const OTHER_BLOCKS: [Block; 8] = [
    Block::Log,
    Block::File("db/MANIFEST-", MOVE_ASIDE),
    Block::File("db/CURRENT", MOVE_ASIDE),
    Block::File("db/manifest.synced", MOVE_ASIDE),
    Block::File("db/IDENTITY", MOVE_ASIDE),
    Block::File("db/OPTIONS-", MOVE_ASIDE),
    Block::File("identity.toml", RESTORE),
    Block::File(DEVICE_FILE, RESTORE),
];

fn filled_cluster(blocks: &BadBlocks) -> SmallNodes {
    let cluster = BareCluster::with_masters(1, "1+2", DaemonMode::Cairn).with_bad_blocks(blocks);
    let mut nodes = SmallNodes::start(cluster, 3, CAPACITY_BYTES);
    nodes.cairn(&["settings", "set", "--collection-grace", "1s"]).expect_success();
    for number in 0..SMALL_FILES {
        nodes.put(&format!("small-{number:03}"), SMALL_BYTES).unwrap();
    }
    wait::until_true("packs are enabled", DEADLINE, || nodes.cluster.read_log(NODE).contains("packs are enabled"));
    nodes
}

/// Replaces the files whose cells a repair moves for good, and deletes one file.
fn renew_files(nodes: &mut SmallNodes) {
    for (key, size_bytes) in [(PACKED, 600 << 10), (LARGE, 1_200 << 10), (DELETED, PROBE_BYTES), (LATEST, SMALL_BYTES)]
    {
        if nodes.files.contains_key(key) {
            nodes.purge(key, 1);
        }
        nodes.put(key, size_bytes).unwrap();
    }
    nodes.cairn(&["rm", DELETED]).expect_success();
    // A deletion that is lost with the log leaves an orphan, which stays until a later sweep.
    wait::until_true_polling_slowly("the purged files are collected", DEADLINE, || {
        let report: FsckReport = nodes.cairn(&["fsck", "--json"]).json();
        report.deleted_blobs + report.garbage_chunks == 0
    });
    // A scrub flushes the log to tables. This one is too slow to reach the damage.
    nodes.cairn(&["scrub", "start", NODE, "--rate", "1KiB"]).expect_success();
    wait::until_true("the cells are in tables", DEADLINE, || locate(nodes, Block::Log).is_none());
}

fn sorted_files(dir: &Path) -> Vec<PathBuf> {
    let mut paths: Vec<_> = fs::read_dir(dir).unwrap().map(|file| file.unwrap().path()).collect();
    paths.sort();
    paths
}

/// Returns the file and offset of a block.
fn locate(nodes: &SmallNodes, block: Block) -> Option<(PathBuf, u64)> {
    let dir = nodes.cluster.data(NODE);
    let find = |extension: &str, bytes: &[u8]| {
        let mut paths = sorted_files(&dir.join("db"));
        paths.retain(|path| path.extension().is_some_and(|found| found == extension));
        // These are found sooner from the end. For other blocks, the newest table may be a partial copy.
        if matches!(block, Block::Cell(PACKED | LARGE) | Block::Footer(PACKED | LARGE)) {
            paths.reverse();
        }
        paths.into_iter().find_map(|path| {
            let offset = memchr::memmem::find(&fs::read(&path).ok()?, bytes)?;
            Some((path, offset as u64))
        })
    };
    let cell = |key: &str| &nodes.files[key][1_000..1_016];
    match block {
        Block::Cell(key) => find("sst", cell(key)),
        Block::Footer(key) => {
            find("sst", cell(key)).map(|(path, _)| (path.clone(), path.metadata().unwrap().len() - 1))
        }
        // A table's properties name its family.
        Block::Records(family) => find("sst", format!("name{family}").as_bytes()).map(|(path, _)| (path, 20)),
        Block::Log => find("log", cell(LATEST)),
        Block::File(prefix, _) => {
            let prefix = dir.join(prefix);
            let has_prefix = |path: &PathBuf| path.to_string_lossy().starts_with(&*prefix.to_string_lossy());
            sorted_files(prefix.parent()?).into_iter().rfind(has_prefix).map(|path| (path, 0))
        }
    }
}

fn assert_serving(nodes: &mut SmallNodes) {
    let probe = format!("probe-{}", nodes.files.len());
    nodes.put(&probe, PROBE_BYTES).unwrap();
    let keys = [&probe, LOGGED, PACKED, LARGE, LATEST];
    nodes.assert_readable(keys[nodes.files.len() % keys.len()]);
}

/// Starts the node and waits until it has joined. Returns its log if it exits instead.
fn start_node(nodes: &mut SmallNodes) -> Result<(), String> {
    let before = nodes.cluster.read_log(NODE).len();
    nodes.cluster.start(NODE);
    wait::until("the node has joined or exited", DEADLINE, || {
        let has_exited = nodes.cluster.process(NODE).is_none();
        let log = nodes.cluster.read_log(NODE).split_off(before);
        if has_exited { Some(Err(log)) } else { log.contains("joined the cluster").then_some(Ok(())) }
    })
}

/// Damages the block, and follows the node's advice if it then refuses to start.
fn damage(nodes: &mut SmallNodes, blocks: &BadBlocks, (block, fault, reader): Row) {
    if let Block::File(DEVICE_FILE, _) = block {
        let dir = nodes.cluster.data(NODE).display().to_string();
        nodes.cluster.configure(NODE, "devices", vec![toml::toml! { name = "disk" dir = dir }]);
        nodes.cluster.kill(NODE);
        start_node(nodes).unwrap();
    }
    let process = nodes.cluster.process(NODE).unwrap();
    // A flush may empty the log before the node stops.
    let (path, offset) = wait::until("a file has the block", DEADLINE, || {
        process.signal(Signal::SIGCONT);
        if block == Block::Log {
            nodes.put(LATEST, SMALL_BYTES).unwrap();
        }
        // A compaction must not delete the file meanwhile.
        process.signal(Signal::SIGSTOP);
        process.wait_stopped(DEADLINE);
        locate(nodes, block)
    });
    let original = fs::read(&path).unwrap();
    blocks.damage(&path, offset, fault);
    if reader != Reader::Start {
        return process.signal(Signal::SIGCONT);
    }
    nodes.cluster.kill(NODE);
    if let (Err(log), Block::File(_, advice)) = (start_node(nodes), block) {
        println!("the node advises: {advice}");
        assert!(log.contains(advice), "{log}");
        assert_serving(nodes);
        if advice == MOVE_ASIDE {
            fs::remove_dir_all(path.parent().unwrap()).unwrap();
        } else {
            fs::remove_file(&path).and_then(|()| fs::write(&path, original)).unwrap();
        }
        start_node(nodes).unwrap();
    }
}

/// Scrubs the node until a pass finds no damage. The node may exit once, if a compaction reads the block first.
fn await_repair(nodes: &mut SmallNodes) {
    let (mut has_exited, mut is_scrubbing, mut last_counts) = (false, false, None);
    wait::until_true_polling_slowly("the node is repaired", DEADLINE, || {
        assert_serving(nodes);
        if nodes.cluster.process(NODE).is_none() {
            assert!(!has_exited && nodes.cluster.read_log(NODE).contains("a database table is damaged"));
            (has_exited, is_scrubbing, last_counts) = (true, false, None);
            start_node(nodes).unwrap();
        }
        let scrubs = nodes.nodes(&["scrub", "status", "--json"]);
        let scrub = scrubs.iter().find(|node| node["name"] == NODE).unwrap();
        let is_idle = scrub["state"] == "waiting" && scrub["unrepaired_chunks"] == 0;
        if is_scrubbing && !(is_idle && nodes.cairn(&["ready", "--redundant"]).succeeded()) {
            return false;
        }
        let (passes, found) = (scrub["full_passes"].as_u64(), scrub["found_chunks"].as_u64());
        let is_clean = last_counts.replace((passes, found)).is_some_and(|last| passes > last.0 && found == last.1);
        if is_clean && nodes.cairn(&["fsck"]).succeeded() {
            return true;
        }
        is_scrubbing = nodes.cairn(&["scrub", "start", NODE]).succeeded();
        false
    });
}

/// Damages the blocks of `rows` in one cluster, each after the repair of the previous block.
fn check(rows: impl IntoIterator<Item = Row>) {
    if !SmallDisk::is_usable() {
        return;
    }
    let blocks = BadBlocks::compile();
    let mut nodes = filled_cluster(&blocks);
    for row @ (_, _, reader) in rows {
        println!("{row:?}");
        renew_files(&mut nodes);
        let log_before = nodes.cluster.read_log(NODE).len();
        damage(&mut nodes, &blocks, row);
        if reader == Reader::Compaction {
            nodes.purge("small-0", 3);
            wait::until_true("a compaction has read the block", DEADLINE, || {
                nodes.cluster.process(NODE).is_none()
                    || nodes.cluster.read_log(NODE)[log_before..].contains("found a damaged table")
            });
        }
        await_repair(&mut nodes);
        nodes.cairn(&["undelete", DELETED]).expect_success();
    }
    // Without the other nodes, reads depend on the repaired chunks.
    for name in ["node-2", "node-3"] {
        nodes.cluster.kill(name);
    }
    for key in nodes.files.keys() {
        nodes.assert_readable(key);
    }
}

fn check_all(blocks: &[Block], reader: Reader) {
    let faults = [BlockFault::FlippedBit, BlockFault::Unreadable];
    let rows: Vec<Row> = blocks.iter().flat_map(|&block| faults.map(|fault| (block, fault, reader))).collect();
    check(sample_cases(4, &rows));
}

#[test]
fn node_heals_a_flipped_bit_among_small_files_and_a_bad_sector_in_its_log() {
    check([
        (Block::Cell(LOGGED), BlockFault::FlippedBit, Reader::Scrub),
        (Block::Log, BlockFault::Unreadable, Reader::Start),
    ]);
}

#[test]
#[ignore = "extends node_heals_a_flipped_bit_among_small_files_and_a_bad_sector_in_its_log"]
fn node_heals_when_a_compaction_finds_a_bad_sector() {
    check([(Block::Cell(LOGGED), BlockFault::Unreadable, Reader::Compaction)]);
}

#[test]
#[ignore = "extends node_heals_a_flipped_bit_among_small_files_and_a_bad_sector_in_its_log"]
fn node_heals_when_a_compaction_finds_a_flipped_bit() {
    check([(Block::Cell(LOGGED), BlockFault::FlippedBit, Reader::Compaction)]);
}

#[test]
#[ignore = "extends node_heals_a_flipped_bit_among_small_files_and_a_bad_sector_in_its_log"]
fn running_node_heals_a_bad_block_in_any_table() {
    check_all(&TABLE_BLOCKS, Reader::Scrub);
}

#[test]
#[ignore = "extends node_heals_a_flipped_bit_among_small_files_and_a_bad_sector_in_its_log"]
fn starting_node_heals_a_bad_block_in_any_table() {
    check_all(&TABLE_BLOCKS, Reader::Start);
}

#[test]
#[ignore = "extends node_heals_a_flipped_bit_among_small_files_and_a_bad_sector_in_its_log"]
fn starting_node_heals_or_advises_for_a_bad_block_in_any_other_file() {
    check_all(&OTHER_BLOCKS, Reader::Start);
}
