//! Goal: whatever happens to a backup directory, each command restores the right bytes or fails with the cause.
//!
//! Each seed generates a history of changes, backups, interrupted runs and damage. The seed determines everything
//! except the moment at which a killed run ends.

use std::fs::{self, File};
use std::path::Path;
use std::time::Duration;

use cairn_tests::sample::sample_cases;
use cairn_tests::{CommandOutput, wait, workload};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use super::fixture::{Contents, Fixture, flip_bit};

/// Number of seeds at full size. A normal run samples [`DRAWN_SEEDS`] of them.
const ALL_SEEDS: u64 = 50;
const DRAWN_SEEDS: usize = 3;
/// Number of consecutive faults applied to the directory of one seed.
const FAULTS: usize = 4;
const KEYS: [&str; 6] = ["a", "b/1", "b/2", "c d", "é", "z"];
const SIZES: [usize; 5] = [0, 1, 4097, 131_072, 200_000];
/// A command is killed at most this long after its start.
const KILL_WITHIN_MS: u64 = 200;

struct History<'a> {
    fixture: &'a Fixture,
    random: StdRng,
    /// The seed and the steps so far, for failure messages.
    steps: Vec<String>,
}

#[test]
#[ignore = "extends damaged_copy_expires_no_backup_and_is_not_reused"]
fn damaged_directory_restores_correctly_or_reports_the_cause() {
    let mut fixture = Fixture::small();
    for seed in sample_cases(DRAWN_SEEDS, &(0..ALL_SEEDS).collect::<Vec<_>>()) {
        fixture.directory.set_file_name(format!("seed-{seed}"));
        let mut history =
            History { fixture: &fixture, random: StdRng::seed_from_u64(seed), steps: vec![format!("seed {seed}")] };
        for _ in 0..FAULTS {
            history.change_files();
            history.kill_during("create", &["--keep", "2", "--bandwidth", "2MB"]);
            let saved = history.back_up();
            history.damage_directory();
            history.check_restore(&saved);
        }
    }
}

impl History<'_> {
    fn change_files(&mut self) {
        let existing = self.fixture.keys();
        for name in KEYS {
            let exists = existing.iter().any(|key| key.as_str() == name);
            match self.random.random_range(0..4) {
                0 if exists => self.fixture.remove(name),
                1 if exists => {}
                _ => {
                    let size = *SIZES.choose(&mut self.random).unwrap();
                    self.fixture.put(name, &workload::random_bytes(self.random.random(), size));
                }
            }
        }
        // Every backup then has a copy that can be damaged.
        self.fixture.put("always", &workload::random_bytes(self.random.random(), 100));
    }

    fn kill_during(&mut self, command: &str, options: &[&str]) {
        let delay = Duration::from_millis(self.random.random_range(0..KILL_WITHIN_MS));
        self.steps.push(format!("{command} killed after {delay:?}"));
        let mut run = self.fixture.spawn(command, options);
        wait::within(delay, || run.exit_status());
    }

    /// Makes a backup, which must succeed after any earlier fault, and returns the files that it must hold.
    fn back_up(&mut self) -> Contents {
        let created = self.fixture.backup("create", &["--keep", "2"]);
        assert!(created.succeeded(), "{:?}: {created}", self.steps);
        self.fixture.contents()
    }

    fn damage_directory(&mut self) {
        let lists = self.fixture.objects("lists");
        let candidates = match self.random.random_range(0..6) {
            0 | 1 => lists[lists.len() - 1..].to_vec(),
            2 => lists.clone(),
            3 => self.fixture.objects("parts"),
            _ => self.fixture.objects("packs"),
        };
        let path = candidates.choose(&mut self.random).unwrap();
        let bytes = fs::read(path).unwrap();
        let position = self.random.random_range(0..bytes.len().max(1));
        let line_start = bytes[..position].iter().rposition(|byte| *byte == b'\n').map_or(0, |end| end + 1);
        let fault = match self.random.random_range(0..6) {
            0 if !bytes.is_empty() => {
                flip_bit(path, position * 8 + self.random.random_range(0..8));
                "flipped"
            }
            1 => cut(path, position),
            2 => cut(path, line_start),
            3 => {
                fs::write(path, vec![0; bytes.len()]).unwrap();
                "zeroed"
            }
            4 => {
                fs::remove_file(path).unwrap();
                "removed"
            }
            _ => {
                fs::write(path, [&bytes, b"x".as_slice()].concat()).unwrap();
                "extended"
            }
        };
        self.steps.push(format!("{} {fault} near byte {position}", path.display()));
    }

    /// Restores to an empty or a full cluster, and checks the exit codes against the result.
    fn check_restore(&mut self, saved: &Contents) {
        let verified = self.fixture.backup("verify", &[]);
        self.assert_reports_cause(&verified);
        if self.random.random_bool(0.7) {
            self.fixture.remove_all();
        }
        self.kill_during("restore", &["--overwrite", "--bandwidth", "2MB"]);
        let restored = self.fixture.backup("restore", &["--overwrite"]);
        self.assert_reports_cause(&restored);
        let (found, steps) = (self.fixture.contents(), &self.steps);
        assert!(found.iter().all(|(key, bytes)| saved.get(key) == Some(bytes)), "{steps:?}: wrong bytes: {restored}");
        assert!(!restored.succeeded() || found == *saved, "{steps:?}: files are missing: {restored}");
        assert!(!verified.succeeded() || restored.succeeded(), "{steps:?}: {verified}\n{restored}");
    }

    /// Checks that a command succeeded, or exited with 1 and named an object.
    fn assert_reports_cause(&self, finished: &CommandOutput) {
        let names_file = ["lists/", "parts/", "packs/"].iter().any(|name| finished.stderr.contains(name));
        assert!(finished.succeeded() || (finished.code() == Some(1) && names_file), "{:?}: {finished}", self.steps);
    }
}

fn cut(path: &Path, length: usize) -> &'static str {
    File::options().write(true).create(true).truncate(false).open(path).unwrap().set_len(length as u64).unwrap();
    "cut"
}
