//! Overwritten rows are freed, and what remains survives crashes, repairs and a restore of the masters.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;

use cairn_tests::workload::random_bytes;
use cairn_tests::{Mount, wait};
use serde_json::Value;

use super::fixture::{DEADLINE, Fixture, HISTORY_OFF};

/// The size of a row in layout 2+1.
const ROW: usize = 128 << 10;
const IMAGE_ROWS: usize = 32;
const JOURNAL_ROWS: usize = 20;

/// A file that stays open, with its expected contents.
struct Image {
    file: File,
    bytes: Vec<u8>,
}

impl Image {
    fn create(mount: &Mount, name: &str) -> Self {
        let (file, bytes) = (File::create_new(mount.path().join(name)).unwrap(), random_bytes(99, IMAGE_ROWS * ROW));
        file.write_all_at(&bytes, 0).unwrap();
        file.sync_all().unwrap();
        Self { file, bytes }
    }

    /// Commits a segment with the journal and one row that no other round overwrites.
    fn rewrite(&mut self, round: usize) {
        for (at, length) in [(0, JOURNAL_ROWS * ROW), ((JOURNAL_ROWS + round) * ROW, 4096)] {
            let data = random_bytes(round as u64, length);
            self.file.write_all_at(&data, at as u64).unwrap();
            self.bytes[at..at + length].copy_from_slice(&data);
        }
        self.file.sync_all().unwrap();
    }
}

/// Waits until the space is within the bound for `rows` used rows. A third of each segment may stay unused, and nodes
/// have some overhead.
fn wait_held(fixture: &Fixture, rows: usize) {
    let limit = (rows * ROW / 2 * 17 / 10) as u64;
    wait::until_true_polling_slowly("the overwritten rows are freed", DEADLINE, || {
        let status: Value = fixture.run(&["status", "--json"]).json();
        status["space"]["used_bytes"].as_u64().unwrap() <= (rows * ROW * 3 / 2) as u64
            && status["nodes"].as_array().unwrap().iter().all(|node| node["used_bytes"].as_u64().unwrap() < limit)
    });
}

/// Has the chunks of one node rebuilt on a new one, and verifies all chunks.
fn replace_a_node(fixture: &mut Fixture) {
    fixture.grow();
    fixture.fail_node("node-1");
    for command in [&["node", "remove", "node-1", "--yes"][..], &["fsck", "--deep"]] {
        wait::until_true(&command.join(" "), DEADLINE, || fixture.run(command).succeeded());
    }
}

#[test]
#[ignore = "extends s24_scattered_synced_writes_keep_the_original_rows_and_free_overwritten_ones"]
fn overwritten_rows_of_an_open_file_are_freed_except_for_snapshots() {
    let mut fixture = Fixture::start("2+1", 3, HISTORY_OFF);
    let Some(mount) = fixture.mount() else { return };
    for (name, length) in [("tiny", 10), ("short", ROW - 10), ("two-rows", 2 * ROW)] {
        let file = File::create_new(mount.path().join(name)).unwrap();
        file.write_all_at(&random_bytes(7, 8 * ROW), 0).unwrap();
        file.set_len(length as u64).unwrap();
        file.sync_all().unwrap();
    }
    let mut image = Image::create(&mount, "image");
    image.rewrite(0);
    fixture.run(&["snapshot", "create", "early"]).expect_success();
    let early = image.bytes.clone();
    (1..6).for_each(|round| image.rewrite(round));
    // The writer now reads its latest version, which shares segments with all earlier ones.
    image.file.write_all_at(&image.bytes[..1], 0).unwrap();
    wait_held(&fixture, IMAGE_ROWS + JOURNAL_ROWS + 5 + 3);
    fixture.assert_reads("two-rows", &random_bytes(7, 8 * ROW)[..2 * ROW]);
    fixture.run(&["get", "--at", "early", "image", fixture.path("early").to_str().unwrap()]).expect_success();
    assert!(fs::read(fixture.path("early")).unwrap() == early);
    image.rewrite(6);
    replace_a_node(&mut fixture);
    fixture.stop_node("node-2");
    fixture.assert_reads("image", &image.bytes);
}

#[test]
#[ignore = "extends rest_of_a_truncated_file_survives_a_restore_of_older_metadata"]
fn trims_survive_crashes_and_a_restore_of_older_metadata() {
    let mut fixture = Fixture::start("2+1", 3, HISTORY_OFF);
    let crashes = [("master-1", "trim-recorded"), ("node-2", "cells-trimmed")];
    for (daemon, point) in crashes {
        fixture.cluster.kill(daemon);
        fixture.cluster.start_with_failpoint(daemon, point);
        fixture.cluster.arm(daemon);
    }
    fixture.wait_active();
    let Some(mount) = fixture.mount() else { return };
    let mut image = Image::create(&mount, "image");
    fixture.back_up();
    fixture.run(&["settings", "set", "--collection-grace", "1h"]).expect_success();
    (0..3).for_each(|round| image.rewrite(round));
    let Image { file, bytes } = image;
    drop((file, mount));
    // The master may crash before it responds.
    drop(fixture.run(&["settings", "set", "--collection-grace", "1s"]));
    for (daemon, point) in crashes {
        wait::until_true(point, DEADLINE, || fixture.cluster.process(daemon).is_none());
        fixture.cluster.start(daemon);
    }
    fixture.wait_active();
    wait_held(&fixture, IMAGE_ROWS);
    fixture.lose_and_restore_master();
    fixture.start_master();
    fixture.wait_active();
    wait::until_true("the old version counts as lost", DEADLINE, || {
        fixture.run(&["status", "--json"]).json::<Value>()["redundancy"]["lost"] == 1
    });
    assert!(fixture.run(&["fsck"]).expect_failure().text().contains("rows that were freed"));
    fixture.run(&["orphans", "adopt", "--all"]).expect_success();
    fixture.run(&["orphans", "delete", "--yes"]).expect_success();
    assert_eq!(fixture.run(&["ls"]).text().trim(), "image");
    fixture.wait_clean();
    replace_a_node(&mut fixture);
    fixture.assert_reads("image", &bytes);
}

#[test]
fn rest_of_a_truncated_file_survives_a_restore_of_older_metadata() {
    let mut fixture = Fixture::start("2+1", 3, HISTORY_OFF);
    let Some(mount) = fixture.mount() else { return };
    let (old, backup) = (Image::create(&mount, "old"), fixture.path("files"));
    fixture.run(&["backup", "create", backup.to_str().unwrap()]).expect_success();
    fixture.back_up();
    let [old, new] = [old, Image::create(&mount, "new")].map(|Image { file, bytes }| {
        file.set_len(12 * ROW as u64).unwrap();
        file.sync_all().unwrap();
        bytes
    });
    drop(mount);
    wait_held(&fixture, 24);
    fixture.lose_and_restore_master();
    fixture.start_master();
    fixture.wait_active();
    let report: Value = fixture.run(&["orphans", "adopt", "--all", "--json"]).expect_code(5).json();
    let rest = report["salvaged"][0]["kept_as"].as_str().unwrap();
    fixture.run(&["orphans", "delete", "--yes"]).expect_success();
    wait::until_true("both files count as lost", DEADLINE, || {
        fixture.run(&["status", "--json"]).json::<Value>()["redundancy"]["lost"] == 2
    });
    let read = fixture.run(&["cat", rest, "--length", &(12 * ROW).to_string()]).expect_success();
    assert!(read.stdout == new[..12 * ROW]);
    fixture.run(&["rm", rest]).expect_success();
    fixture.run(&["backup", "restore", backup.to_str().unwrap()]).expect_success();
    fixture.assert_reads("old", &old);
    fixture.wait_clean();
}
