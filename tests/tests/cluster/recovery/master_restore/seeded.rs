//! Randomized restore test. Each seed generates a history, backs up the master at a random point, deletes its data,
//! starts the daemons in random order and follows the guide. `make recovery` runs 50 seeds.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::thread;

use cairn_tests::workload::random_bytes;
use cairn_tests::{sample, wait};
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, SliceRandom};
use rand::{RngExt, SeedableRng};
use serde_json::Value;

use super::fixture::{DEADLINE, Fixture, HISTORY_OFF, HISTORY_ON};

const DEFAULT_SEEDS: Range<u64> = 0..2;
const CONCURRENT_SEEDS: usize = 3;
const STEPS: usize = 20;
/// Few keys, so that writes and renames hit existing files.
const KEYS: u32 = 16;
/// Writes before the first step, so that every step has chunks to move.
const FIRST_WRITES: u32 = 10;
/// Files up to this size are stored inline, so those written after the backup are lost with the masters.
const INLINE_BYTES: usize = 4096;
const FILE_SIZES: [usize; 5] = [900, 20_000, 300_000, 1_500_000, 3_000_000];
/// Layouts with their numbers of chunks.
const LAYOUTS: [(&str, usize); 3] = [("2+1", 3), ("2+2", 4), ("3+1", 4)];

/// A file written during the history.
#[derive(Debug, Clone)]
struct File {
    seed: u64,
    length: usize,
    written_as: String,
    /// The file's key in the backup, if it existed then.
    backed_up_as: Option<String>,
    /// Whether the file was renamed after both its write and the backup.
    is_renamed: bool,
}

struct Run {
    fixture: Fixture,
    rng: StdRng,
    chunks: usize,
    history: &'static str,
    files: BTreeMap<String, File>,
    /// Nodes that never return.
    gone: Vec<String>,
    /// Keys that `orphans delete` listed as unreadable when it deleted them.
    given_up: BTreeSet<String>,
}

#[test]
#[ignore = "extends cluster_agrees_with_the_model"]
fn no_history_loses_a_file_in_a_restore() {
    let seeds = Mutex::new(sample::seeds("CAIRN_RECOVERY_SEEDS").unwrap_or(DEFAULT_SEEDS));
    let failed = Mutex::new(Vec::new());
    let work = || {
        while let Some(seed) = { seeds.lock().next() } {
            let thread = thread::Builder::new().name(format!("seed {seed}"));
            match thread.spawn(move || run(seed)).unwrap().join() {
                Ok(summary) => println!("seed {seed}: {summary}"),
                Err(_) => failed.lock().push(seed),
            }
        }
    };
    thread::scope(|scope| (0..CONCURRENT_SEEDS).for_each(|_| drop(scope.spawn(work))));
    assert_eq!(failed.into_inner(), [0; 0], "these seeds failed; repeat one with make recovery SEEDS=N..N+1");
}

fn run(seed: u64) -> String {
    let mut rng = StdRng::seed_from_u64(seed);
    let (layout, chunks) = *LAYOUTS.choose(&mut rng).unwrap();
    let backup_at = rng.random_range(0..STEPS - 4);
    // Alternating lets any two consecutive seeds cover both settings.
    let history = if seed.is_multiple_of(2) { HISTORY_OFF } else { HISTORY_ON };
    let fixture = Fixture::start(layout, chunks, history);
    let mut run =
        Run { fixture, rng, chunks, history, files: BTreeMap::new(), gone: Vec::new(), given_up: BTreeSet::new() };
    (0..FIRST_WRITES).for_each(|number| run.write(format!("file-{number}")));
    for step in 0..STEPS {
        if step == backup_at {
            run.back_up();
        }
        run.step();
    }
    let late = run.lose_master();
    run.recover(late);
    let checked = run.check();
    format!(
        "{layout}, history {history}, {} nodes gone, {checked} files read, {} given up",
        run.gone.len(),
        run.given_up.len()
    )
}

impl Run {
    fn step(&mut self) {
        let key = format!("file-{}", self.rng.random_range(0..KEYS));
        let existing = self.files.keys().cloned().collect::<Vec<_>>().choose(&mut self.rng).cloned();
        match (self.rng.random_range(0..20), existing) {
            (0..3, Some(from)) if from != key => {
                self.fixture.run(&["mv", &from, &key]).expect_success();
                let file = self.files.remove(&from).unwrap();
                self.files.insert(key, File { is_renamed: true, ..file });
            }
            (3, Some(key)) => {
                self.fixture.run(&["rm", &key]).expect_success();
                self.files.remove(&key);
            }
            (4, Some(_)) => self.fixture.grow(),
            (5..8, Some(_)) => {
                let node = self.spare_node();
                self.fixture.drain(&node);
                self.gone.push(node);
            }
            (8, Some(_)) => self.repair(),
            _ => self.write(key),
        }
    }

    fn write(&mut self, key: String) {
        let (seed, length) = (self.rng.random(), *FILE_SIZES.choose(&mut self.rng).unwrap());
        self.fixture.put(&key, &random_bytes(seed, length));
        self.files.insert(key.clone(), File { seed, length, written_as: key, backed_up_as: None, is_renamed: false });
    }

    /// Picks a node to remove, and first adds a node if the layout needs all of them.
    fn spare_node(&mut self) -> String {
        let node = self.fixture.running.choose(&mut self.rng).unwrap().clone();
        if self.fixture.running.len() == self.chunks {
            self.fixture.grow();
        }
        node
    }

    /// Kills a node and waits for the repair. The node then either returns with its stale chunks or stays down.
    fn repair(&mut self) {
        let node = self.spare_node();
        self.fixture.fail_node(&node);
        if self.rng.random() {
            self.fixture.start_node(&node);
            self.fixture.wait_active();
        } else {
            self.gone.push(node);
        }
    }

    fn back_up(&mut self) {
        self.fixture.back_up();
        for (key, file) in &mut self.files {
            (file.backed_up_as, file.is_renamed) = (Some(key.clone()), false);
        }
    }

    /// Restores the master and starts it among some of the nodes. Returns the others, in the order of their return.
    fn lose_master(&mut self) -> Vec<String> {
        self.fixture.lose_and_restore_master();
        let mut late = self.fixture.running.clone();
        late.shuffle(&mut self.rng);
        late.truncate(self.rng.random_range(0..=late.len()));
        for node in &late {
            self.fixture.stop_node(node);
        }
        self.fixture.start_master();
        for node in late.split_off(self.rng.random_range(0..=late.len())) {
            self.fixture.start_node(&node);
        }
        late
    }

    /// Follows the guide, first without waiting for any node. An impatient administrator answers a refusal with
    /// --force, a patient one starts another node. The guide is repeated for the nodes that return afterwards.
    fn recover(&mut self, mut late: Vec<String>) {
        let is_impatient: bool = self.rng.random();
        let mut force = false;
        wait::until_true("the metadata is accepted", DEADLINE, || {
            let is_accepted = self.follow_guide(force);
            match late.pop().map(|node| (node, is_accepted || is_impatient)) {
                Some((node, false)) => self.fixture.start_node(&node),
                Some((node, true)) => {
                    late.push(node);
                    force = true;
                }
                None => force = true,
            }
            is_accepted
        });
        for node in late {
            self.fixture.start_node(&node);
        }
        self.fixture.wait_active();
        let registered: Vec<String> = self.fixture.nodes().into_iter().map(|node| node.name).collect();
        for node in self.gone.iter().filter(|node| registered.contains(node)) {
            wait::until_true("the lost node is removed", DEADLINE, || {
                self.fixture.run(&["node", "remove", node, "--yes", "--force"]).succeeded()
            });
        }
        let mut force = false;
        wait::until_true("the late nodes are reviewed", DEADLINE, || {
            self.follow_guide(std::mem::replace(&mut force, true))
        });
    }

    /// Returns false if the deletion was refused.
    fn follow_guide(&mut self, force: bool) -> bool {
        if !self.fixture.run(&["orphans", "list"]).succeeded() {
            return false;
        }
        // Fails for files whose nodes are still down.
        self.fixture.run(&["orphans", "adopt", "--all"]);
        let deleted = self.fixture.run(&["orphans", "delete", "--yes", "--force"][..3 + usize::from(force)]);
        if !deleted.succeeded() {
            assert_eq!(deleted.code(), Some(5), "{deleted}");
            return false;
        }
        let text = deleted.text();
        let unreadable = text.lines().filter(|line| line.ends_with(" no"));
        self.given_up.extend(unreadable.filter_map(|line| line.split_whitespace().next()).map(str::to_owned));
        true
    }

    /// Checks the files before and after garbage collection. Returns the number of files checked.
    fn check(&self) -> usize {
        let listed = || self.fixture.run(&["ls", "--json"]).expect_success().json_lines::<Value>();
        let mut contents = BTreeMap::new();
        self.fixture.run(&["orphans", "delete"]).expect_success();
        for key in listed().iter().map(|entry| entry["key"].as_str().unwrap()) {
            match self.fixture.read(key) {
                Ok(bytes) => drop(contents.insert(key.to_owned(), bytes)),
                Err(failed) if self.history == HISTORY_ON => panic!("the history did not keep {key}: {failed}"),
                // The file was deleted or overwritten after the backup. Otherwise the check below reports it as lost.
                Err(_) => drop(self.fixture.run(&["rm", key]).expect_success()),
            }
        }
        let is_expected = |file: &File| {
            file.backed_up_as.is_some() || (file.length > INLINE_BYTES && !self.given_up.contains(&file.written_as))
        };
        let mut expected = Vec::new();
        for (key, file) in self.files.iter().filter(|(_, file)| is_expected(file)) {
            let bytes = random_bytes(file.seed, file.length);
            let found = contents.iter().find(|(found, read)| **read == bytes && (file.is_renamed || *found == key));
            let (found, _) = found.unwrap_or_else(|| panic!("{key} is lost: {file:?}; found {:?}", contents.keys()));
            expected.push((found, bytes));
        }
        self.fixture.wait_clean();
        for (key, bytes) in &expected {
            self.fixture.assert_reads(key, bytes);
        }
        expected.len()
    }
}
