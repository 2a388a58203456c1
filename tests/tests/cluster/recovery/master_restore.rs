//! Goal: restoring the masters from a backup destroys no file that the nodes still have.

mod fixture;
mod history;
mod seeded;
mod trims;

use std::fs::{self, OpenOptions};
use std::io::Write;
use std::os::unix::fs::FileExt;

use cairn_tests::Mount;
use cairn_tests::wait;
use cairn_tests::workload::random_bytes;
use serde_json::Value;

use fixture::{DEADLINE, Fixture, HISTORY_OFF, HISTORY_ON};

const FILE_BYTES: usize = 300_000;

#[test]
#[ignore = "extends late_nodes_keep_newer_files_until_they_are_reviewed"]
fn files_with_moved_chunks_survive_a_restore() {
    let mut fixture = Fixture::start("2+1", 3, HISTORY_ON);
    let files = [("before", FILE_BYTES), ("one-cell", 5_000), ("since", FILE_BYTES + 1), ("one-cell-since", 5_001)];
    let files = files.map(|(key, length)| (key, random_bytes(length as u64, length)));
    files[..2].iter().for_each(|(key, bytes)| fixture.put(key, bytes));
    fixture.back_up();
    files[2..].iter().for_each(|(key, bytes)| fixture.put(key, bytes));
    let retired = fixture.running.clone();
    for node in &retired {
        fixture.grow();
        fixture.drain(node);
    }
    fixture.lose_and_restore_master();
    fixture.start_master();
    fixture.wait_active();

    let listed = fixture.run(&["orphans", "list", "--json"]).expect_success().json_lines::<Value>();
    let listed: Vec<_> = listed.iter().map(|orphan| (orphan["key"].as_str(), orphan["readable"].as_bool())).collect();
    assert_eq!(listed, [(Some("since"), Some(true)), (Some("one-cell-since"), Some(true))]);
    fixture.run(&["orphans", "adopt", "--all"]).expect_success();
    let refused = fixture.run(&["orphans", "delete", "--yes"]).expect_code(5);
    assert!(refused.stderr.contains("node-1, node-2, node-3"), "{refused}");
    for (key, bytes) in &files {
        fixture.assert_reads(key, bytes);
    }
    for node in &retired {
        // No record refers to the node any more, but the masters cannot know that it has no newer files.
        wait::until_true("the removal needs --force", DEADLINE, || {
            fixture.run(&["node", "remove", node, "--yes"]).expect_code(5).stderr.contains("may hold chunks of files")
        });
        fixture.run(&["node", "remove", node, "--yes", "--force"]).expect_success();
    }
    fixture.run(&["orphans", "delete", "--yes"]).expect_success();
    fixture.wait_clean();
    for (key, bytes) in &files {
        fixture.assert_reads(key, bytes);
    }
}

#[test]
fn late_nodes_keep_newer_files_until_they_are_reviewed() {
    let mut fixture = Fixture::start("2+1", 3, HISTORY_ON);
    let (before, since) = (random_bytes(1, FILE_BYTES), random_bytes(2, FILE_BYTES));
    fixture.put("before", &before);
    fixture.back_up();
    fixture.put("since", &since);
    fixture.lose_and_restore_master();
    fixture.stop_node("node-2");
    fixture.stop_node("node-3");
    fixture.start_master();
    fixture.wait_active();

    let listed = fixture.run(&["orphans", "list"]).expect_success();
    assert!(listed.stderr.contains("node-2, node-3"), "{listed}");
    for command in [["orphans", "delete", "--yes"], ["master", "accept-older-state", "--yes"]] {
        let refused = fixture.run(&command).expect_code(5);
        assert!(refused.stderr.contains("node-2, node-3") && refused.text().contains("since"), "{refused}");
    }
    fixture.run(&["orphans", "delete", "--yes", "--force"]).expect_success();
    // The protection must outlast an election. Reading the file needs the chunk of node-1.
    fixture.stop_master();
    fixture.start_master();
    fixture.start_node("node-2");
    fixture.wait_active();
    wait::until_true("the status names the late node", DEADLINE, || {
        fixture.run(&["status"]).text().contains("may be on node-2")
    });
    fixture.run(&["orphans", "adopt", "--all"]).expect_success();
    fixture.assert_reads("since", &since);
    let files = fixture.path("files");
    let partial = fixture.run(&["backup", "create", files.to_str().unwrap()]).expect_code(5);
    assert!(partial.stderr.contains("recovery of the masters was still in progress"), "{partial}");
    let removal = fixture.run(&["node", "remove", "node-3"]);
    assert!(removal.stderr.contains("discards newer files' chunks on node-3"), "{removal}");

    fixture.start_node("node-3");
    fixture.wait_active();
    fixture.run(&["orphans", "list"]).expect_success();
    fixture.run(&["orphans", "delete", "--yes"]).expect_success();
    fixture.wait_clean();
    fixture.assert_reads("before", &before);
    fixture.assert_reads("since", &since);
}

#[test]
#[ignore = "extends cluster_agrees_with_the_model"]
fn adoption_keeps_renamed_and_repeatedly_synced_files() {
    let mut fixture = Fixture::start("2+1", 3, HISTORY_OFF);
    let versions = [1, 2, 3].map(|seed| random_bytes(seed, FILE_BYTES));
    fixture.put("report", &versions[0]);
    fixture.back_up();
    for (version, archive) in versions[1..].iter().zip(["report.1", "report.2"]) {
        fixture.run(&["mv", "report", archive]).expect_success();
        fixture.put("report", version);
    }
    // The last commit needs the second one's segment, and the second commit needs the first one's, which is collected.
    let mut database = random_bytes(4, 8 << 20);
    if let Some(mount) = fixture.mount() {
        write_in_three_commits(&mount, &mut database);
    } else {
        fixture.put("database", &database);
    }
    fixture.wait_clean();
    fixture.lose_and_restore_master();
    fixture.start_master();
    fixture.wait_active();

    let adopted = fixture.run(&["orphans", "adopt", "--all"]).expect_success().text();
    fixture.run(&["orphans", "delete", "--yes"]).expect_success();
    fixture.wait_clean();
    fixture.assert_reads("database", &database);
    fixture.assert_reads("report", &versions[2]);
    let kept: Vec<&str> = adopted.split('"').filter(|word| word.starts_with("report.recovered-")).collect();
    assert_eq!(kept.len(), 2, "{adopted}");
    kept.iter().zip(&versions).for_each(|(key, version)| fixture.assert_reads(key, version));
}

#[test]
#[ignore = "extends late_nodes_keep_newer_files_until_they_are_reviewed"]
fn adoption_recovers_a_sparse_file_with_many_extent_pages() {
    const ROW_BYTES: usize = 128 << 10;
    const ROWS: usize = 900;
    let mut fixture = Fixture::start("2+1", 3, HISTORY_OFF);
    let Some(mount) = fixture.mount() else { return };
    let file = OpenOptions::new().write(true).create_new(true).open(mount.path().join("image")).unwrap();
    let mut bytes = vec![0; ROWS * ROW_BYTES];
    file.set_len(bytes.len() as u64).unwrap();
    let mut write = |rows: &[usize], seed: u64| {
        for offset in rows.iter().map(|row| row * ROW_BYTES) {
            bytes[offset..offset + 100].copy_from_slice(&random_bytes(seed, 100));
            file.write_all_at(&bytes[offset..offset + 100], offset as u64).unwrap();
        }
        file.sync_all().unwrap();
    };
    write(&(0..ROWS).step_by(3).collect::<Vec<_>>(), 0);
    fixture.back_up();
    // Most commits are overwritten and collected, so the last one needs pages from the backup and from several others.
    (1..30).for_each(|commit| write(&[[10, 310, 610][commit % 3]], commit as u64));
    drop((file, mount));
    fixture.wait_clean();
    fixture.lose_and_restore_master();
    fixture.start_master();
    fixture.wait_active();

    fixture.run(&["orphans", "adopt", "--all"]).expect_success();
    fixture.run(&["orphans", "delete", "--yes"]).expect_success();
    fixture.wait_clean();
    fixture.assert_reads("image", &bytes);
}

#[test]
#[ignore = "extends late_nodes_keep_newer_files_until_they_are_reviewed"]
fn file_restore_replaces_an_entry_without_chunks() {
    let mut fixture = Fixture::start("2+1", 3, HISTORY_OFF);
    let (bytes, files) = (random_bytes(1, FILE_BYTES), fixture.path("files"));
    let restore = ["backup", "restore", files.to_str().unwrap()];
    fixture.put("deleted", &bytes);
    fixture.back_up();
    fixture.run(&["backup", "create", restore[2]]).expect_success();
    fixture.run(&["rm", "deleted"]).expect_success();
    fixture.wait_clean();
    fixture.lose_and_restore_master();
    fixture.start_master();
    fixture.wait_active();

    let good = fs::read(fixture.path("masters")).unwrap();
    let refused = fixture.run(&["master", "backup", fixture.path("masters").to_str().unwrap()]).expect_code(5);
    assert!(fs::read(fixture.path("masters")).unwrap() == good, "{refused}");
    fixture.run(&["orphans", "delete", "--yes"]).expect_success();
    fixture.run(&restore).expect_success();
    fixture.assert_reads("deleted", &bytes);
}

/// Writes the first half, appends the second, and then rewrites the first.
fn write_in_three_commits(mount: &Mount, bytes: &mut [u8]) {
    let mut file = OpenOptions::new().write(true).create_new(true).open(mount.path().join("database")).unwrap();
    let half = bytes.len() / 2;
    for part in bytes.chunks(half) {
        file.write_all(part).unwrap();
        file.sync_all().unwrap();
    }
    bytes[..half].reverse();
    file.write_all_at(&bytes[..half], 0).unwrap();
    file.sync_all().unwrap();
}
